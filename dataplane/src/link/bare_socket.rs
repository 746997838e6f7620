//! Sends and receives whole IP packets on a packet socket, so that neither conntrack nor the firewall
//! sees them. The fence still does.

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, RawFd};

use leasehold_dataplane_core::frame::{Ip, Mac};
use leasehold_dataplane_core::health::wire::bare::{FIRST_PORTS, ICMP, ICMPV6, Reply, SLOTS};
use nix::sys::socket::sockopt::RcvBufForce;
use nix::sys::socket::{LinkAddr, MsgFlags, bind, recv, sendto, setsockopt};
use socket2::{Domain, SockFilter, Socket, Type};

use crate::link::link_socket::sys::address_of;
use crate::sockets::control_traffic::prioritise;
use crate::sockets::socket_filter::{ACCEPT, DROP, byte_at, half_at, unless};

/// `ETH_P_ALL`. Only with that does a reply arrive before a bridge shows it to conntrack.
const ALL: u16 = 3;
/// IEEE 802's second EtherType for local use. A socket that was bound can't be bound to nothing.
const UNUSED: u16 = 0x88b6;

const PACKET_MAX: usize = 2048;
const BUFFER: usize = 2 << 20;

/// It receives nothing at first, and then costs other packets nothing.
#[derive(Debug)]
pub(crate) struct BareSocket(Socket);

impl BareSocket {
    pub(crate) fn open() -> io::Result<Self> {
        let socket = Socket::new(Domain::PACKET, Type::DGRAM.nonblocking(), None)?;
        socket.attach_filter(&replies())?;
        prioritise(&socket);
        // With the default size, only more replies are lost, and their probes repeated.
        let _ = setsockopt(&socket, RcvBufForce, &BUFFER);
        Ok(Self(socket))
    }

    /// Sends a `packet` for the address `to` through the neighbour with this hardware address.
    pub(crate) fn send(&self, link: u32, mac: Mac, to: IpAddr, packet: &[u8]) -> io::Result<()> {
        let address = address(link, Ip::ether_type(to), mac)?;
        sendto(self.as_raw_fd(), packet, &address, MsgFlags::MSG_DONTWAIT)?;
        Ok(())
    }

    /// Begins or ends the reception of replies. This blocks for some milliseconds.
    pub(crate) fn listen(&self, is_on: bool) -> io::Result<()> {
        let ether_type = if is_on { ALL } else { UNUSED };
        Ok(bind(self.as_raw_fd(), &address(0, ether_type, Mac::UNSPECIFIED)?)?)
    }

    /// Reads one packet. `None` if that is no reply to a bare probe.
    pub(crate) fn receive(&self) -> io::Result<Option<Reply>> {
        let mut packet = [0; PACKET_MAX];
        let length = recv(self.as_raw_fd(), &mut packet, MsgFlags::MSG_DONTWAIT)?;
        Ok(Reply::parse(&packet[..length]))
    }
}

impl AsRawFd for BareSocket {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

fn address(link: u32, ether_type: u16, mac: Mac) -> io::Result<LinkAddr> {
    Ok(address_of(link, ether_type, mac).ok_or(io::ErrorKind::InvalidInput)?)
}

/// Passes ICMP, and the packets for the ports of bare probes.
fn replies() -> [SockFilter; 16] {
    const ETHER_TYPE: u32 = 0xffff_f000;
    const X_IS_HEADER_LENGTH: SockFilter = SockFilter::new(0xb1, 0, 0, 0);
    const X_IS_40: SockFilter = SockFilter::new(0x01, 0, 0, 40);
    const DESTINATION_PORT: SockFilter = SockFilter::new(0x48, 0, 0, 2);
    let skip = |count| SockFilter::new(0x05, 0, 0, count);
    let skip_if = |value: u16, count| SockFilter::new(0x15, count, 0, value.into());
    let and = |mask: u16| SockFilter::new(0x54, 0, 0, mask.into());
    [
        half_at(ETHER_TYPE),
        unless(0x0800, 3),
        X_IS_HEADER_LENGTH,
        byte_at(9),
        skip(3),
        unless(0x86dd, 9),
        X_IS_40,
        byte_at(6),
        skip_if(ICMP.into(), 5),
        skip_if(ICMPV6.into(), 4),
        DESTINATION_PORT,
        and(!(SLOTS - 1)),
        skip_if(FIRST_PORTS[0], 1),
        unless(FIRST_PORTS[1].into(), 1),
        ACCEPT,
        DROP,
    ]
}
