//! Sends adverts: two raw sockets serve all interfaces, and each packet selects its interface.

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::AsRawFd;

use leasehold_dataplane_core::frame::Ip;
use leasehold_dataplane_core::vrrp::{Advert, Envelope, PROTOCOL, TTL, encode};
use nix::errno::Errno;
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrIn, SockaddrIn6, sendmsg};
use rustix::net::netdevice::name_to_index;
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::VrrpError;
use crate::host::sysctl::conntrack_usage;
use crate::link::bare_socket::BareSocket;
use crate::sockets::control_traffic::prioritise;

/// Options for sending an instance's adverts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendOptions {
    /// 255, unless `unicast_ttl` is configured.
    pub ttl: u8,
    /// Omit the pseudo-header from a version 3 checksum over IPv4.
    pub checksum_as_v2: bool,
    /// Loop multicast adverts back, so that other programs on this machine receive them too.
    pub loop_back: bool,
}

impl Default for SendOptions {
    fn default() -> Self {
        Self { ttl: TTL, checksum_as_v2: false, loop_back: false }
    }
}

/// Sends adverts in the network namespace that it was opened in.
///
/// The interface is looked up by name for each packet, since it may be deleted or recreated.
#[derive(Debug)]
pub struct Transmitter {
    v4: Socket,
    /// `None` if the kernel has no IPv6.
    v6: Option<Socket>,
    /// Opened when conntrack first refuses an advert.
    bare: Option<BareSocket>,
    id: u16,
    /// The sockets' current multicast loopback setting.
    loop_back: bool,
}

impl Transmitter {
    /// Opens the sockets, in the calling thread's network namespace.
    ///
    /// # Errors
    /// If a raw socket cannot be opened.
    pub fn open() -> Result<Self, VrrpError> {
        let v4 = open_v4().map_err(|source| VrrpError::Socket { family: "IPv4", source })?;
        let v6 = match open_v6() {
            Ok(socket) => Some(socket),
            Err(error) if error.raw_os_error() == Some(libc::EAFNOSUPPORT) => None,
            Err(source) => return Err(VrrpError::Socket { family: "IPv6", source }),
        };
        Ok(Self { v4, v6, bare: None, id: 0, loop_back: false })
    }

    /// Sends one advert on `interface` to each address in `to`: a multicast group or unicast peers.
    /// Never blocks.
    ///
    /// # Errors
    /// The first failure. The other destinations are still tried.
    pub fn send(
        &mut self,
        interface: &str,
        source: IpAddr,
        to: &[IpAddr],
        advert: &Advert,
        options: SendOptions,
    ) -> Result<(), VrrpError> {
        let index = name_to_index(&self.v4, interface)
            .map_err(|_| VrrpError::NoInterface { name: interface.to_owned() })?;
        self.set_loop_back(options.loop_back);
        // Skip the identification 0, which the kernel would replace.
        self.id = self.id.checked_add(1).unwrap_or(1);
        let mut outcome = Ok(());
        for destination in to.iter().copied() {
            let SendOptions { ttl, checksum_as_v2, .. } = options;
            let envelope = Envelope { source, destination, ttl, id: self.id, checksum_as_v2 };
            let bytes = encode(advert, &envelope)?;
            let sent = self.send_packet(index, &envelope, &bytes);
            let sent = sent.or_else(|error| self.send_bare(index, &envelope, &bytes, error));
            if let (Err(source), true) = (sent, outcome.is_ok()) {
                let interface = interface.to_owned();
                outcome = Err(VrrpError::Send { interface, destination, source });
            }
        }
        outcome
    }

