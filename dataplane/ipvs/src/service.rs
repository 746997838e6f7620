//! Virtual services: their addresses, schedulers and persistence.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use crate::attribute::{self, Writer};
use crate::{Error, Stats};

/// `IPVS_SVC_ATTR_*`.
mod attr {
    pub(super) const AF: u16 = 1;
    pub(super) const PROTOCOL: u16 = 2;
    pub(super) const ADDR: u16 = 3;
    pub(super) const PORT: u16 = 4;
    pub(super) const FWMARK: u16 = 5;
    pub(super) const SCHED_NAME: u16 = 6;
    pub(super) const FLAGS: u16 = 7;
    pub(super) const TIMEOUT: u16 = 8;
    pub(super) const NETMASK: u16 = 9;
    pub(super) const STATS: u16 = 10;
    pub(super) const PE_NAME: u16 = 11;
    pub(super) const STATS64: u16 = 12;
}

/// `IP_VS_SVC_F_*`.
mod flag {
    pub(super) const PERSISTENT: u32 = 0x01;
    pub(super) const ONE_PACKET: u32 = 0x04;
    pub(super) const SCHED_1: u32 = 0x08;
    pub(super) const SCHED_2: u32 = 0x10;
    pub(super) const SCHED_3: u32 = 0x20;
}

const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    V4,
    V6,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

/// The key by which the kernel identifies a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServiceId {
    /// Port 0 matches every port, and the kernel then requires persistence.
    Address { protocol: Protocol, address: IpAddr, port: u16 },
    /// A service for the packets with this firewall mark.
    Fwmark { mark: u32, family: Family },
}

/// A service without its real servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub id: ServiceId,
    /// The kernel's name: rr, wrr, lc, wlc, lblc, lblcr, sh, mh, dh, fo, ovf, sed, nq, twos.
    pub scheduler: String,
    pub flags: Flags,
    pub persistence: Option<Persistence>,
}

/// Service flags. For the schedulers `sh` and `mh`, `sched_1` falls back to another real server if
/// the chosen server is unavailable, and `sched_2` includes the client's port in the hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// Schedule each UDP packet separately.
    pub one_packet: bool,
    pub sched_1: bool,
    pub sched_2: bool,
    pub sched_3: bool,
}

/// Persistence: a returning client is sent to the same real server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persistence {
    /// The persistence timeout in seconds.
    pub timeout: u32,
    /// Clients that share a prefix of this length count as one client. With 32 (IPv4) or 128
    /// (IPv6), each address is a separate client.
    pub prefix: u8,
    /// A persistence engine, such as `sip`.
    pub engine: Option<String>,
}

/// A service in the kernel, with its statistics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceStatus {
    pub service: Service,
    pub stats: Stats,
}

impl Family {
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    pub(crate) fn number(self) -> u16 {
        match self {
            Self::V4 => AF_INET,
            Self::V6 => AF_INET6,
        }
    }

    /// `None` for an address family that is unknown to this crate.
    pub(crate) fn from_number(number: u16) -> Option<Self> {
        match number {
            AF_INET => Some(Self::V4),
            AF_INET6 => Some(Self::V6),
            _ => None,
        }
    }

    fn longest_prefix(self) -> u8 {
        match self {
            Self::V4 => 32,
            Self::V6 => 128,
        }
    }
}

impl Protocol {
    /// The protocol's number in the IP header.
    pub(crate) fn number(self) -> u16 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }

    /// `None` for a protocol that is unknown to this crate.
    fn from_number(number: u16) -> Option<Self> {
        [Self::Tcp, Self::Udp, Self::Sctp].into_iter().find(|protocol| protocol.number() == number)
    }
}

impl ServiceId {
    #[must_use]
    pub fn family(&self) -> Family {
        match self {
            Self::Address { address, .. } => Family::of(*address),
            Self::Fwmark { family, .. } => *family,
        }
    }

    pub(crate) fn write(&self, to: &mut Writer) {
        to.u16(attr::AF, self.family().number());
        match self {
            Self::Address { protocol, address, port } => {
                to.u16(attr::PROTOCOL, protocol.number());
                to.bytes(attr::ADDR, &address_bytes(*address));
                to.be16(attr::PORT, *port);
            }
            Self::Fwmark { mark, .. } => to.u32(attr::FWMARK, *mark),
        }
    }
}

/// The kernel's address field has 16 bytes. An IPv4 address uses the first four.
pub(crate) fn address_bytes(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V6(address) => address.octets(),
        IpAddr::V4(address) => {
            let mut bytes = [0; 16];
            bytes[..4].copy_from_slice(&address.octets());
            bytes
        }
    }
}

pub(crate) fn address(family: Family, bytes: &[u8]) -> Result<IpAddr, Error> {
    let address = match family {
        Family::V4 => bytes.first_chunk::<4>().copied().map(IpAddr::from),
        Family::V6 => bytes.first_chunk::<16>().copied().map(IpAddr::from),
    };
    address.ok_or(Error::Malformed("an address is truncated"))
}

impl Service {
    /// A service without flags or persistence.
    #[must_use]
    pub fn new(id: ServiceId, scheduler: &str) -> Self {
        let scheduler = scheduler.to_owned();
        Self { id, scheduler, flags: Flags::default(), persistence: None }
    }

