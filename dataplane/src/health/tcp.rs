//! `TCP_CHECK`: connects, and sends no data.

use std::io;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use socket2::Type;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::{CheckError, Target, awake, overlap};

/// How long to wait for the real server to close its side of the connection. This delays the
/// verdict.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// After a server has closed without a banner, this many probes do not wait for a banner.
const QUICK_CLOSES: u8 = 15;

/// A check that closes its connections with FIN. Many servers log every reset, and some eventually
/// block the sender.
#[derive(Debug, Default)]
pub(super) struct Handshake {
    quick_closes_left: AtomicU8,
}

impl Handshake {
    pub(super) async fn probe(&self, target: &Target) -> Result<(), CheckError> {
        // With a fixed source port, close by RST so that the port is free for the next probe.
        if target.source.bind_port.is_some() {
            return connect(target).await.map(drop);
        }
        // A failure leaves this at 0, since another program may be listening afterwards.
        let left = self.quick_closes_left.swap(0, Relaxed);
        let stream = connect_with(target, |_| Ok(())).await?;
        if left > 0 {
            self.quick_closes_left.store(left - 1, Relaxed);
        } else if let Ok(Ok(0)) = timeout(CLOSE_TIMEOUT, close(stream)).await {
            self.quick_closes_left.store(QUICK_CLOSES, Relaxed);
        }
        // The connect succeeded: how the server closes does not affect the verdict.
        Ok(())
    }
}

/// Reads any banner, since unread data would make the kernel send a reset. Returns its length.
async fn close(mut stream: TcpStream) -> io::Result<usize> {
    stream.shutdown().await?;
    let mut banner = [0; 512];
    let mut length = 0;
    while let read @ 1.. = stream.read(&mut banner).await? {
        length += read;
    }
    Ok(length)
}

/// Connects to the target within the timeout.
///
/// Dropping the stream sends RST, so no state lingers here (`TIME_WAIT`) or on the server
/// (`FIN_WAIT2`), however many checks there are.
pub(super) async fn connect(target: &Target) -> Result<TcpStream, CheckError> {
    connect_with(target, TcpSocket::set_zero_linger).await
}

async fn connect_with(
    target: &Target,
    prepare: fn(&TcpSocket) -> io::Result<()>,
) -> Result<TcpStream, CheckError> {
    let limit = target.overlap.map_or(target.limit, |overlap| overlap.handshake);
    let attempt = || async {
        let unknown = |error| target.unknown(error);
        let socket = target.sources.open(&target.source, target.address, Type::STREAM, None);
        let socket = TcpSocket::from_std_stream(socket.map_err(unknown)?.into());
        prepare(&socket).map_err(unknown)?;
        let connected = awake::within(limit, socket.connect(target.address)).await;
        let connected = connected.ok_or(CheckError::Timeout(target.address, limit))?;
        connected.map_err(|error| target.failed(error))
    };
    let stream = overlap::first(target, attempt).await?;
    target.has_answered.store(true, Relaxed);
    Ok(stream)
}
