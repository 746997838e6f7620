//! Encodes, decodes and validates VRRP adverts (RFC 3768, RFC 9568, and keepalived's variant of RFC
//! 2338 authentication).
//!
//! [`parse`] first runs the checks that do not depend on the receiving instance. [`validate`] then
//! compares the packet with what an instance expects. Every dropped packet has one [`Reason`].

mod ah;
pub(crate) mod checksum;
mod decode;
mod encode;
mod router;
mod signature;
#[cfg(test)]
mod tests;
mod timer;
mod validate;

pub use ah::Sequence;
pub use decode::{AhFault, DecodeOptions, Malformed, Parsed, Received, decode, parse};
pub use encode::{EncodeError, Envelope, encode};
pub use router::{Command, Counters, Foreign, LeaseState, Router, Settings};
pub use signature::{Authenticator, Signature};
pub use timer::{master_down, skew};
pub use validate::{Audience, Expected, Reason, Validation, validate};

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use leasehold_model::VrrpVersion;

/// The protocol number of VRRP.
pub const PROTOCOL: u8 = 112;
/// The protocol number of the authentication header.
pub const PROTOCOL_AH: u8 = 51;
/// The TTL of an advert, which proves that no router forwarded it (RFC 9568, 5.1.1.3).
pub const TTL: u8 = 255;
/// The default multicast groups for adverts.
pub const GROUP4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 18);
pub const GROUP6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x12);
/// The length of the longest VRRP packet, which has 255 IPv6 addresses.
pub const LONGEST: usize = 8 + 255 * 16 + signature::TRAILER;

/// One advertisement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advert {
    pub version: VrrpVersion,
    pub vrid: u8,
    /// 0 means that the sender stops being master. 255 means that the sender owns the addresses.
    pub priority: u8,
    /// Version 2: whole seconds up to 255 s; version 3: hundredths up to 40.95 s.
    pub interval_ms: u32,
    /// The addresses, all of the same family.
    pub addresses: Vec<IpAddr>,
    pub auth: Auth,
}

/// The authentication of an advert. Version 3 has neither `Pass` nor `Ah`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Auth {
    None,
    /// `auth_type PASS`: in plain text, padded with zeros.
    Pass([u8; 8]),
    /// `auth_type AH`: HMAC-MD5 with this key, padded with zeros.
    Ah {
        key: [u8; 8],
        /// The advert's sequence number. In [`Expected`], the highest number received so far.
        sequence: u32,
    },
    /// `auth_hmac`, for sending. An [`Authenticator`] judges received adverts before they are parsed.
    Signed(Signature),
}

impl Auth {
    /// A configured password in the form that goes on the wire: its first eight bytes.
    #[must_use]
    pub fn padded(password: &str) -> [u8; 8] {
        let mut padded = [0; 8];
        for (to, from) in padded.iter_mut().zip(password.bytes()) {
            *to = from;
        }
        padded
    }

    /// The authentication type's number in the VRRP header (RFC 2338, 5.3.6).
    const fn number(self) -> u8 {
        match self {
            Self::None | Self::Signed(_) => 0,
            Self::Pass(_) => 1,
            Self::Ah { .. } => 2,
        }
    }
}

/// Passwords stay out of logs.
impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Signed(_) => f.write_str("Signed"),
            Self::Pass(_) => f.write_str("Pass"),
            Self::Ah { sequence, .. } => write!(f, "Ah({sequence})"),
        }
    }
}

/// The version number in the first four bits of the VRRP header.
const fn number(version: VrrpVersion) -> u8 {
    match version {
        VrrpVersion::V2 => 2,
        VrrpVersion::V3 => 3,
    }
}
