//! Starts the daemon's threads, and ends the process when one of them can't go on.

use anyhow::Context;

use crate::support::log;

pub(crate) type Thread = std::thread::JoinHandle<()>;

/// A thread with a runtime of its own: nothing that blocks elsewhere holds it up.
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

/// Ends the process at once. The guard and the fence do the rest; a service manager starts anew.
pub(crate) fn die(why: &str) -> ! {
    tracing::error!("{why}: ending, the guard takes over");
    log::flush();
    std::process::exit(1)
}
