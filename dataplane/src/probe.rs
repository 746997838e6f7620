//! Probes a link to find which machines reply for an address.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

use leasehold_dataplane_core::frame::{Arp, ArpOperation, Mac, Nd, Solicitation};
use leasehold_model::Family;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, bind, recv, send, socket,
};

use crate::DataplaneError;
use crate::announce::link_addresses;
use crate::vrrp::source_of;

/// The receive buffer's size. ARP frames are far smaller.
const FRAME: usize = 2048;

/// The MAC addresses that replied for each address.
pub type Answers = BTreeMap<IpAddr, BTreeSet<Mac>>;

/// Probes the addresses, and collects other machines' replies. IPv4 uses ARP probes (RFC 5227,
/// 2.1.1), which update no ARP cache. IPv6 uses neighbour solicitations from the interface's
/// link-local address. The call blocks for all of `within`. A non-Ethernet interface yields no
/// replies.
///
/// # Errors
/// If frames cannot be sent or received on the interface.
pub fn who_answers(
    interface: &str,
    addresses: &[IpAddr],
    within: Duration,
) -> Result<Answers, DataplaneError> {
    let failed = |source| DataplaneError::Announce { interface: interface.to_owned(), source };
    let links = link_addresses().map_err(failed)?;
    let Some(link) = links.get(interface) else { return Ok(Answers::new()) };
    let needs_source = addresses.iter().any(IpAddr::is_ipv6);
    let source = needs_source
        .then(|| source_of(interface, Family::Inet6, &addresses.iter().copied().collect()));
    ask(link, source.flatten(), addresses, Instant::now() + within).map_err(failed)
}

fn ask(
    link: &LinkAddr,
    source: Option<IpAddr>,
    addresses: &[IpAddr],
    until: Instant,
) -> io::Result<Answers> {
    let own = link
        .addr()
        .map(Mac)
        .ok_or_else(|| io::Error::other("the interface has no hardware address"))?;
    let socket = open(link)?;
    for address in addresses {
        let probe = match (*address, source) {
            (IpAddr::V4(target), _) => Arp::request(Ipv4Addr::UNSPECIFIED, own, target).frame(),
            (IpAddr::V6(target), Some(IpAddr::V6(source))) => {
                Solicitation { source, source_mac: own, target }.frame()
            }
            (IpAddr::V6(_), _) => continue,
        };
        match send(socket.as_raw_fd(), &probe, MsgFlags::MSG_DONTWAIT) {
            // A frame dropped by a full queue counts as ordinary packet loss.
            Ok(_) | Err(Errno::EAGAIN | Errno::ENOBUFS) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let mut answers = Answers::new();
    let mut frame = [0; FRAME];
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(answers);
        }
        let left = PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX);
        match poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], left) {
            Ok(0) | Err(Errno::EINTR) => continue,
            Ok(_) => {}
            Err(error) => return Err(error.into()),
        }
        let length = match recv(socket.as_raw_fd(), &mut frame, MsgFlags::MSG_DONTWAIT) {
            Ok(length) => length,
            Err(Errno::EAGAIN | Errno::EINTR) => continue,
            Err(error) => return Err(error.into()),
        };
        if let Some((address, mac)) = answer(&frame[..length])
            && mac != own
            && addresses.contains(&address)
        {
            answers.entry(address).or_default().insert(mac);
        }
    }
}

fn answer(frame: &[u8]) -> Option<(IpAddr, Mac)> {
    if let Some(arp) = Arp::parse(frame) {
        return (arp.operation == ArpOperation::Reply)
            .then_some((arp.sender.into(), arp.sender_mac));
    }
    let Nd::Advertisement(advertisement) = Nd::parse(frame)? else { return None };
    advertisement.solicited.then_some((advertisement.target.into(), advertisement.mac))
}

fn open(link: &LinkAddr) -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll)?;
    bind(socket.as_raw_fd(), link)?;
    Ok(socket)
}
