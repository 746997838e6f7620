//! `PING_CHECK`: sends an ICMP echo request, and expects the reply.
//!
//! Each probe opens its own socket. If `net.ipv4.ping_group_range` allows it, this is an ICMP
//! datagram socket, which receives only its own replies. Otherwise it is a raw socket, which would
//! receive all ICMP. A filter then passes only the probe's reply, and errors count only if they
//! quote the probe's request. Unlike keepalived, this check never changes `ping_group_range`.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use leasehold_dataplane_core::health::wire::bare::Question;
use leasehold_dataplane_core::health::wire::echo::{Echo, Family, NONCE, without_ip_header};
use leasehold_dataplane_core::health::{PING_ROUND, Ping};
use nix::sys::socket::{MsgFlags, recvmsg};
use socket2::{Protocol, SockFilter, Type};

use super::datagram::Datagrams;
use super::shortage::reviewed;
use super::{CheckError, Target};
use crate::sockets::socket_filter::{ACCEPT, DROP, unless};
use crate::sockets::sources::Sources;

/// The buffer size: an IPv4 header with all options, an echo reply, and a byte to detect excess.
const PACKET_MAX: usize = 60 + 8 + NONCE + 1;

/// Pings a real server's host once. `None` if this machine could not.
pub async fn ping_host(address: SocketAddr, sources: &Sources) -> Option<Ping> {
    let target = Target::of_host(address, sources, PING_ROUND);
    let link = sources.towards(address);
    match probe(&target).await {
        Err(error) if !error.is_verdict() => None,
        result => Some(Ping { host: address.ip(), link, is_answered: result.is_ok() }),
    }
}

pub(super) async fn probe(target: &Target) -> Result<(), CheckError> {
    reviewed(
        target,
        || attempt(target),
        |doubt| async move { doubt.ask(Question::Echo).await.map(drop) },
    )
    .await
}

/// Sends an echo request and waits for the reply. Replies to other requests are ignored, because
/// they could make a real server that does not respond look healthy.
async fn attempt(target: &Target) -> Result<(), CheckError> {
    let failed = |error| target.failed(error);
    let (socket, echo) = open(target)?;
    socket.send(&echo.request()).map_err(failed)?;
    let is_raw = echo.identifier.is_some();
    let answer = async {
        let mut packet = [0; PACKET_MAX];
        loop {
            let length = match socket.receive(&mut packet).await {
                Ok(length) => length,
                Err(_) if is_raw && has_only_unrelated_errors(&socket, &echo) => continue,
                Err(error) => return Err(failed(error)),
            };
            let received = &packet[..length];
            let message = if is_raw && echo.family == Family::V4 {
                without_ip_header(received)
            } else {
                Some(received)
            };
            if message.is_some_and(|message| echo.is_answered_by(message)) {
                return Ok(());
            }
        }
    };
    target.within(answer).await
}

fn open(target: &Target) -> Result<(Datagrams, Echo), CheckError> {
    let (family, protocol) = match target.address {
        SocketAddr::V4(_) => (Family::V4, Protocol::ICMPV4),
        SocketAddr::V6(_) => (Family::V6, Protocol::ICMPV6),
    };
    // ICMP has no ports.
    let mut target = target.clone();
    target.address.set_port(0);
    target.source.bind_port = None;
    let mut echo =
        Echo { family, identifier: None, sequence: rand::random(), nonce: rand::random() };
    match Datagrams::open(&target, Type::DGRAM, Some(protocol)) {
        Err(CheckError::Unknown(_, error)) if is_unavailable(&error) => {}
        socket => return Ok((socket?, echo)),
    }
    let socket = Datagrams::open(&target, Type::RAW, Some(protocol))?;
    let identifier: u16 = rand::random();
    echo.identifier = Some(identifier);
    let filtered = socket.socket().attach_filter(&filter(family, identifier, echo.sequence));
    filtered.map_err(|error| target.unknown(error))?;
    Ok((socket, echo))
}

fn is_unavailable(error: &io::Error) -> bool {
    let number = error.raw_os_error();
    number.is_some_and(|errno| [libc::EACCES, libc::EPERM, libc::EPROTONOSUPPORT].contains(&errno))
}

/// A socket filter that passes only replies with this identifier and sequence number. On a raw
/// socket, IPv4 packets begin with the IP header, and IPv6 packets with the ICMP header.
fn filter(family: Family, identifier: u16, sequence: u16) -> [SockFilter; 7] {
    const X_IS_HEADER_LENGTH: u16 = 0xb1;
    const X_IS: u16 = 0x01;
    const LOAD_BYTE_AT_X: u16 = 0x50;
    const LOAD_WORD_AT_X: u16 = 0x40;
    let x = match family {
        Family::V4 => SockFilter::new(X_IS_HEADER_LENGTH, 0, 0, 0),
        Family::V6 => SockFilter::new(X_IS, 0, 0, 0),
    };
    let (_, reply) = family.types();
    let own = u32::from(identifier) << 16 | u32::from(sequence);
    [
        x,
        SockFilter::new(LOAD_BYTE_AT_X, 0, 0, 0),
        unless(u32::from(reply), 3),
        SockFilter::new(LOAD_WORD_AT_X, 0, 0, 4),
        unless(own, 1),
        ACCEPT,
        DROP,
    ]
}

/// Whether all errors queued on a raw socket concern other requests to the same address, such as
/// requests from traceroute. An empty queue means that an earlier call already examined the error.
fn has_only_unrelated_errors(socket: &Datagrams, echo: &Echo) -> bool {
    loop {
        let mut bytes = [0; PACKET_MAX];
        let mut slices = [io::IoSliceMut::new(&mut bytes)];
        let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
        let descriptor = socket.socket().as_raw_fd();
        let Ok(quote) = recvmsg::<()>(descriptor, &mut slices, None, flags) else {
            return true;
        };
        let length = quote.bytes;
        if echo.is_quoted_by(&bytes[..length]) {
            return false;
        }
    }
}
