//! A listener on the real servers' side that records every TCP SYN, timestamped by the kernel.
//!
//! A socket filter passes only the first packet of a handshake, so each health check costs one
//! packet here. The timestamps do not depend on when a busy server accepts the connection.

use std::net::{Ipv4Addr, SocketAddrV4};

use socket2::SockFilter;

use super::frame::ETHERTYPE_IPV4;
use super::listener::Listener;
use super::timestamped::TimestampedSocket;
use super::wire::link_address;
use crate::{Host, Result};

/// The most SYNs to keep: several minutes' worth at 10,000 a second. Any more are counted as lost.
const SYNS_MAX: usize = 8_000_000;

/// The first packet of a TCP handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Syn {
    /// The destination.
    pub to: SocketAddrV4,
    /// The source port. A repeated port indicates a retransmission.
    pub from_port: u16,
    /// The arrival time, in nanoseconds of CLOCK_BOOTTIME.
    pub received_ns: u64,
}

/// The SYNs that a [`SynWatch`] received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Syns {
    pub all: Vec<Syn>,
    /// Frames that the kernel dropped because they were not read in time. Must be zero.
    pub frames_lost: u64,
}

/// A running listener for TCP SYNs, stopped on drop.
#[derive(Debug)]
pub struct SynWatch(Listener<Syn>);

impl SynWatch {
    /// Listens on an interface of `host`; returns once the socket is open.
    pub fn start(host: &Host, interface: &str) -> Result<SynWatch> {
        let interface = interface.to_owned();
        let open = move || Ok(vec![open(&interface)?]);
        Listener::start(host, open, parse, SYNS_MAX).map(SynWatch)
    }

    /// The number of SYNs received so far.
    pub fn count(&self) -> usize {
        self.0.collected().all.len()
    }

    /// The SYNs received since `from_ns`.
    pub fn since(&self, from_ns: u64) -> Vec<Syn> {
        let collected = self.0.collected();
        let first = collected.all.partition_point(|syn| syn.received_ns < from_ns);
        collected.all[first..].to_vec()
    }

    /// Stops listening and returns all received SYNs.
    pub fn stop(self) -> Result<Syns> {
        let collected = self.0.stop()?;
        Ok(Syns { all: collected.all, frames_lost: collected.frames_lost })
    }
}

/// A socket filter that passes IPv4 TCP segments with SYN set and ACK clear (RFC 9293, section
/// 3.1). It rejects all fragments but the first.
const FIRST_PACKETS: [SockFilter; 10] = {
    const LOAD_BYTE: u16 = 0x30;
    const LOAD_HALF: u16 = 0x28;
    const LOAD_BYTE_INDEXED: u16 = 0x50;
    const HEADER_LENGTH: u16 = 0xb1;
    const IF_EQUAL: u16 = 0x15;
    const IF_ANY_BIT: u16 = 0x45;
    const AND: u16 = 0x54;
    const RETURN: u16 = 0x06;
    [
        SockFilter::new(LOAD_BYTE, 0, 0, 23),
        SockFilter::new(IF_EQUAL, 0, 7, 6),
        SockFilter::new(LOAD_HALF, 0, 0, 20),
        SockFilter::new(IF_ANY_BIT, 5, 0, 0x1fff),
        SockFilter::new(HEADER_LENGTH, 0, 0, 14),
        SockFilter::new(LOAD_BYTE_INDEXED, 0, 0, 14 + 13),
        SockFilter::new(AND, 0, 0, 0x12),
        SockFilter::new(IF_EQUAL, 0, 1, 0x02),
        SockFilter::new(RETURN, 0, 0, 128),
        SockFilter::new(RETURN, 0, 0, 0),
    ]
};

fn open(interface: &str) -> Result<TimestampedSocket> {
    TimestampedSocket::on_link(link_address(interface)?.ifindex(), ETHERTYPE_IPV4, |socket| {
        socket.attach_filter(&FIRST_PACKETS)
    })
}

/// Reads the destination and the source port of a frame that passed the filter.
fn parse(_: usize, frame: &[u8], received_ns: u64) -> Option<Syn> {
    let packet = frame.get(14..)?;
    let header = usize::from(*packet.first()? & 0x0f) * 4;
    let to: [u8; 4] = packet.get(16..20)?.try_into().ok()?;
    let &[a, b, c, d] = packet.get(header..header + 4)? else { return None };
    let to = SocketAddrV4::new(Ipv4Addr::from(to), u16::from_be_bytes([c, d]));
    Some(Syn { to, from_port: u16::from_be_bytes([a, b]), received_ns })
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use super::*;
    use crate::LabError;
    use crate::now_ns;

    #[test]
    #[ignore = "needs root"]
    fn only_the_syn_of_a_connection_is_recorded_with_both_ports() -> Result<()> {
        let lan = crate::Lan::new("questions", "10.78.0.0/24", None)?;
        let (client, server) = (Host::new("asker")?, Host::new("server")?);
        lan.attach(&client, "eth0", 1)?;
        lan.attach(&server, "eth0", 2)?;
        let to = SocketAddrV4::new([10, 78, 0, 2].into(), 81);
        let _listener =
            server.enter(|| TcpListener::bind(to))?.map_err(LabError::system("binding port 81"))?;
        let watch = SynWatch::start(&server, "eth0")?;
        let from = now_ns();
        let port = client.enter(|| -> std::io::Result<u16> {
            let mut stream = TcpStream::connect(to)?;
            stream.write_all(b"more packets of the same connection")?;
            Ok(stream.local_addr()?.port())
        })?;
        let port = port.map_err(LabError::system("connecting"))?;
        crate::until("the SYN", Duration::from_secs(5), || (watch.count() > 0).then_some(()))?;
        let collected = watch.stop()?;
        let &[syn] = collected.all.as_slice() else {
            panic!("expected one SYN, got {collected:?}")
        };
        assert_eq!((syn.to, syn.from_port, collected.frames_lost), (to, port, 0));
        assert!((from..=now_ns()).contains(&syn.received_ns));
        Ok(())
    }
}
