//! Announcements over InfiniBand (RFC 4391). Hardware addresses have 20 bytes, and a frame begins
//! with the destination address.
//!
//! ```text
//! | destination: 20 bytes | protocol | 0 0 | ARP or IPv6 |
//! ```

use std::net::{IpAddr, Ipv6Addr};

use super::ethernet;
use super::nd::{ADVERTISEMENT, ALL_NODES, OVERRIDE, ROUTER, TARGET_LINK_LAYER, packet};

const ADDRESS: usize = 20;

/// An IP-over-InfiniBand interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Infiniband {
    pub address: [u8; ADDRESS],
    /// The broadcast address of the interface's partition.
    pub broadcast: [u8; ADDRESS],
}

/// Hardware type 32, protocol type IPv4, the two address lengths, and the operation "request".
const ARP_HEAD: [u8; 8] = [0x00, 0x20, 0x08, 0x00, ADDRESS as u8, 4, 0, 1];

impl Infiniband {
    /// The frame that announces `address` to all neighbours, like [`announcement`] on Ethernet.
    ///
    /// [`announcement`]: super::announcement
    #[must_use]
    pub fn announcement(&self, address: IpAddr, router: bool) -> Vec<u8> {
        match address {
            IpAddr::V4(address) => {
                let mut arp = ARP_HEAD.to_vec();
                arp.extend(self.address);
                arp.extend(address.octets());
                arp.extend([0; ADDRESS]);
                arp.extend(address.octets());
                frame(self.broadcast, ethernet::ARP, &arp)
            }
            IpAddr::V6(address) => {
                let flags = OVERRIDE | if router { ROUTER } else { 0 };
                let mut body = vec![flags, 0, 0, 0];
                body.extend(address.octets());
                // RFC 4391, 9.3: the option's length is 3 units of 8 bytes, and 2 bytes of padding
                // follow.
                body.extend([TARGET_LINK_LAYER, 3, 0, 0]);
                body.extend(self.address);
                let packet = packet(address, ALL_NODES, ADVERTISEMENT, &body);
                frame(self.group(ALL_NODES), ethernet::IPV6, &packet)
            }
        }
    }

    /// The hardware address of an IPv6 multicast group (RFC 4391, 4). The scope and the partition
    /// key are copied from the broadcast address.
    fn group(&self, group: Ipv6Addr) -> [u8; ADDRESS] {
        let mut address =
            [0, 0xff, 0xff, 0xff, 0xff, 0x10, 0x60, 0x1b, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        address[5] |= self.broadcast[5] & 0x0f;
        address[8..10].copy_from_slice(&self.broadcast[8..10]);
        address[10..].copy_from_slice(&group.octets()[6..]);
        address
    }
}

fn frame(to: [u8; ADDRESS], protocol: u16, payload: &[u8]) -> Vec<u8> {
    let mut bytes = to.to_vec();
    bytes.extend(protocol.to_be_bytes());
    bytes.extend([0, 0]);
    bytes.extend(payload);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `ff12:401b:ffff::ffff:ffff` is the broadcast group of the default partition.
    fn port() -> Infiniband {
        let mut broadcast = [0xff; ADDRESS];
        broadcast[..16].copy_from_slice(&[
            0, 0xff, 0xff, 0xff, 0xff, 0x12, 0x40, 0x1b, 0xff, 0xff, 0, 0, 0, 0, 0, 0,
        ]);
        Infiniband { address: std::array::from_fn(|at| at as u8), broadcast }
    }

    #[test]
    fn a_gratuitous_arp_goes_to_the_broadcast_group() {
        let port = port();
        let frame = port.announcement([192, 0, 2, 1].into(), false);
        assert_eq!(frame[..20], port.broadcast);
        assert_eq!(frame[20..32], [0x08, 0x06, 0, 0, 0, 32, 0x08, 0, 20, 4, 0, 1]);
        assert_eq!(frame[32..52], port.address);
        assert_eq!(frame[52..56], [192, 0, 2, 1]);
        assert_eq!(frame[56..], [&[0; 20][..], &[192, 0, 2, 1]].concat());
    }

    #[test]
    fn an_advertisement_goes_to_all_nodes_of_the_partition() {
        let port = port();
        let frame = port.announcement("fd00::1".parse().unwrap(), true);
        let group = [0, 0xff, 0xff, 0xff, 0xff, 0x12, 0x60, 0x1b, 0xff, 0xff];
        assert_eq!(frame[..10], group);
        assert_eq!(frame[10..24], [0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0x86, 0xdd, 0, 0]);
        let message = &frame[24 + 40..];
        assert_eq!((message[0], message[4], message.len()), (136, 0xa0, 48));
        assert_eq!(message[24..28], [2, 3, 0, 0]);
        assert_eq!(message[28..], port.address);
    }
}
