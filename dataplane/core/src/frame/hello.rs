//! Frames that directors exchange on their VIPs' networks, to verify layer 2 connectivity.
//!
//! A hello is an ARP probe, since clients need ARP first. Its target is 0.0.0.0, so no host replies
//! or updates its cache. The padding up to Ethernet's 60 bytes identifies the sender:
//!
//! ```text
//! | Ethernet, ARP request from 0.0.0.0 for 0.0.0.0 | "LSHD" | cluster | director | count |
//!  0                                                42       46        50         56      60
//! ```

use std::net::Ipv4Addr;

use leasehold_model::NodeId;

use super::arp::Arp;
use super::ethernet::Mac;

/// The offset of the hello's own fields in an untagged frame.
pub const MARK_AT: u32 = 42;
/// The magic number at offset [`MARK_AT`].
pub const MARK: u32 = u32::from_be_bytes(*b"LSHD");

/// A frame by which a director announces itself to the other directors of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// Distinguishes clusters that share a network: see [`mark_of`].
    pub cluster: u32,
    pub director: NodeId,
    /// Identifies the current start of the sender's daemon.
    pub start: u32,
}

/// Hashes a cluster's ID to 32 bits (FNV-1a).
#[must_use]
pub fn mark_of(cluster: &str) -> u32 {
    leasehold_model::fnv1a(cluster)
}

impl Hello {
    /// What a hello has of an incarnation.
    #[must_use]
    pub fn start_of(incarnation: u64) -> u32 {
        u32::try_from(incarnation & u64::from(u32::MAX)).unwrap_or_default()
    }

    #[must_use]
    pub fn frame(&self, from: Mac) -> Vec<u8> {
        let nobody = Ipv4Addr::UNSPECIFIED;
        let mut bytes = Arp::request(nobody, from, nobody).frame();
        bytes.extend(MARK.to_be_bytes());
        bytes.extend(self.cluster.to_be_bytes());
        // A node ID is a log index, which fits in 48 bits.
        bytes.extend(&self.director.0.to_be_bytes()[2..]);
        bytes.extend(self.start.to_be_bytes());
        bytes
    }

    /// `None` if the frame is not a hello.
    #[must_use]
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let at = usize::try_from(MARK_AT).ok()?;
        let rest = frame.get(at..)?.strip_prefix(&MARK.to_be_bytes())?;
        let (cluster, rest) = rest.split_first_chunk()?;
        let (director, rest) = rest.split_first_chunk::<6>()?;
        let (start, _) = rest.split_first_chunk()?;
        let mut node = [0; 8];
        node[2..].copy_from_slice(director);
        Some(Self {
            cluster: u32::from_be_bytes(*cluster),
            director: NodeId(u64::from_be_bytes(node)),
            start: u32::from_be_bytes(*start),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::ArpOperation;

    const HELLO: Hello = Hello { cluster: 0x0102_0304, director: NodeId(70_003), start: 80_000 };

    #[test]
    fn a_hello_round_trips_and_fills_the_smallest_frame() {
        let frame = HELLO.frame(Mac([2, 0, 0, 0, 0, 1]));
        assert_eq!(frame.len(), 60);
        assert_eq!(Hello::parse(&frame), Some(HELLO));
        for length in 0..frame.len() {
            assert_eq!(Hello::parse(&frame[..length]), None, "cut at {length}");
        }
    }

    /// RFC 5227, 2.1.1: a probe has no sender address, so it updates no ARP cache.
    #[test]
    fn other_hosts_see_a_hello_as_an_arp_probe_for_no_address() {
        let arp = Arp::parse(&HELLO.frame(Mac([2, 0, 0, 0, 0, 1]))).unwrap();
        assert_eq!(arp.operation, ArpOperation::Request);
        assert_eq!((arp.sender, arp.target), (Ipv4Addr::UNSPECIFIED, Ipv4Addr::UNSPECIFIED));
        assert_eq!(
            Hello::parse(&Arp::gratuitous([10, 0, 0, 1].into(), arp.sender_mac).frame()),
            None
        );
    }
}
