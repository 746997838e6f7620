//! Lists and resets this machine's own connections, over sock_diag(7). All calls block.
//!
//! Connections that are forwarded or balanced have no socket here, and are not affected.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use leasehold_model::Protocol;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR};
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use netlink_sys::{Socket, SocketAddr};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;

const INET: u8 = libc::AF_INET as u8;
const INET6: u8 = libc::AF_INET6 as u8;
const TCP: u8 = libc::IPPROTO_TCP as u8;
const UDP: u8 = libc::IPPROTO_UDP as u8;

/// The states in which a program can wait for its peer: ESTABLISHED, SYN_SENT, FIN_WAIT1, FIN_WAIT2
/// and CLOSE_WAIT. A UDP socket is ESTABLISHED only if it is connected.
const CONNECTED: u32 = 1 << 1 | 1 << 2 | 1 << 4 | 1 << 5 | 1 << 8;

/// The states LISTEN, and CLOSE, which is that of a UDP socket without a peer.
const LISTENING: u32 = 1 << 10;
const UNCONNECTED: u32 = 1 << 7;

/// The sizes of `nlmsghdr` and `inet_diag_sockid`.
const HEADER_LENGTH: usize = 16;
const ID_LENGTH: usize = 48;

/// A connected socket.
#[derive(Clone, Copy, Debug)]
pub struct Connection {
    pub local: IpAddr,
    selector: Selector,
}

#[derive(Clone, Copy, Debug)]
struct Selector {
    family: u8,
    protocol: u8,
    /// Ports, addresses, interface, and a cookie that no other socket has.
    id: [u8; ID_LENGTH],
}

/// The TCP connections and connected UDP sockets whose local address is one of `addresses`.
///
/// # Errors
/// If the kernel cannot list TCP sockets.
pub fn list(addresses: &BTreeSet<IpAddr>) -> io::Result<Vec<Connection>> {
    dump(CONNECTED, CONNECTED, |found| addresses.contains(&found.local))
}

/// The protocols and local addresses on which programs wait for clients.
///
/// # Errors
/// If the kernel cannot list TCP sockets.
pub fn listeners() -> io::Result<Vec<(Protocol, std::net::SocketAddr)>> {
    let all = dump(LISTENING, UNCONNECTED, |_| true)?.into_iter().map(|found| {
        let Selector { protocol, id, .. } = found.selector;
        let protocol = if protocol == TCP { Protocol::Tcp } else { Protocol::Udp };
        (protocol, (found.local, u16::from_be_bytes([id[0], id[1]])).into())
    });
    Ok(all.collect())
}

fn dump(
    tcp_states: u32,
    udp_states: u32,
    is_wanted: impl Fn(&Connection) -> bool,
) -> io::Result<Vec<Connection>> {
    let (socket, mut found) = (open()?, Vec::new());
    // An IPv6 socket can have an IPv4 address too.
    for (family, protocol) in [(INET, TCP), (INET6, TCP), (INET, UDP), (INET6, UDP)] {
        let all = Selector { family, protocol, id: [0; ID_LENGTH] };
        let states = if protocol == TCP { tcp_states } else { udp_states };
        let request = all.request(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, states);
        let listed = exchange(&socket, &request, |message| {
            found.extend(parse(message, protocol).filter(&is_wanted));
        });
        match listed {
            // The kernel lacks `udp_diag`.
            Err(error) if protocol == UDP && error.kind() == io::ErrorKind::NotFound => {}
            listed => listed?,
        }
    }
    Ok(found)
}

/// Ends the connections. Their programs get `ECONNABORTED`.
///
/// # Errors
/// If the kernel refuses, as it does without `CONFIG_INET_DIAG_DESTROY`.
pub fn reset(connections: &[Connection]) -> io::Result<()> {
    let socket = open()?;
    for connection in connections {
        let request = connection.selector.request(SOCK_DESTROY, NLM_F_ACK, CONNECTED);
        match exchange(&socket, &request, |_| {}) {
            // The connection has ended since it was listed.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => {}
            outcome => outcome?,
        }
    }
    Ok(())
}

impl Selector {
    /// A netlink message with an `inet_diag_req_v2`.
    fn request(&self, kind: u16, flags: u16, states: u32) -> Vec<u8> {
        let payload =
            [&[self.family, self.protocol, 0, 0][..], &states.to_ne_bytes(), &self.id].concat();
        let length = (HEADER_LENGTH + payload.len()) as u32;
        let flags = NLM_F_REQUEST | flags;
        [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], &payload]
            .concat()
    }
}

/// Reads an `inet_diag_msg`.
fn parse(message: &[u8], protocol: u8) -> Option<Connection> {
    let (family, id) = (*message.first()?, field::<ID_LENGTH>(message, 4)?);
    let local = match family {
        INET => IpAddr::from(field::<4>(&id, 4)?),
        _ => IpAddr::from(field::<16>(&id, 4)?).to_canonical(),
    };
    Some(Connection { local, selector: Selector { family, protocol, id } })
}

fn open() -> io::Result<Socket> {
    let socket = Socket::new(NETLINK_SOCK_DIAG)?;
    socket.connect(&SocketAddr::new(0, 0))?;
    Ok(socket)
}

/// Sends a request, and passes the payload of each reply to `each`, up to the final status.
fn exchange(socket: &Socket, request: &[u8], mut each: impl FnMut(&[u8])) -> io::Result<()> {
    socket.send(request, 0)?;
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while !rest.is_empty() {
            let (kind, payload) = take_message(&mut rest).ok_or(io::ErrorKind::InvalidData)?;
            if matches!(kind, NLMSG_DONE | NLMSG_ERROR) {
                let code = field(payload, 0).map_or(0, i32::from_ne_bytes);
                return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(()) };
            }
            each(payload);
        }
    }
}

/// Removes the first netlink message from `bytes`, and returns its type and payload.
fn take_message<'a>(bytes: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let length = u32::from_ne_bytes(field(bytes, 0)?) as usize;
    let message = (u16::from_ne_bytes(field(bytes, 4)?), bytes.get(HEADER_LENGTH..length)?);
    *bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some(message)
}

fn field<const LENGTH: usize>(bytes: &[u8], offset: usize) -> Option<[u8; LENGTH]> {
    bytes.get(offset..)?.first_chunk().copied()
}
