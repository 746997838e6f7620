//! Runs blocking work on another thread, so that it does not delay heartbeats.

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

pub(crate) async fn blocking<T: Send + 'static>(
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    // The simulation is single-threaded. A second thread would make it non-deterministic.
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return call();
    }
    tokio::task::spawn_blocking(call).await.map_err(io::Error::other)?
}