    pub(crate) fn write(&self, to: &mut Writer) {
        self.id.write(to);
        to.string(attr::SCHED_NAME, &self.scheduler);
        let bits = [
            (self.persistence.is_some(), flag::PERSISTENT),
            (self.flags.one_packet, flag::ONE_PACKET),
            (self.flags.sched_1, flag::SCHED_1),
            (self.flags.sched_2, flag::SCHED_2),
            (self.flags.sched_3, flag::SCHED_3),
        ];
        let flags = bits.iter().filter(|(set, _)| *set).fold(0, |sum, (_, bit)| sum | bit);
        // `struct ip_vs_flags`: the flags, and the mask of the flags to set.
        let mut both = [0; 8];
        both[..4].copy_from_slice(&u32::to_ne_bytes(flags));
        both[4..].copy_from_slice(&u32::MAX.to_ne_bytes());
        to.bytes(attr::FLAGS, &both);
        let family = self.id.family();
        let (timeout, prefix) = match &self.persistence {
            Some(persistence) => {
                (persistence.timeout, persistence.prefix.min(family.longest_prefix()))
            }
            None => (0, family.longest_prefix()),
        };
        to.u32(attr::TIMEOUT, timeout);
        match family {
            // IPv4 takes a netmask in network byte order, IPv6 a prefix length.
            Family::V4 => to.bytes(attr::NETMASK, &mask(prefix).to_be_bytes()),
            Family::V6 => to.u32(attr::NETMASK, prefix.into()),
        }
        // An empty name removes the persistence engine.
        let engine =
            self.persistence.as_ref().and_then(|persistence| persistence.engine.as_deref());
        to.string(attr::PE_NAME, engine.unwrap_or_default());
    }
}

fn mask(prefix: u8) -> u32 {
    u32::MAX.checked_shl(32 - u32::from(prefix.min(32))).unwrap_or(0)
}

impl ServiceStatus {
    /// Decodes the attributes inside `IPVS_CMD_ATTR_SERVICE`. Returns `None` if this crate does not
    /// know the family or protocol. Such a service must belong to another program.
    pub(crate) fn read(bytes: &[u8]) -> Result<Option<Self>, Error> {
        let mut family = None;
        let mut protocol = None;
        let mut addressed = None;
        let mut port = 0;
        let mut mark = 0;
        let mut flags = 0;
        let mut timeout = 0;
        let mut netmask = None;
        let mut scheduler = String::new();
        let mut engine = None;
        let mut stats = None;
        let mut stats64 = None;
        for attribute in attribute::read(bytes) {
            let attribute = attribute?;
            match attribute.kind {
                attr::AF => family = Some(attribute.u16()?),
                attr::PROTOCOL => protocol = Some(attribute.u16()?),
                attr::ADDR => addressed = Some(attribute.value),
                attr::PORT => port = attribute.be16()?,
                attr::FWMARK => mark = attribute.u32()?,
                attr::SCHED_NAME => scheduler = attribute.string(),
                attr::FLAGS => flags = attribute.u32()?,
                attr::TIMEOUT => timeout = attribute.u32()?,
                attr::NETMASK => netmask = Some(attribute.u32()?),
                attr::PE_NAME => engine = Some(attribute.string()).filter(|name| !name.is_empty()),
                attr::STATS => stats = Some(Stats::read(attribute.value)?),
                attr::STATS64 => stats64 = Some(Stats::read(attribute.value)?),
                _ => {}
            }
        }
        let family = family.ok_or(Error::Malformed("a service has no address family"))?;
        let Some(family) = Family::from_number(family) else { return Ok(None) };
        let id = match (mark, addressed, protocol) {
            (0, Some(bytes), Some(protocol)) => {
                let Some(protocol) = Protocol::from_number(protocol) else { return Ok(None) };
                ServiceId::Address { protocol, address: address(family, bytes)?, port }
            }
            (0, _, _) => return Err(Error::Malformed("a service has no address")),
            (mark, _, _) => ServiceId::Fwmark { mark, family },
        };
        let has = |bit| flags & bit != 0;
        let prefix = match (family, netmask) {
            (_, None) => family.longest_prefix(),
            (Family::V4, Some(mask)) => u8::try_from(mask.count_ones()).unwrap_or(32),
            (Family::V6, Some(prefix)) => u8::try_from(prefix).unwrap_or(128),
        };
        let persistence = has(flag::PERSISTENT).then_some(Persistence { timeout, prefix, engine });
        let flags = Flags {
            one_packet: has(flag::ONE_PACKET),
            sched_1: has(flag::SCHED_1),
            sched_2: has(flag::SCHED_2),
            sched_3: has(flag::SCHED_3),
        };
        let service = Service { id, scheduler, flags, persistence };
        Ok(Some(Self { service, stats: stats64.or(stats).unwrap_or_default() }))
    }
}

/// Formats the ID as `ipvsadm` arguments.
impl fmt::Display for ServiceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address { protocol, address, port } => {
                let flag = match protocol {
                    Protocol::Tcp => "-t",
                    Protocol::Udp => "-u",
                    Protocol::Sctp => "--sctp-service",
                };
                write!(f, "{flag} {}", SocketAddr::new(*address, *port))
            }
            Self::Fwmark { mark, family: Family::V4 } => write!(f, "-f {mark}"),
            Self::Fwmark { mark, family: Family::V6 } => write!(f, "-f {mark} -6"),
        }
    }
}

impl FromStr for ServiceId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let address = |protocol, at: &str| {
            let at: SocketAddr = at.parse().ok()?;
            Some(Self::Address { protocol, address: at.ip(), port: at.port() })
        };
        let fwmark = |family, mark: &str| Some(Self::Fwmark { mark: mark.parse().ok()?, family });
        let id = match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["-t", at] => address(Protocol::Tcp, at),
            ["-u", at] => address(Protocol::Udp, at),
            ["--sctp-service", at] => address(Protocol::Sctp, at),
            ["-f", mark] => fwmark(Family::V4, mark),
            ["-f", mark, "-6"] => fwmark(Family::V6, mark),
            _ => None,
        };
        id.ok_or_else(|| Error::NoService(text.to_owned()))
    }
}