    /// Sends a multicast advert past conntrack, if a full table explains the `error`. Adverts get no
    /// replies, so their entry is among the first that the kernel evicts.
    fn send_bare(
        &mut self,
        index: u32,
        &Envelope { source, destination, ttl, .. }: &Envelope,
        bytes: &[u8],
        error: io::Error,
    ) -> io::Result<()> {
        let is_full = || conntrack_usage().is_some_and(|(count, max)| count * 100 > max * 99);
        let is_shortage = error.raw_os_error() == Some(libc::EPERM) && is_full();
        if !is_shortage {
            return Err(error);
        }
        let mac = Ip::group_mac(destination).ok_or(error)?;
        let socket = self.bare.take().map_or_else(BareSocket::open, Ok)?;
        let packet = match source {
            IpAddr::V4(_) => bytes,
            IpAddr::V6(_) => &Ip { source, destination, protocol: PROTOCOL }.packet(ttl, bytes),
        };
        self.bare.insert(socket).send(index, mac, destination, packet)
    }

    /// Switches multicast loopback to this machine's sockets on or off.
    fn set_loop_back(&mut self, wanted: bool) {
        if self.loop_back != wanted {
            // A failure would be permanent, so ignore it: adverts still go out on the wire.
            let _ = self.v4.set_multicast_loop_v4(wanted);
            if let Some(v6) = &self.v6 {
                let _ = v6.set_multicast_loop_v6(wanted);
            }
            self.loop_back = wanted;
        }
    }

    fn send_packet(&self, index: u32, envelope: &Envelope, bytes: &[u8]) -> io::Result<()> {
        let data = [IoSlice::new(bytes)];
        let flags = MsgFlags::MSG_DONTWAIT;
        match (envelope.source, envelope.destination) {
            (IpAddr::V6(source), IpAddr::V6(destination)) => {
                let socket = self.v6.as_ref().ok_or(Errno::EAFNOSUPPORT)?;
                let info = libc::in6_pktinfo {
                    ipi6_addr: libc::in6_addr { s6_addr: source.octets() },
                    ipi6_ifindex: index,
                };
                let hops = libc::c_int::from(envelope.ttl);
                let control =
                    [ControlMessage::Ipv6PacketInfo(&info), ControlMessage::Ipv6HopLimit(&hops)];
                let to = SockaddrIn6::from(SocketAddrV6::new(destination, 0, 0, index));
                sendmsg(socket.as_raw_fd(), &data, &control, flags, Some(&to))?;
            }
            (IpAddr::V4(_), IpAddr::V4(destination)) => {
                // The source address is already in the packet's IP header.
                let any = libc::in_addr { s_addr: 0 };
                let info = libc::in_pktinfo {
                    ipi_ifindex: libc::c_int::try_from(index).map_err(|_| Errno::ENODEV)?,
                    ipi_spec_dst: any,
                    ipi_addr: any,
                };
                let control = [ControlMessage::Ipv4PacketInfo(&info)];
                let to = SockaddrIn::from(SocketAddrV4::new(destination, 0));
                sendmsg(self.v4.as_raw_fd(), &data, &control, flags, Some(&to))?;
            }
            // Unreachable in practice: `encode` rejects mixed address families.
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => {
                return Err(Errno::EAFNOSUPPORT.into());
            }
        }
        Ok(())
    }
}

/// An `IPPROTO_RAW` socket only sends.
fn open_v4() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(libc::IPPROTO_RAW)))?;
    socket.set_header_included_v4(true)?;
    socket.set_multicast_loop_v4(false)?;
    prioritise(&socket);
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn open_v6() -> io::Result<Socket> {
    let protocol = Protocol::from(i32::from(PROTOCOL));
    let socket = Socket::new(Domain::IPV6, Type::RAW, Some(protocol))?;
    // This socket would receive every advert and is never read, so a filter drops them all.
    socket.attach_filter(&[SockFilter::new((libc::BPF_RET | libc::BPF_K) as u16, 0, 0, 0)])?;
    socket.set_multicast_loop_v6(false)?;
    // A virtual-MAC interface has no address of its own to use as the source.
    socket.set_freebind_v6(true)?;
    prioritise(&socket);
    socket.set_nonblocking(true)?;
    Ok(socket)
}
