//! Encodes VRRP adverts: the whole datagram for IPv4, and the bytes after the IP header for IPv6.

use std::net::{IpAddr, Ipv4Addr};

use super::checksum::Sum;
use super::{Advert, Auth, PROTOCOL, PROTOCOL_AH, VrrpVersion, ah, number};

/// The type of service "internetwork control" (RFC 791).
const TOS: u8 = 0xc0;
/// The units of the interval field in milliseconds, for version 2 and version 3.
const SECOND_MS: u32 = 1000;
const CENTISECOND_MS: u32 = 10;
/// The interval field of version 3 has twelve bits.
const LONGEST_V3_CS: u32 = 0xfff;

/// The IP header fields and checksum variant of an advert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub source: IpAddr,
    pub destination: IpAddr,
    /// IPv4 only. For IPv6, the socket sets the hop limit.
    pub ttl: u8,
    /// The IPv4 identification. With 0 the kernel chooses a value, unless the advert uses AH.
    pub id: u16,
    /// Omit the pseudo-header from a version 3 checksum over IPv4, as RFC 9568 specifies. If false,
    /// the checksum includes the pseudo-header, like keepalived's checksum.
    pub checksum_as_v2: bool,
}

/// Why an advert cannot be encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    #[error("the VIPs, source and destination of an advert must be all IPv4 or all IPv6")]
    MixedFamilies,
    #[error("VRRP version 2 does not support IPv6; set version 3")]
    Ipv6InV2,
    #[error("VRRP version 3 does not support authentication; remove it or set version 2")]
    AuthInV3,
    #[error(
        "an advert holds at most 255 addresses, but there are {0}; move the rest to \
         virtual_ipaddress_excluded"
    )]
    TooMany(usize),
    #[error("a version 3 advert needs at least one address")]
    NoAddress,
    #[error(
        "the advert interval of {0} ms is invalid; use 1 to 255 whole seconds for version 2, or \
         0.01 to 40.95 seconds in steps of 0.01 for version 3"
    )]
    Interval(u32),
    #[error("virtual router ID 0 is invalid; use 1 to 255")]
    Vrid,
}

/// Encodes an advert.
///
/// # Errors
/// If the advert's VRRP version cannot represent its contents.
pub fn encode(advert: &Advert, envelope: &Envelope) -> Result<Vec<u8>, EncodeError> {
    let payload = payload(advert, envelope)?;
    match (envelope.source, envelope.destination) {
        (IpAddr::V4(source), IpAddr::V4(destination)) => {
            Ok(datagram(advert.auth, envelope, source, destination, &payload))
        }
        (IpAddr::V6(_), IpAddr::V6(_)) => Ok(payload),
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => {
            Err(EncodeError::MixedFamilies)
        }
    }
}

fn payload(advert: &Advert, envelope: &Envelope) -> Result<Vec<u8>, EncodeError> {
    let v4 = envelope.source.is_ipv4();
    let version = advert.version;
    let one_family = |address: &IpAddr| address.is_ipv4() == v4;
    if !advert.addresses.iter().chain([&envelope.destination]).all(one_family) {
        return Err(EncodeError::MixedFamilies);
    }
    match version {
        VrrpVersion::V2 if !v4 => return Err(EncodeError::Ipv6InV2),
        VrrpVersion::V3 if advert.auth.number() != 0 => return Err(EncodeError::AuthInV3),
        VrrpVersion::V3 if advert.addresses.is_empty() => return Err(EncodeError::NoAddress),
        VrrpVersion::V2 | VrrpVersion::V3 => {}
    }
    if advert.vrid == 0 {
        return Err(EncodeError::Vrid);
    }
    let count = advert.addresses.len();
    let count = u8::try_from(count).map_err(|_| EncodeError::TooMany(count))?;
    let mut bytes = vec![number(version) << 4 | 1, advert.vrid, advert.priority, count];
    bytes.extend(interval(advert)?);
    bytes.extend([0, 0]);
    for address in &advert.addresses {
        match address {
            IpAddr::V4(address) => bytes.extend(address.octets()),
            IpAddr::V6(address) => bytes.extend(address.octets()),
        }
    }
    if version == VrrpVersion::V2 {
        bytes.extend(match advert.auth {
            Auth::Pass(password) => password,
            // The eight bytes of authentication data are present even if unused (RFC 3768, 5.3.10).
            Auth::None | Auth::Ah { .. } | Auth::Signed(_) => [0; 8],
        });
    }
    let unsigned = bytes.len();
    if let Auth::Signed(signature) = advert.auth {
        bytes.extend(signature.trailer(envelope.source, &bytes));
    }
    let summed = if v4 { &bytes[..unsigned] } else { &bytes };
    let plain = version == VrrpVersion::V2 || (v4 && envelope.checksum_as_v2);
    let start = if plain {
        Sum::default()
    } else {
        Sum::pseudo_header(envelope.source, envelope.destination, summed.len())
    };
    let checksum = start.add(summed).finish();
    bytes[6..8].copy_from_slice(&checksum.to_be_bytes());
    Ok(bytes)
}

/// Encodes the two bytes before the checksum: the interval, and in version 2 the authentication
/// type.
fn interval(advert: &Advert) -> Result<[u8; 2], EncodeError> {
    let ms = advert.interval_ms;
    let invalid = EncodeError::Interval(ms);
    let units = |unit: u32| {
        if ms > 0 && ms.is_multiple_of(unit) { Ok(ms / unit) } else { Err(invalid) }
    };
    match advert.version {
        VrrpVersion::V2 => {
            let seconds = u8::try_from(units(SECOND_MS)?).map_err(|_| invalid)?;
            Ok([advert.auth.number(), seconds])
        }
        VrrpVersion::V3 => {
            let hundredths = units(CENTISECOND_MS)?;
            if hundredths > LONGEST_V3_CS {
                return Err(invalid);
            }
            Ok([(hundredths >> 8) as u8, hundredths as u8])
        }
    }
}

fn datagram(
    auth: Auth,
    envelope: &Envelope,
    source: Ipv4Addr,
    destination: Ipv4Addr,
    payload: &[u8],
) -> Vec<u8> {
    let protected = match auth {
        Auth::Ah { key, sequence } => Some((key, ah::header(source, sequence))),
        Auth::None | Auth::Pass(_) | Auth::Signed(_) => None,
    };
    let (protocol, extra, id) = match protected {
        // The kernel would replace an ID of 0, which would invalidate the HMAC.
        Some(_) => (PROTOCOL_AH, ah::HEADER, envelope.id.max(1)),
        None => (PROTOCOL, 0, envelope.id),
    };
    let total = (20 + extra + payload.len()) as u16;
    let mut ip = vec![0x45, TOS];
    ip.extend(total.to_be_bytes());
    ip.extend(id.to_be_bytes());
    // Allow fragmentation: an advert with 255 addresses exceeds the MTU of some links.
    ip.extend([0, 0, envelope.ttl, protocol, 0, 0]);
    ip.extend(source.octets());
    ip.extend(destination.octets());
    let checksum = Sum::default().add(&ip).finish();
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
    if let Some((key, mut header)) = protected {
        let value = ah::value(key, &ip, &header, payload);
        header[ah::HEADER - ah::VALUE..].copy_from_slice(&value);
        ip.extend(header);
    }
    ip.extend(payload);
    ip
}
