//! IPv4 and IPv6 headers, for the packets that are sent and read past the kernel's IP stack.

use std::net::IpAddr;

use super::Mac;
use super::ethernet::IPV6;
use crate::vrrp::checksum::Sum;

const IPV4: u16 = 0x0800;

/// The fields of an IP header that identify a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ip {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
}

impl Ip {
    /// Builds a packet. Both addresses must have the same family.
    #[must_use]
    pub fn packet(&self, ttl: u8, payload: &[u8]) -> Vec<u8> {
        let length = |header| u16::try_from(header + payload.len()).unwrap_or(u16::MAX);
        let mut bytes = if self.source.is_ipv4() {
            let [high, low] = length(20).to_be_bytes();
            vec![0x45, 0, high, low, 0, 0, 0x40, 0, ttl, self.protocol, 0, 0]
        } else {
            let [high, low] = length(0).to_be_bytes();
            vec![0x60, 0, 0, 0, high, low, self.protocol, ttl]
        };
        for address in [self.source, self.destination] {
            match address {
                IpAddr::V4(address) => bytes.extend(address.octets()),
                IpAddr::V6(address) => bytes.extend(address.octets()),
            }
        }
        if self.source.is_ipv4() {
            let sum = Sum::default().add(&bytes).finish();
            bytes[10..12].copy_from_slice(&sum.to_be_bytes());
        }
        bytes.extend(payload);
        bytes
    }

    /// Splits a packet into its header and as much of its payload as is there. A fragment other
    /// than the first yields `None`.
    #[must_use]
    pub fn parse(packet: &[u8]) -> Option<(Self, &[u8])> {
        fn at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
            bytes.get(offset..)?.first_chunk().copied()
        }
        let number = |offset| Some(usize::from(u16::from_be_bytes(at(packet, offset)?)));
        let first = *packet.first()?;
        let (header, start, end) = match first >> 4 {
            4 if number(6)? & 0x1fff == 0 => {
                let [source, destination] = [at::<4>(packet, 12)?, at(packet, 16)?].map(Into::into);
                let header = Self { source, destination, protocol: packet[9] };
                (header, usize::from(first & 0x0f) * 4, number(2)?)
            }
            6 => {
                let [source, destination] = [at::<16>(packet, 8)?, at(packet, 24)?].map(Into::into);
                (Self { source, destination, protocol: packet[6] }, 40, 40 + number(4)?)
            }
            _ => return None,
        };
        Some((header, packet.get(start..end.min(packet.len()))?))
    }

    /// The checksum of `payload` with the pseudo-header.
    pub(crate) fn checksum(&self, payload: &[u8]) -> u16 {
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        let addresses = Sum::default().octets(self.source).octets(self.destination);
        addresses.add(&[0, self.protocol]).add(&length.to_be_bytes()).add(payload).finish()
    }

    /// The EtherType of the packets to `address`.
    #[must_use]
    pub fn ether_type(address: IpAddr) -> u16 {
        if address.is_ipv4() { IPV4 } else { IPV6 }
    }

    /// The hardware address of a multicast group (RFC 1112, 6.4; RFC 2464, 7).
    #[must_use]
    pub fn group_mac(group: IpAddr) -> Option<Mac> {
        group.is_multicast().then(|| match group {
            IpAddr::V4(group) => {
                let [_, a, b, c] = group.octets();
                Mac([0x01, 0, 0x5e, a & 0x7f, b, c])
            }
            IpAddr::V6(group) => {
                let [.., a, b, c, d] = group.octets();
                Mac([0x33, 0x33, a, b, c, d])
            }
        })
    }
}
