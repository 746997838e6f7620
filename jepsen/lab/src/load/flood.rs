//! Forged segments, such as handshakes that are never completed.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};

use super::address;
use crate::{Host, LabError, Result};

const TCP: u8 = 6;
const HOPS: u8 = 64;
pub(crate) const SYN: u8 = 0x02;
pub(crate) const ACK: u8 = 0x10;

/// Counts and drops the replies to the flood's addresses, which the other hosts must route to its host.
const SINK: &str = "table inet flood { counter replies {}; chain c { \
    type filter hook prerouting priority raw; ip daddr 100.65.0.0/16 counter name replies drop; \
    ip6 daddr fd65::/64 counter name replies drop; }; }";

/// Sends `rate` SYNs a second from `host` for `span`. Returns how many were sent, and how many packets
/// came back.
pub fn syn_flood(host: &Host, to: SocketAddr, rate: u64, span: Duration) -> Result<(u64, u64)> {
    host.feed("nft", &["-f", "-"], SINK)?;
    let sent = host.enter(|| send(to, rate, span))?.map_err(LabError::system("sending SYNs"))?;
    let counter = host.run("nft", &["list counter inet flood replies"])?;
    host.run("nft", &["delete table inet flood"])?;
    let replies = counter.split_whitespace().find_map(|word| word.parse().ok());
    Ok((sent, replies.unwrap_or(0)))
}

/// Returns a function that sends a segment from any address, with these flags and this sequence number.
pub(crate) fn forger(to: SocketAddr) -> io::Result<impl Fn(SocketAddr, u8, u32) -> io::Result<()>> {
    let whole_packets = Protocol::from(nix::libc::IPPROTO_RAW);
    let socket = Socket::new(Domain::for_address(to), Type::RAW, Some(whole_packets))?;
    let host = SocketAddr::new(to.ip(), 0).into();
    Ok(move |from, flags, sequence| {
        socket.send_to(&segment(from, to, flags, sequence), &host).map(drop)
    })
}

fn send(to: SocketAddr, rate: u64, span: Duration) -> io::Result<u64> {
    let forge = forger(to)?;
    let begun = Instant::now();
    let mut sent = 0;
    while begun.elapsed() < span {
        if sent >= begun.elapsed().as_millis() as u64 * rate / 1000 {
            std::thread::sleep(Duration::from_millis(1));
            continue;
        }
        let from =
            SocketAddr::new(address(to.ip(), 65, sent as u16), 1024 + (sent % 60_000) as u16);
        forge(from, SYN, (sent as u32).wrapping_mul(0x9e37_79b9))?;
        sent += 1;
    }
    Ok(sent)
}

/// An IP packet. The kernel fills in the length and the checksum of an IPv4 header.
fn segment(from: SocketAddr, to: SocketAddr, flags: u8, sequence: u32) -> Vec<u8> {
    let octets = |end: SocketAddr| match end.ip() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let addresses = [octets(from), octets(to)].concat();
    let ports = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    // No acknowledgement, five words, the flags, the largest window, and room for the checksum.
    let rest = [0, 0, 0, 0, 0x50, flags, 0xff, 0xff, 0, 0, 0, 0];
    let mut segment = [&ports[..], &sequence.to_be_bytes(), &rest].concat();
    let length = segment.len() as u8;
    let summed = [&addresses[..], &[0, TCP, 0, length], &segment].concat();
    let sum: u32 = summed.chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(word[1])).sum();
    segment[16..18].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
    let header: &[u8] = match to {
        SocketAddr::V4(_) => &[0x45, 0, 0, 0, 0, 0, 0, 0, HOPS, TCP, 0, 0],
        SocketAddr::V6(_) => &[0x60, 0, 0, 0, 0, length, TCP, HOPS],
    };
    [header, &addresses, &segment].concat()
}
