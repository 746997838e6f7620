//! Sends a datagram to a real server and receives the reply or an ICMP error.

use std::io::{self, Read};
use std::net::SocketAddr;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{Ipv4RecvErr, Ipv6RecvErr};
use socket2::{Protocol, SockRef, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use super::{CheckError, Target};

/// A connected socket for one probe. It receives only from the probed address.
///
/// Tokio's `UdpSocket` works for ICMP sockets too.
#[derive(Debug)]
pub(super) struct Datagrams(UdpSocket);

impl Datagrams {
    pub(super) fn open(
        target: &Target,
        kind: Type,
        protocol: Option<Protocol>,
    ) -> Result<Self, CheckError> {
        let unknown = |error| target.unknown(error);
        let socket = target.sources.open(&target.source, target.address, kind, protocol);
        let socket = socket.map_err(unknown)?;
        // Report all ICMP errors. By default only port unreachable is reported, and an unreachable
        // host or network looks like a timeout.
        match target.address {
            SocketAddr::V4(_) => setsockopt(&socket, Ipv4RecvErr, &true),
            SocketAddr::V6(_) => setsockopt(&socket, Ipv6RecvErr, &true),
        }
        .map_err(|errno| unknown(errno.into()))?;
        let connected = socket.connect(&target.address.into());
        connected.map_err(|error| target.failed(replace_eagain(error, libc::EADDRNOTAVAIL)))?;
        Ok(Self(UdpSocket::from_std(socket.into()).map_err(unknown)?))
    }

    pub(super) fn socket(&self) -> SockRef<'_> {
        SockRef::from(&self.0)
    }

    pub(super) fn send(&self, bytes: &[u8]) -> io::Result<()> {
        let sent = self.socket().send(bytes).map(drop);
        sent.map_err(|error| replace_eagain(error, libc::ENOBUFS))
    }

    /// Receives the next datagram, truncated to `buffer`, and returns its length. An ICMP error is
    /// returned as an error.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        // A socket error wakes the reader only with `Interest::ERROR`.
        let interest = Interest::READABLE | Interest::ERROR;
        let socket = self.socket();
        self.0.async_io(interest, || (&*socket).read(buffer)).await
    }
}

/// Replaces `EAGAIN` with the errno `what`. Datagram sockets report exhausted local ports or
/// buffers only as `EAGAIN`, whereas stream sockets name the cause.
fn replace_eagain(error: io::Error, what: i32) -> io::Error {
    if error.kind() == io::ErrorKind::WouldBlock {
        return io::Error::from_raw_os_error(what);
    }
    error
}
