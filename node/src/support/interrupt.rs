//! Prints a warning if Ctrl-C interrupts a change, because the change's outcome is then unknown.

use std::io::IsTerminal;

use leasehold_daemon::support::out;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use tokio::io::unix::AsyncFd;

/// Awaits `change`. On SIGINT, advises the operator to check the outcome with the subcommand
/// `verify_with`.
pub(crate) async fn warn_during<T>(verify_with: &str, change: impl Future<Output = T>) -> T {
    let advice = format!(
        "the change may or may not have been applied; check with `leasehold {verify_with}`"
    );
    before_signal(Signal::SIGINT, || warn(&advice), change).await
}

/// Runs `work`, which blocks. On SIGINT, gives the operator this advice.
pub(crate) fn advise_during(
    advice: &str,
    work: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // The thread starts only when the signal is blocked, so it has blocked it too.
    let work = async { tokio::task::spawn_blocking(work).await };
    runtime.block_on(before_signal(Signal::SIGINT, || warn(advice), work))?
}

fn warn(advice: &str) {
    // On a terminal, start a new line: the cursor is after the progress line and `^C`.
    let newline = if std::io::stderr().is_terminal() { "\n" } else { "" };
    out::note(&format!("{newline}leasehold: interrupted; {advice}"));
}

/// Awaits `work` on a single-threaded runtime. If `signal` arrives, calls `notify` and then lets
/// the signal take its usual effect.
///
/// The signal is blocked instead of handled, so that it still kills the process. A shell aborts its
/// script on Ctrl-C only if the command died from the signal.
async fn before_signal<T>(
    signal: Signal,
    notify: impl FnOnce(),
    work: impl Future<Output = T>,
) -> T {
    let signals = SigSet::from(signal);
    let pending = SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC);
    #[expect(
        deprecated,
        reason = "the replacement is unsafe; this is sound because a `SignalFd` owns its descriptor"
    )]
    let pending = pending.ok().and_then(|fd| AsyncFd::new(fd).ok());
    let Some(pending) = pending else {
        return work.await;
    };
    // Blocking and unblocking fail only for invalid arguments.
    let _ = signals.thread_block();
    let mut work = std::pin::pin!(work);
    let finished = tokio::select! {
        // The work may have failed because the signal has ended its child process.
        biased;
        // The descriptor is never read, so the signal stays pending.
        Ok(_) = pending.readable() => {
            notify();
            None
        }
        result = &mut work => Some(result),
    };
    let _ = signals.thread_unblock();
    match finished {
        Some(result) => result,
        // The process is still alive, so it ignores the signal.
        None => work.await,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    /// SIGURG is ignored by default, so the test survives its delivery.
    #[tokio::test]
    async fn a_signal_is_reported_and_then_unblocked() {
        let (sender, notified) = oneshot::channel();
        let work = async {
            nix::sys::signal::raise(Signal::SIGURG).unwrap();
            tokio::time::timeout(Duration::from_secs(10), notified).await
        };
        let result = before_signal(Signal::SIGURG, || sender.send(()).unwrap(), work).await;
        assert_eq!(result, Ok(Ok(())));
        assert!(!SigSet::thread_get_mask().unwrap().contains(Signal::SIGURG));
    }

    #[tokio::test]
    async fn nothing_is_reported_without_a_signal() {
        let notify = || panic!("no signal was sent");
        assert_eq!(before_signal(Signal::SIGURG, notify, async { 7 }).await, 7);
        assert!(!SigSet::thread_get_mask().unwrap().contains(Signal::SIGURG));
    }
}
