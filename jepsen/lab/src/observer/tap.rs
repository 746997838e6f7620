//! A tap on a LAN's bridge that records every frame with a VIP as its source address.
//!
//! A frame reaches the bridge some time after it has passed its sender's fence. Frames of open
//! flows carry a timestamp that bounds this delay. For other frames, the bound is
//! `IN_FLIGHT_MAX_NS`.

use std::fmt;
use std::net::IpAddr;
use std::os::fd::AsFd;

use nix::net::if_::if_nametoindex;
use socket2::SockFilter;

use super::frame::{ETHERTYPE_ARP, ETHERTYPE_IPV4, ETHERTYPE_IPV6};
use super::listener::Listener;
use super::observation::Observation;
use super::timestamped::TimestampedSocket;
use crate::flows::stamp;
use crate::sys::{PacketOption, turn_on};
use crate::{Host, LabError, Mac, Result};

/// The longest time that a frame may take from a director's egress to the bridge. A frame takes
/// only microseconds unless a CPU stalls.
const IN_FLIGHT_MAX_NS: u64 = 100_000_000;

/// The most frames to keep: enough for hours of a chaos run. Any more are counted as lost.
const FRAMES_MAX: usize = 50_000_000;

/// The socket filter has one instruction per VIP, and a jump can skip at most 255 instructions.
const VIPS_MAX: usize = 200;

const EVERY_ETHERTYPE: u16 = 0x0003;
const TCP: u8 = 6;
const UDP: u8 = 17;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// A frame that a director sent with a VIP as its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Frame {
    /// When the frame reached the bridge.
    pub received_ns: u64,
    /// The earliest time at which the frame can have been sent.
    pub earliest_ns: u64,
    /// The source MAC address.
    pub mac: Mac,
    pub carried: Carried,
}

/// What a frame carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Carried {
    Arp,
    /// TCP, with the source port.
    Tcp(u16),
    /// A TCP segment with the ACK flag whose two sequence numbers are zero.
    Tickle(u16),
    Udp(u16),
    /// Another IP protocol, by its number.
    Other(u8),
}

impl fmt::Display for Carried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Carried::Arp => f.write_str("ARP"),
            Carried::Tcp(port) => write!(f, "TCP from port {port}"),
            Carried::Tickle(port) => write!(f, "tickles from port {port}"),
            Carried::Udp(port) => write!(f, "UDP from port {port}"),
            Carried::Other(number) => write!(f, "IP protocol {number}"),
        }
    }
}

/// A running tap, stopped on drop.
#[derive(Debug)]
pub(super) struct Tap {
    listener: Listener<(IpAddr, Frame)>,
    /// Only frames from these hosts count. With direct routing, real servers also send from the
    /// VIP.
    directors: Vec<Mac>,
}

impl Tap {
    /// Listens on every port of the bridge in `bridge`; returns once the socket is open.
    pub(super) fn start(bridge: &Host, vips: &[IpAddr], directors: &[Mac]) -> Result<Tap> {
        if vips.len() > VIPS_MAX {
            return Err(LabError::Argument(format!("a tap supports at most {VIPS_MAX} VIPs")));
        }
        let vips = vips.to_vec();
        let listener = Listener::start(bridge, move || Ok(vec![open(&vips)?]), parse, FRAMES_MAX)?;
        Ok(Tap { listener, directors: directors.to_vec() })
    }

    /// Adds the frames collected so far to `seen`.
    pub(super) fn copy_into(&self, seen: &mut Observation) {
        let collected = self.listener.collected();
        add(&collected.all, collected.frames_lost, &self.directors, seen);
    }

    /// Stops listening, and adds all collected frames to `seen`.
    pub(super) fn stop_into(self, seen: &mut Observation) -> Result<()> {
        let collected = self.listener.stop()?;
        add(&collected.all, collected.frames_lost, &self.directors, seen);
        Ok(())
    }
}

fn add(collected: &[(IpAddr, Frame)], frames_lost: u64, directors: &[Mac], seen: &mut Observation) {
    seen.frames_lost += frames_lost;
    for (source, frame) in collected.iter().filter(|(_, frame)| directors.contains(&frame.mac)) {
        if let Some(record) = seen.records.get_mut(source) {
            record.frames.push(*frame);
        }
    }
    seen.records.values_mut().for_each(|record| record.frames.sort_unstable());
}

fn open(vips: &[IpAddr]) -> Result<TimestampedSocket> {
    let bridge = if_nametoindex("br0").map_err(LabError::errno("looking up the bridge"))?;
    TimestampedSocket::on_link(0, EVERY_ETHERTYPE, |socket| {
        socket.attach_filter(&filter(bridge, vips))?;
        turn_on(socket.as_fd(), PacketOption::IgnoreOutgoing)
    })
}

