//! The segments that tickle a TCP client, and the encoding of a list of connections.
//!
//! A client answers a segment outside its window with an ACK (RFC 9293, 3.10.7.4). That ACK reveals
//! the sequence number, so a host without the connection can reply with a valid reset.

use std::net::{IpAddr, SocketAddr};

use crate::vrrp::checksum::Sum;

const TCP: u8 = 6;
const HEADER_LENGTH: u8 = 20;
const WINDOW: u16 = 1024;

/// A TCP connection that ends at a VIP. The other end is the client, whichever end has opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientConnection {
    pub vip: IpAddr,
    pub port: u16,
    pub client: IpAddr,
    pub client_port: u16,
}

/// A kind of tickle. Its value is the segment's flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tickle {
    /// CTDB's tickle. A firewall that checks sequence numbers usually drops it.
    Ack = 0x10,
    /// Linux's conntrack takes this for a late retransmission, and lets it pass with any numbers.
    SynAck = 0x12,
}

impl ClientConnection {
    #[must_use]
    pub fn new(vip: SocketAddr, client: SocketAddr) -> Self {
        Self { vip: vip.ip(), port: vip.port(), client: client.ip(), client_port: client.port() }
    }

    /// The TCP segment from the VIP to the client. Both of its sequence numbers are zero.
    #[must_use]
    pub fn segment(&self, tickle: Tickle) -> [u8; HEADER_LENGTH as usize] {
        let mut header = [0; HEADER_LENGTH as usize];
        header[0..2].copy_from_slice(&self.port.to_be_bytes());
        header[2..4].copy_from_slice(&self.client_port.to_be_bytes());
        header[12..14].copy_from_slice(&[(HEADER_LENGTH / 4) << 4, tickle as u8]);
        header[14..16].copy_from_slice(&WINDOW.to_be_bytes());
        let addresses = Sum::default().octets(self.vip).octets(self.client);
        let checksum = addresses.add(&[0, TCP, 0, HEADER_LENGTH]).add(&header).finish();
        header[16..18].copy_from_slice(&checksum.to_be_bytes());
        header
    }
}

/// Encodes the connections of one VIP, as `ConnectionList` in peer.proto describes.
#[must_use]
pub fn encode(connections: &[ClientConnection]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for connection in connections {
        bytes.extend(connection.port.to_be_bytes());
        bytes.extend(connection.client_port.to_be_bytes());
        match connection.client {
            IpAddr::V4(client) => bytes.extend(client.octets()),
            IpAddr::V6(client) => bytes.extend(client.octets()),
        }
    }
    bytes
}

/// The reverse of [`encode`]. An incomplete entry at the end is ignored.
pub fn decode(vip: IpAddr, mut bytes: &[u8]) -> impl Iterator<Item = ClientConnection> {
    std::iter::from_fn(move || {
        let port = u16::from_be_bytes(take(&mut bytes)?);
        let client_port = u16::from_be_bytes(take(&mut bytes)?);
        let client = match vip {
            IpAddr::V4(_) => take::<4>(&mut bytes)?.into(),
            IpAddr::V6(_) => take::<16>(&mut bytes)?.into(),
        };
        Some(ClientConnection { vip, port, client, client_port })
    })
}

pub(crate) fn take<const LENGTH: usize>(bytes: &mut &[u8]) -> Option<[u8; LENGTH]> {
    bytes.split_off(..LENGTH)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(vip: &str, client: &str) -> ClientConnection {
        ClientConnection::new(vip.parse().unwrap(), client.parse().unwrap())
    }

    #[test]
    fn a_tickle_is_a_bare_header() {
        let segment = connection("10.0.0.1:80", "10.0.0.2:256").segment(Tickle::Ack);
        assert_eq!(segment[..12], [0, 80, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(segment[12..], [0x50, 0x10, 4, 0, 0x96, 0x82, 0, 0]);
    }

    #[test]
    fn a_list_keeps_its_whole_entries() {
        for (vip, client) in [("10.0.0.1:80", "10.0.0.2:256"), ("[fd00::1]:80", "[fd00::2]:256")] {
            let all = [connection(vip, client); 2];
            let bytes = encode(&all);
            assert_eq!(Vec::from_iter(decode(all[0].vip, &bytes)), all);
            assert_eq!(Vec::from_iter(decode(all[0].vip, &bytes[..bytes.len() - 1])), all[..1]);
        }
    }

    #[test]
    fn fuzzed_lists_give_their_whole_entries_and_nothing_else() {
        for (vip, client, entry_bytes) in
            [("10.0.0.1:80", "10.0.0.2:256", 8), ("[fd00::1]:80", "[fd00::2]:256", 20)]
        {
            let known = connection(vip, client);
            let check = |bytes: &[u8]| {
                let list = Vec::from_iter(decode(known.vip, bytes));
                let rest = bytes.len() % entry_bytes;
                assert_eq!(encode(&list), bytes[..bytes.len() - rest]);
                for connection in list {
                    let addresses = Sum::default().octets(known.vip).octets(connection.client);
                    let sum = addresses.add(&[0, 6, 0, 20]).add(&connection.segment(Tickle::Ack));
                    assert_eq!(sum.finish(), 0);
                }
                rest == 0
            };
            leasehold_random::fuzz::run(&[encode(&[known]), encode(&[known; 5])], |_| {}, check);
        }
    }
}
