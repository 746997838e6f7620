//! Starts the daemon's threads, and ends the process after a fatal error in any of them.

use anyhow::Context;

use crate::support::log;

pub(crate) type Thread = std::thread::JoinHandle<()>;

/// Starts a thread with its own Tokio runtime, so that a blocked task on another thread can't delay
/// the new thread.
pub(crate) fn spawn<F, Fut>(name: &str, work: F) -> anyhow::Result<Thread>
where
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = ()>,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let builder = std::thread::Builder::new().name(name.to_owned());
    let handle = builder.spawn(move || runtime.block_on(work()));
    handle.with_context(|| format!("starting the {name} thread"))
}

/// Logs `why` and exits at once. The guard and the fence stop the VIPs, and the service manager
/// restarts the daemon.
pub(crate) fn die(why: &str) -> ! {
    tracing::error!("{why}; the daemon is exiting, and the guard will stop the VIPs' traffic");
    log::flush();
    std::process::exit(1)
}
