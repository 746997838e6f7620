//! `TCP_CHECK`, and the connections of the other checks.

use std::io;

use leasehold_dataplane_core::health::wire::bare::Question;
use socket2::{Socket, Type};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::sleep;

use super::overlap::Overlap;
use super::shortage::reviewed;
use super::{CheckError, Target, awake};

/// Passes if the server answers a SYN, and then resets in place of the handshake's last ACK.
///
/// So the server's program never sees the connection. Many programs log a client that says nothing,
/// and MariaDB blocks its address.
pub(super) async fn probe(target: &Target) -> Result<(), CheckError> {
    // The kernel holds the ACK back for 200 ms, in the hope of data to send it with.
    let attempt =
        || async { attempt(target, |socket| socket.set_tcp_quickack(false)).await.map(drop) };
    reviewed(target, attempt, |doubt| async move { doubt.ask(Question::Handshake).await.map(drop) })
        .await
}

/// Waits for a `probe` whose reply may take seconds, and meanwhile makes a handshake at each interval.
/// So a server that stops or dies during a slow reply is found as soon as any other.
pub(super) async fn watched(
    target: &Target,
    probe: impl Future<Output = Result<(), CheckError>>,
) -> Result<(), CheckError> {
    let Some(Overlap { interval, .. }) = target.overlap else { return probe.await };
    let handshakes = async {
        loop {
            sleep(interval).await;
            Box::pin(self::probe(target)).await?;
        }
    };
    tokio::select! {
        biased;
        result = probe => result,
        failure = handshakes => failure,
    }
}

/// Connects to the target within the timeout.
///
/// Dropping the stream sends RST, so no state lingers here (`TIME_WAIT`) or on the server
/// (`FIN_WAIT2`), however many checks there are.
pub(super) async fn connect(target: &Target) -> Result<TcpStream, CheckError> {
    // An open port does not show that the server's program works.
    reviewed(
        target,
        || attempt(target, |_| Ok(())),
        |doubt| async move {
            doubt.ask(Question::Handshake).await?;
            Err(doubt.shortage())
        },
    )
    .await
}

async fn attempt(
    target: &Target,
    prepare: fn(&Socket) -> io::Result<()>,
) -> Result<TcpStream, CheckError> {
    let limit = target.handshake_limit();
    let unknown = |error| target.unknown(error);
    let socket = target.sources.open(&target.source, target.address, Type::STREAM, None);
    let socket = socket.map_err(unknown)?;
    prepare(&socket).map_err(unknown)?;
    let socket = TcpSocket::from_std_stream(socket.into());
    socket.set_zero_linger().map_err(unknown)?;
    let connected = awake::within(limit, socket.connect(target.address)).await;
    let connected = connected.ok_or(CheckError::Timeout(target.address, limit))?;
    connected.map_err(|error| target.failed(error)).inspect(|_| target.note_answer())
}
