//! Validates a packet for an instance: it is accepted as an advert, or dropped with one reason.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::decode::PacketAuth;
use super::{Advert, AhFault, Auth, Malformed, Received, VrrpVersion, ah, parse};

/// What an instance requires of an advert for its virtual router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    pub version: VrrpVersion,
    pub vrid: u8,
    /// With AH, this holds the highest sequence number received. An advert needs a higher number.
    pub auth: Auth,
    pub interval_ms: u32,
    pub addresses: BTreeSet<IpAddr>,
    pub audience: Audience,
    /// Also accept a version 3 checksum over IPv4 that omits the pseudo-header.
    pub checksum_as_v2: bool,
}

/// Where the instance's adverts go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Audience {
    Group(IpAddr),
    /// Unicast peers. Adverts from other sources are dropped.
    Peers(BTreeSet<IpAddr>),
}

/// The result of validating a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Validation {
    Advert {
        advert: Advert,
        source: IpAddr,
        /// A mismatch that is counted but does not invalidate the advert.
        note: Option<Reason>,
    },
    Dropped(Reason),
}

/// Why a packet was dropped. The names are metric label values, and must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The packet is shorter than its length fields specify.
    Truncated,
    /// The packet is longer than its length fields specify.
    TrailingBytes,
    /// The signature of `auth_hmac` is missing, unexpected, wrong, or replayed.
    AuthHmac,
    /// The IP header is malformed.
    IpHeader,
    Ttl,
    Version,
    /// The VRRP packet type is not "advertisement".
    Type,
    Checksum,
    /// An advert of version 3 without addresses.
    AddressCount,
    /// No instance here has this VRID.
    VridUnknown,
    /// The destination is wrong: multicast instead of unicast, unicast instead of multicast, or
    /// another multicast group.
    Destination,
    /// The authentication type differs from the configured type.
    AuthType,
    /// The password or key is wrong, or the packet was modified.
    Auth,
    /// The authentication header does not have keepalived's format.
    AhHeader,
    /// The AH sequence number is not above the highest number received.
    AhSequence,
    /// The sender is not a configured unicast peer.
    UnicastSource,
    /// The interval of a version 2 advert differs from the configured interval.
    Interval,
    /// The addresses differ from the configured addresses. The advert is still accepted, so that
    /// two versions of a configuration do not cause two masters.
    AddressList,
}

impl Reason {
    /// Every reason, in the order of the checks.
    pub const ALL: [Self; 18] = [
        Self::Truncated,
        Self::TrailingBytes,
        Self::AuthHmac,
        Self::IpHeader,
        Self::Ttl,
        Self::Version,
        Self::Type,
        Self::Checksum,
        Self::AddressCount,
        Self::VridUnknown,
        Self::Destination,
        Self::AuthType,
        Self::Auth,
        Self::AhHeader,
        Self::AhSequence,
        Self::UnicastSource,
        Self::Interval,
        Self::AddressList,
    ];

    /// The reason's metric label value.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Truncated => "truncated",
            Self::TrailingBytes => "trailing_bytes",
            Self::AuthHmac => "auth_hmac",
            Self::IpHeader => "ip_header",
            Self::Ttl => "ttl",
            Self::Version => "version",
            Self::Type => "type",
            Self::Checksum => "checksum",
            Self::AddressCount => "address_count",
            Self::VridUnknown => "vrid_unknown",
            Self::Destination => "destination",
            Self::AuthType => "auth_type",
            Self::Auth => "auth",
            Self::AhHeader => "ah_header",
            Self::AhSequence => "ah_sequence",
            Self::UnicastSource => "unicast_source",
            Self::Interval => "interval",
            Self::AddressList => "address_list",
        }
    }
}

impl From<Malformed> for Reason {
    fn from(malformed: Malformed) -> Self {
        match malformed {
            Malformed::TooShort { .. } => Self::Truncated,
            Malformed::TrailingBytes(_) => Self::TrailingBytes,
            Malformed::HmacTrailer => Self::AuthHmac,
            Malformed::BadIpHeader | Malformed::BadProtocol(_) => Self::IpHeader,
            Malformed::BadTtl(_) => Self::Ttl,
            Malformed::BadVersion(_) => Self::Version,
            Malformed::BadType(_) => Self::Type,
            Malformed::BadChecksum => Self::Checksum,
            Malformed::BadVrid => Self::VridUnknown,
            Malformed::BadCount => Self::AddressCount,
            Malformed::BadInterval => Self::Interval,
            Malformed::BadAuthType(_) | Malformed::BadAh(AhFault::Presence | AhFault::NoKey) => {
                Self::AuthType
            }
            Malformed::BadAh(AhFault::Form | AhFault::Version) => Self::AhHeader,
            Malformed::BadAh(AhFault::Value | AhFault::Index) => Self::Auth,
        }
    }
}

/// Validates a packet for the instance that `expected` describes.
#[must_use]
pub fn validate(expected: &Expected, received: &Received) -> Validation {
    match accept(expected, received) {
        Ok((advert, note)) => Validation::Advert { advert, source: received.source(), note },
        Err(reason) => Validation::Dropped(reason),
    }
}

fn accept(expected: &Expected, received: &Received) -> Result<(Advert, Option<Reason>), Reason> {
    let opened = parse(received, expected.checksum_as_v2)?;
    if opened.vrid != expected.vrid {
        return Err(Reason::VridUnknown);
    }
    if opened.version != expected.version {
        return Err(Reason::Version);
    }
    check_addressing(expected, received)?;
    let key = match (expected.auth, opened.auth) {
        (Auth::None, PacketAuth::None) => [0; 8],
        (Auth::Pass(ours), PacketAuth::Pass(theirs)) if ah::same(&ours, &theirs) => [0; 8],
        (Auth::Pass(_), PacketAuth::Pass(_)) => return Err(Reason::Auth),
        (Auth::Ah { key, sequence }, PacketAuth::Ah { sequence: theirs }) => {
            opened.verify(Some(key))?;
            if theirs <= sequence {
                return Err(Reason::AhSequence);
            }
            key
        }
        (Auth::None | Auth::Pass(_) | Auth::Ah { .. } | Auth::Signed(_), _) => {
            return Err(Reason::AuthType);
        }
    };
    let advert = opened.advert(key);
    // Version 3 adopts the sender's interval (RFC 9568, 6.4.2), but version 2 requires equal
    // intervals.
    if advert.version == VrrpVersion::V2 && advert.interval_ms != expected.interval_ms {
        return Err(Reason::Interval);
    }
    let same = advert.addresses.iter().copied().collect::<BTreeSet<_>>() == expected.addresses;
    Ok((advert, (!same).then_some(Reason::AddressList)))
}

fn check_addressing(expected: &Expected, received: &Received) -> Result<(), Reason> {
    match &expected.audience {
        Audience::Group(group) if received.destination() == *group => Ok(()),
        Audience::Group(_) => Err(Reason::Destination),
        Audience::Peers(_) if received.destination().is_multicast() => Err(Reason::Destination),
        Audience::Peers(peers) if peers.contains(&received.source()) => Ok(()),
        Audience::Peers(_) => Err(Reason::UnicastSource),
    }
}
