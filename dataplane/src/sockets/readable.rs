//! Waits for a socket that is read without the runtime.

use std::io;
use std::os::fd::BorrowedFd;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// The runtime watches `socket` only meanwhile, so later messages wake no thread.
pub(crate) async fn readable(socket: BorrowedFd<'_>) -> io::Result<()> {
    #[expect(deprecated, reason = "its successor is unsafe; a borrowed descriptor can't change")]
    let socket = AsyncFd::with_interest(socket, Interest::READABLE)?;
    socket.readable().await.map(drop)
}
