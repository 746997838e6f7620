//! Decodes VRRP adverts. Every length is checked before use, and trailing bytes are rejected.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::checksum::Sum;
use super::signature::{SCHEME, TRAILER};
use super::{Advert, Auth, PROTOCOL, PROTOCOL_AH, TTL, VrrpVersion, ah};

/// The length of the fixed VRRP header.
const FIXED: usize = 8;
/// The length of the authentication data. Every version 2 advert ends with this field, even if it
/// uses no authentication.
const AUTH_DATA: usize = 8;

/// A received packet, not validated yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    source: IpAddr,
    destination: IpAddr,
    ttl: u8,
    /// For IPv4, the whole datagram. For IPv6, the bytes after the IP header.
    bytes: Vec<u8>,
    /// The offset of the VRRP packet, or of the authentication header before it.
    start: usize,
    authenticated: bool,
    /// Whether the receiving instance has `auth_hmac`.
    may_be_signed: bool,
}

impl Received {
    /// Wraps a whole IPv4 datagram from a raw socket. The kernel has verified the header checksum.
    ///
    /// # Errors
    /// If the IP header is malformed or names another protocol.
    pub fn ipv4(bytes: Vec<u8>) -> Result<Self, Malformed> {
        let Some(ip) = bytes.first_chunk::<20>() else {
            return Err(Malformed::TooShort { need: 20, have: bytes.len() });
        };
        let start = usize::from(ip[0] & 0xf) * 4;
        if ip[0] >> 4 != 4 || start < 20 {
            return Err(Malformed::BadIpHeader);
        }
        let total = usize::from(u16::from_be_bytes([ip[2], ip[3]]));
        if total > bytes.len() || start > total {
            return Err(Malformed::TooShort { need: total.max(start), have: bytes.len() });
        }
        if total < bytes.len() {
            return Err(Malformed::TrailingBytes(bytes.len() - total));
        }
        let authenticated = match ip[9] {
            PROTOCOL => false,
            PROTOCOL_AH => match bytes.get(start) {
                Some(&PROTOCOL) | None => true,
                Some(&other) => return Err(Malformed::BadProtocol(other)),
            },
            other => return Err(Malformed::BadProtocol(other)),
        };
        Ok(Self {
            source: Ipv4Addr::new(ip[12], ip[13], ip[14], ip[15]).into(),
            destination: Ipv4Addr::new(ip[16], ip[17], ip[18], ip[19]).into(),
            ttl: ip[8],
            start,
            authenticated,
            may_be_signed: false,
            bytes,
        })
    }

    /// An IPv6 payload, with the addresses and hop limit from its header.
    #[must_use]
    pub fn ipv6(source: Ipv6Addr, destination: Ipv6Addr, hop_limit: u8, bytes: Vec<u8>) -> Self {
        Self {
            source: source.into(),
            destination: destination.into(),
            ttl: hop_limit,
            bytes,
            start: 0,
            authenticated: false,
            may_be_signed: false,
        }
    }

    #[must_use]
    pub const fn source(&self) -> IpAddr {
        self.source
    }

    #[must_use]
    pub const fn destination(&self) -> IpAddr {
        self.destination
    }

    #[must_use]
    pub const fn ttl(&self) -> u8 {
        self.ttl
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// This packet, for an instance whose [`Authenticator`](super::Authenticator) has accepted it.
    #[must_use]
    pub fn with_signature_accepted(&self) -> Self {
        Self { may_be_signed: true, ..self.clone() }
    }

    /// The VRRP packet and the trailer of `auth_hmac`, if there is such a trailer.
    pub(super) fn split_trailer(&self) -> Option<(&[u8], &[u8; TRAILER])> {
        let (advert, trailer) = self.bytes.get(self.start..)?.split_last_chunk::<TRAILER>()?;
        let [first, _, _, count] = *advert.first_chunk()?;
        let version = if first >> 4 == 2 { VrrpVersion::V2 } else { VrrpVersion::V3 };
        let is_whole = check_length(advert, version, self.source.is_ipv4(), count).is_ok();
        (is_whole && trailer[0] == SCHEME && !self.authenticated).then_some((advert, trailer))
    }

    /// The packet's VRID, not validated yet. It selects the instance that handles the packet.
    #[must_use]
    pub fn vrid(&self) -> Option<u8> {
        let header = if self.authenticated { ah::HEADER } else { 0 };
        self.bytes.get(self.start + header + 1).copied()
    }
}

/// Why a packet is not a valid advert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("the packet is too short: {have} of {need} bytes")]
    TooShort { need: usize, have: usize },
    #[error("the packet is longer than its header specifies (extra bytes: {0})")]
    TrailingBytes(usize),
    #[error("the advert is signed, but the instance has no auth_hmac")]
    HmacTrailer,
    #[error("the IPv4 header is malformed")]
    BadIpHeader,
    #[error("protocol {0} is neither VRRP (112) nor an authentication header (51)")]
    BadProtocol(u8),
    #[error("the TTL is {0}, but must be 255")]
    BadTtl(u8),
    #[error("VRRP version {0} is not supported for this address family")]
    BadVersion(u8),
    #[error("packet type {0} is not an advertisement")]
    BadType(u8),
    #[error("the checksum is wrong; set v3_checksum_as_v2 if the sender follows RFC 9568")]
    BadChecksum,
    #[error("the virtual router ID is 0, which is invalid")]
    BadVrid,
    #[error("the version 3 advert has no addresses")]
    BadCount,
    #[error("the advert interval is 0, which is invalid")]
    BadInterval,
    #[error("authentication type {0} is unknown; expected 0, 1 or 2")]
    BadAuthType(u8),
    #[error("the authentication header {0}")]
    BadAh(AhFault),
}

