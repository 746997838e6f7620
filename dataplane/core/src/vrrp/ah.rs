//! The IPsec authentication header (AH) as keepalived uses it: HMAC-MD5-96 over the datagram (RFC
//! 2402, RFC 2403), the sender's address as the SPI, and increasing sequence numbers.

use std::net::Ipv4Addr;

use hmac::{Hmac, KeyInit, Mac};
use md5::Md5;

use super::PROTOCOL;

/// The lengths in bytes of the header, and of the integrity check value at its end.
pub(super) const HEADER: usize = 24;
pub(super) const VALUE: usize = 12;
/// The header's length field: its length in 32-bit words, minus 2.
pub(super) const LENGTH_FIELD: u8 = 4;

/// The header with an empty integrity check value.
pub(super) fn header(source: Ipv4Addr, sequence: u32) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    header[0] = PROTOCOL;
    header[1] = LENGTH_FIELD;
    header[4..8].copy_from_slice(&source.octets());
    header[8..12].copy_from_slice(&sequence.to_be_bytes());
    header
}

/// The integrity check value over an IPv4 header, an authentication header and the payload.
///
/// Routers may change the type of service, the fragment field and the header checksum, so these
/// count as zero. The TTL counts as zero only for unicast: a multicast packet stays on the link,
/// and keepalived includes its TTL.
pub(super) fn value(key: [u8; 8], ip: &[u8], header: &[u8], payload: &[u8]) -> [u8; VALUE] {
    let routed = ip.get(16).is_some_and(|first| first >> 4 != 0xe);
    let mut fixed = ip.to_vec();
    for at in [1, 6, 7, 10, 11].into_iter().chain(routed.then_some(8)) {
        if let Some(byte) = fixed.get_mut(at) {
            *byte = 0;
        }
    }
    let mut mac = Hmac::<Md5>::new_from_slice(&key).expect("HMAC takes keys of any length");
    mac.update(&fixed);
    mac.update(header.get(..HEADER - VALUE).unwrap_or_default());
    mac.update(&[0; VALUE]);
    mac.update(payload);
    let whole = mac.finalize().into_bytes();
    std::array::from_fn(|at| whole[at])
}

/// Compares two values in constant time.
pub(super) fn same(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len() && left.iter().zip(right).fold(0, |all, (a, b)| all | (a ^ b)) == 0
}

/// The AH sequence numbers of an instance. A receiver accepts no number twice, from any sender.
///
/// A sequence number is never below the Unix time in seconds, which rises as fast as one advert a
/// second does. So after a takeover or a restart, a director continues above the last number sent,
/// without having to know that number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sequence {
    highest: u32,
}

impl Sequence {
    /// Records an authenticated sequence number from another sender.
    pub fn observe(&mut self, sequence: u32) {
        self.highest = self.highest.max(sequence);
    }

    /// The sequence number for the next advert. `None` once all numbers are used up.
    pub fn next(&mut self, unix_seconds: u64) -> Option<u32> {
        let after = self.highest.checked_add(1)?;
        let clock = u32::try_from(unix_seconds).unwrap_or(after);
        self.highest = after.max(clock);
        Some(self.highest)
    }

    /// The highest number sent or received.
    #[must_use]
    pub const fn highest(&self) -> u32 {
        self.highest
    }
}
