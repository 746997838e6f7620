//! Runs work that would hold up the runtime's heartbeats on another thread.

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

pub(crate) async fn blocking<T: Send + 'static>(
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    // The simulation has one thread, and another would make its runs differ.
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return call();
    }
    tokio::task::spawn_blocking(call).await.map_err(io::Error::other)?
}
