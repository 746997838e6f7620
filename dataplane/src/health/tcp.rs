//! `TCP_CHECK`: connects, and sends no data.

use std::io;
use std::time::Duration;

use socket2::{SockRef, Type};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::{CheckError, Target};

/// How long to wait for the real server to close its side of the connection. This delays the
/// verdict.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) async fn probe(target: &Target) -> Result<(), CheckError> {
    let stream = connect(target).await?;
    // With a fixed source port, close by RST so that the port is free for the next probe.
    if target.source.bind_port.is_none() {
        // The connect succeeded: how the server closes does not affect the verdict.
        let _ = timeout(CLOSE_TIMEOUT, close(stream)).await;
    }
    Ok(())
}

/// Closes the connection with FIN. Many servers log every reset, and some eventually block the
/// sender. Any banner is read first, since unread data would make the kernel send a reset anyway.
async fn close(mut stream: TcpStream) -> io::Result<()> {
    SockRef::from(&stream).set_linger(None)?;
    stream.shutdown().await?;
    let mut banner = [0; 512];
    while stream.read(&mut banner).await? > 0 {}
    Ok(())
}

/// Connects to the target within the timeout.
///
/// Dropping the stream sends RST, so no state lingers here (`TIME_WAIT`) or on the server
/// (`FIN_WAIT2`), however many checks there are.
pub(super) async fn connect(target: &Target) -> Result<TcpStream, CheckError> {
    let socket = target.sources.open(&target.source, target.address, Type::STREAM, None);
    let socket = socket.map_err(|error| target.unknown(error))?;
    let socket = TcpSocket::from_std_stream(socket.into());
    socket.set_zero_linger().map_err(|error| target.unknown(error))?;
    let step = async { socket.connect(target.address).await.map_err(|error| target.failed(error)) };
    target.within(step).await
}
