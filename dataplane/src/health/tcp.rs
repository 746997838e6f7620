//! `TCP_CHECK`: a connection, and no word on it.

use std::io;
use std::time::Duration;

use socket2::{SockRef, Type};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::{CheckError, Target};

/// How long a real server may take to end its side of the connection. The verdict waits for it.
const PARTING: Duration = Duration::from_millis(200);

pub(super) async fn ask(target: &Target) -> Result<(), CheckError> {
    let stream = connect(target).await?;
    // A port that was asked for has to be free again for the next question.
    if target.source.bind_port.is_none() {
        // It has answered: how it takes leave is no part of the check.
        let _ = timeout(PARTING, part(stream)).await;
    }
    Ok(())
}

/// Ends the connection with FIN. A reset fills the logs of many servers, and makes some refuse this
/// machine after a while. What the server says unasked is read, or else the kernel would send a
/// reset all the same.
async fn part(mut stream: TcpStream) -> io::Result<()> {
    SockRef::from(&stream).set_linger(None)?;
    stream.shutdown().await?;
    let mut greeting = [0; 512];
    while stream.read(&mut greeting).await? > 0 {}
    Ok(())
}

/// A connection to the target, in time.
///
/// It ends with RST when it is dropped: nothing of it waits in this machine (`TIME_WAIT`) or in the
/// other (`FIN_WAIT2`), however many checks there are.
pub(super) async fn connect(target: &Target) -> Result<TcpStream, CheckError> {
    let socket = target.sources.open(&target.source, target.address, Type::STREAM, None);
    let socket = socket.map_err(|error| target.unknown(error))?;
    let socket = TcpSocket::from_std_stream(socket.into());
    socket.set_zero_linger().map_err(|error| target.unknown(error))?;
    let step = async { socket.connect(target.address).await.map_err(|error| target.failed(error)) };
    target.within(step).await
}