/// What is wrong with an authentication header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AhFault {
    #[error("does not have keepalived's format")]
    Form,
    #[error(
        "does not match the authentication type: only type AH has this header, and type AH \
         requires it"
    )]
    Presence,
    #[error("is not allowed in VRRP version 3")]
    Version,
    #[error("cannot be verified without a key")]
    NoKey,
    #[error("failed verification: the password differs, or the packet was modified")]
    Value,
    #[error("has an SPI that differs from the sender's address")]
    Index,
}

/// The settings needed to decode a packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DecodeOptions {
    /// The key for verifying an authentication header.
    pub key: Option<[u8; 8]>,
    /// Also accept a version 3 checksum over IPv4 that omits the pseudo-header. Checksums with the
    /// pseudo-header stay valid, so routers can switch to this setting one at a time.
    pub checksum_as_v2: bool,
}

/// A well-formed packet whose authentication is not verified yet.
#[derive(Clone, Copy, Debug)]
pub struct Parsed<'a> {
    received: &'a Received,
    /// The authentication header. Empty if the packet has none.
    header: &'a [u8],
    payload: &'a [u8],
    pub version: VrrpVersion,
    pub vrid: u8,
    pub(super) auth: PacketAuth,
}

/// The authentication that a packet carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PacketAuth {
    None,
    Pass([u8; 8]),
    Ah { sequence: u32 },
}

/// Decodes a packet as an advert.
///
/// # Errors
/// The first rule of RFC 9568, 7.1 (or RFC 3768, 7.1) that the packet breaks.
pub fn decode(received: &Received, reading: DecodeOptions) -> Result<Advert, Malformed> {
    let opened = parse(received, reading.checksum_as_v2)?;
    opened.verify(reading.key)?;
    Ok(opened.advert(reading.key.unwrap_or_default()))
}

/// Runs all checks of a packet that do not depend on the receiving instance.
///
/// # Errors
/// The first rule that the packet breaks.
pub fn parse(received: &Received, checksum_as_v2: bool) -> Result<Parsed<'_>, Malformed> {
    let rest = received.bytes.get(received.start..).unwrap_or_default();
    let (header, payload) = if received.authenticated {
        let short = Malformed::TooShort { need: ah::HEADER + FIXED, have: rest.len() };
        rest.split_at_checked(ah::HEADER).ok_or(short)?
    } else if let Some((advert, _)) = received.split_trailer() {
        if !received.may_be_signed {
            return Err(Malformed::HmacTrailer);
        }
        (&[][..], advert)
    } else {
        (&[][..], rest)
    };
    let Some(&[first, vrid, _, count, auth_type, low, ..]) = payload.first_chunk::<FIXED>() else {
        return Err(Malformed::TooShort { need: FIXED, have: payload.len() });
    };
    // A unicast advert may have been routed, so check the TTL only for multicast.
    if received.destination.is_multicast() && received.ttl != TTL {
        return Err(Malformed::BadTtl(received.ttl));
    }
    let v4 = received.destination.is_ipv4();
    let version = match first >> 4 {
        2 if v4 => VrrpVersion::V2,
        3 => VrrpVersion::V3,
        other => return Err(Malformed::BadVersion(other)),
    };
    if first & 0xf != 1 {
        return Err(Malformed::BadType(first & 0xf));
    }
    check_length(payload, version, v4, count)?;
    check_sum(received, if v4 { payload } else { rest }, version, checksum_as_v2)?;
    if vrid == 0 {
        return Err(Malformed::BadVrid);
    }
    let interval_is_zero = match version {
        VrrpVersion::V2 => low == 0,
        VrrpVersion::V3 => auth_type & 0xf == 0 && low == 0,
    };
    if interval_is_zero {
        return Err(Malformed::BadInterval);
    }
    let auth = packet_auth(version, auth_type, header, payload)?;
    Ok(Parsed { received, header, payload, version, vrid, auth })
}