/// A socket filter that passes a frame if the last four bytes of its source address match a VIP.
/// The `bridge` interface itself also gets a copy of each broadcast; the filter rejects these
/// copies.
fn filter(bridge: u32, vips: &[IpAddr]) -> Vec<SockFilter> {
    const LOAD_WORD: u16 = 0x20;
    const LOAD_HALF: u16 = 0x28;
    const IF_EQUAL: u16 = 0x15;
    const JUMP: u16 = 0x05;
    const RETURN: u16 = 0x06;
    /// `SKF_AD_OFF + SKF_AD_IFINDEX`.
    const INTERFACE: u32 = 0xffff_f008;
    let count = vips.len() as u8;
    let mut program = vec![
        SockFilter::new(LOAD_WORD, 0, 0, INTERFACE),
        SockFilter::new(IF_EQUAL, 9 + count, 0, bridge),
        SockFilter::new(LOAD_HALF, 0, 0, 12),
        SockFilter::new(IF_EQUAL, 0, 2, ETHERTYPE_ARP.into()),
        SockFilter::new(LOAD_WORD, 0, 0, 14 + 14),
        SockFilter::new(JUMP, 0, 0, 5),
        SockFilter::new(IF_EQUAL, 0, 2, ETHERTYPE_IPV4.into()),
        SockFilter::new(LOAD_WORD, 0, 0, 14 + 12),
        SockFilter::new(JUMP, 0, 0, 2),
        SockFilter::new(IF_EQUAL, 0, 1 + count, ETHERTYPE_IPV6.into()),
        SockFilter::new(LOAD_WORD, 0, 0, 14 + 20),
    ];
    for (vip, to_pass) in vips.iter().zip((1..=count).rev()) {
        let last_word = match vip {
            IpAddr::V4(vip) => u32::from(*vip),
            IpAddr::V6(vip) => u128::from(*vip) as u32,
        };
        program.push(SockFilter::new(IF_EQUAL, to_pass, 0, last_word));
    }
    program.extend([SockFilter::new(RETURN, 0, 0, 0), SockFilter::new(RETURN, 0, 0, u32::MAX)]);
    program
}

fn parse(_: usize, frame: &[u8], received_ns: u64) -> Option<(IpAddr, Frame)> {
    let mac = Mac(field(frame, 6)?);
    let packet = frame.get(14..)?;
    let (source, carried) = match u16::from_be_bytes(field(frame, 12)?) {
        ETHERTYPE_ARP => (IpAddr::from(field::<4>(packet, 14)?), Carried::Arp),
        ETHERTYPE_IPV4 => {
            let header = usize::from(packet.first()? & 0x0f) * 4;
            (IpAddr::from(field::<4>(packet, 12)?), carried(*packet.get(9)?, packet, header))
        }
        ETHERTYPE_IPV6 => {
            (IpAddr::from(field::<16>(packet, 8)?), carried(*packet.get(6)?, packet, 40))
        }
        _ => return None,
    };
    let earliest_ns = received_ns.saturating_sub(IN_FLIGHT_MAX_NS);
    let earliest_ns = stamp::newest(packet).map_or(earliest_ns, |at_ns| at_ns.max(earliest_ns));
    Some((source, Frame { received_ns, earliest_ns, mac, carried }))
}

fn carried(protocol: u8, packet: &[u8], header: usize) -> Carried {
    let is_tickle = field(packet, header + 4) == Some([0; 8])
        && packet.get(header + 13).is_some_and(|flags| flags & !SYN == ACK);
    match (protocol, field(packet, header).map(u16::from_be_bytes)) {
        (TCP, Some(port)) if is_tickle => Carried::Tickle(port),
        (TCP, Some(port)) => Carried::Tcp(port),
        (UDP, Some(port)) => Carried::Udp(port),
        _ => Carried::Other(protocol),
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at + N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::UdpSocket;
    use std::time::Duration;

    use super::*;
    use crate::{Lan, now_ns, until};

    #[test]
    #[ignore = "needs root"]
    fn a_directors_frames_from_a_vip_are_recorded_for_any_destination() -> Result<()> {
        let lan = Lan::new("tapped", "10.79.0.0/24", Some("fd79::/64"))?;
        let hosts = [Host::new("ds1")?, Host::new("rs1")?, Host::new("to")?, Host::new("by")?];
        for (nth, host) in (1..).zip(&hosts) {
            lan.attach(host, "eth0", nth)?;
        }
        let [director, real_server, _, bystander] = &hosts;
        let paths = [["10.79.0.100", "10.79.0.3"], ["fd79::100", "fd79::3"]];
        let paths = paths.map(|path| path.map(|address| address.parse::<IpAddr>().unwrap()));
        let (vips, mac) = (paths.map(|[vip, _]| vip), lan.port(director)?.mac);
        let observer = lan.observe(bystander, &vips)?.with_tap(&lan, &[mac])?;
        let stamped_ns = now_ns();
        for (host, port) in [(real_server, 1), (director, 2)] {
            for [vip, to] in paths {
                host.add_address("eth0", &vip.to_string())?;
                let socket = host.enter(|| UdpSocket::bind((vip, port)))?.unwrap();
                socket.send_to(&stamp::of(stamped_ns), (to, 9)).unwrap();
            }
        }
        let datagram = |seen: &Observation, vip: IpAddr| {
            seen.records[&vip].frames.iter().copied().find(|frame| frame.carried == Carried::Udp(2))
        };
        until("both datagrams", Duration::from_secs(10), || {
            let seen = observer.snapshot();
            datagram(&seen, vips[0]).and(datagram(&seen, vips[1]))
        })?;
        let seen = observer.stop()?;
        for (vip, discovery) in vips.into_iter().zip([Carried::Arp, Carried::Other(58)]) {
            let frames = seen.records[&vip].frames.iter();
            let kinds: BTreeSet<_> = frames.map(|frame| (frame.mac, frame.carried)).collect();
            assert_eq!(kinds, [(mac, discovery), (mac, Carried::Udp(2))].into());
            let frame = datagram(&seen, vip).unwrap();
            assert_eq!(frame.earliest_ns, stamped_ns.max(frame.received_ns - IN_FLIGHT_MAX_NS));
        }
        Ok(())
    }
}
