//! SIGHUP, SIGUSR1 and SIGUSR2 are requests to the daemon. `pkill leasehold` also sends them to the
//! processes that work for the daemon, and none of these may die of them.
//!
//! The signals are caught, because scripts would inherit an ignored or blocked signal.

use nix::sys::signal::{SigSet, Signal};

const REQUESTS: [Signal; 3] = [Signal::SIGHUP, Signal::SIGUSR1, Signal::SIGUSR2];

/// Makes the signals harmless for this process. Call it before tokio listens for any of them.
pub fn survive_requests() -> nix::Result<()> {
    REQUESTS.into_iter().try_for_each(super::sys::catch_signal)
}

/// Runs `work` with the signals blocked, and then unblocks them. A child that `work` starts has
/// them blocked too, until it has called this function itself.
pub fn with_requests_blocked<T>(work: impl FnOnce() -> T) -> T {
    let signals = SigSet::from_iter(REQUESTS);
    // Blocking and unblocking fail only for invalid arguments.
    let _ = signals.thread_block();
    let result = work();
    let _ = signals.thread_unblock();
    result
}

/// Keeps the requests and the stop signals from this thread, and from threads that it starts later.
pub fn block_requests_and_stops() -> nix::Result<()> {
    SigSet::from_iter(REQUESTS.into_iter().chain([Signal::SIGTERM, Signal::SIGINT])).thread_block()
}