fn check_length(
    payload: &[u8],
    version: VrrpVersion,
    v4: bool,
    count: u8,
) -> Result<(), Malformed> {
    let (each, after) = match (v4, version) {
        (true, VrrpVersion::V2) => (4, AUTH_DATA),
        (true, VrrpVersion::V3) => (4, 0),
        (false, VrrpVersion::V2 | VrrpVersion::V3) => (16, 0),
    };
    let need = FIXED + usize::from(count) * each + after;
    let have = payload.len();
    match have.checked_sub(need) {
        None => Err(Malformed::TooShort { need, have }),
        // RFC 9568, 5.2.5: an advert without addresses must be ignored. Version 2 is accepted,
        // because keepalived sends such an advert if all its addresses are excluded.
        Some(0) if count == 0 && version == VrrpVersion::V3 => Err(Malformed::BadCount),
        Some(0) => Ok(()),
        Some(more) => Err(Malformed::TrailingBytes(more)),
    }
}

fn check_sum(
    received: &Received,
    payload: &[u8],
    version: VrrpVersion,
    checksum_as_v2: bool,
) -> Result<(), Malformed> {
    let plain = Sum::default().add(payload).finish() == 0;
    let (source, destination) = (received.source, received.destination);
    let full = || Sum::pseudo_header(source, destination, payload.len()).add(payload).finish() == 0;
    let right = match version {
        VrrpVersion::V2 => plain,
        VrrpVersion::V3 => full() || (checksum_as_v2 && source.is_ipv4() && plain),
    };
    if right { Ok(()) } else { Err(Malformed::BadChecksum) }
}

fn packet_auth(
    version: VrrpVersion,
    auth_type: u8,
    header: &[u8],
    payload: &[u8],
) -> Result<PacketAuth, Malformed> {
    if version == VrrpVersion::V3 {
        let none = header.is_empty();
        return if none { Ok(PacketAuth::None) } else { Err(Malformed::BadAh(AhFault::Version)) };
    }
    match (auth_type, header.first_chunk::<12>()) {
        (0, None) => Ok(PacketAuth::None),
        (1, None) => Ok(PacketAuth::Pass(payload.last_chunk().copied().unwrap_or_default())),
        (2, Some([_, ah::LENGTH_FIELD, 0, 0, _, _, _, _, sequence @ ..])) => {
            Ok(PacketAuth::Ah { sequence: u32::from_be_bytes(*sequence) })
        }
        (2, Some(_)) => Err(Malformed::BadAh(AhFault::Form)),
        (0 | 1, Some(_)) | (2, None) => Err(Malformed::BadAh(AhFault::Presence)),
        (other, _) => Err(Malformed::BadAuthType(other)),
    }
}

impl Parsed<'_> {
    /// Verifies the authentication header, if the packet has one.
    ///
    /// # Errors
    /// If `key` is missing, or the header does not match the key or the sender.
    pub fn verify(&self, key: Option<[u8; 8]>) -> Result<(), Malformed> {
        let (PacketAuth::Ah { .. }, Some((index, value))) =
            (self.auth, index_and_value(self.header))
        else {
            return Ok(());
        };
        let key = key.ok_or(Malformed::BadAh(AhFault::NoKey))?;
        let ip = self.received.bytes.get(..self.received.start).unwrap_or_default();
        if !ah::same(&ah::value(key, ip, self.header, self.payload), value) {
            return Err(Malformed::BadAh(AhFault::Value));
        }
        if IpAddr::from(index) != self.received.source {
            return Err(Malformed::BadAh(AhFault::Index));
        }
        Ok(())
    }

    /// The advert in this packet. With AH, `key` is copied into the advert, so [`Self::verify`]
    /// must have checked the key first.
    pub(super) fn advert(&self, key: [u8; 8]) -> Advert {
        let [_, vrid, priority, _, high, low, _, _] =
            self.payload.first_chunk::<FIXED>().copied().unwrap_or_default();
        let (interval_ms, after) = match self.version {
            VrrpVersion::V2 => (u32::from(low) * 1000, AUTH_DATA),
            VrrpVersion::V3 => (u32::from(u16::from_be_bytes([high & 0xf, low])) * 10, 0),
        };
        let end = self.payload.len().saturating_sub(after);
        let addresses = self.payload.get(FIXED..end).unwrap_or_default();
        let addresses = if self.received.destination.is_ipv4() {
            addresses.as_chunks::<4>().0.iter().map(|octets| IpAddr::from(*octets)).collect()
        } else {
            addresses.as_chunks::<16>().0.iter().map(|octets| IpAddr::from(*octets)).collect()
        };
        let auth = match self.auth {
            PacketAuth::None => Auth::None,
            PacketAuth::Pass(password) => Auth::Pass(password),
            PacketAuth::Ah { sequence } => Auth::Ah { key, sequence },
        };
        Advert { version: self.version, vrid, priority, interval_ms, addresses, auth }
    }
}

/// The SPI and the integrity check value of an authentication header.
fn index_and_value(header: &[u8]) -> Option<(Ipv4Addr, &[u8])> {
    let index: [u8; 4] = *header.get(4..)?.first_chunk()?;
    Some((index.into(), header.get(ah::HEADER - ah::VALUE..)?))
}
