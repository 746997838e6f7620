//! Destinations: the real servers of a service.

use std::net::SocketAddr;

use crate::attribute::{self, Writer};
use crate::service::{Family, address, address_bytes};
use crate::{Error, Stats};

/// `IPVS_DEST_ATTR_*`.
mod attr {
    pub(super) const ADDR: u16 = 1;
    pub(super) const PORT: u16 = 2;
    pub(super) const FWD_METHOD: u16 = 3;
    pub(super) const WEIGHT: u16 = 4;
    pub(super) const U_THRESH: u16 = 5;
    pub(super) const L_THRESH: u16 = 6;
    pub(super) const ACTIVE_CONNS: u16 = 7;
    pub(super) const INACT_CONNS: u16 = 8;
    pub(super) const PERSIST_CONNS: u16 = 9;
    pub(super) const STATS: u16 = 10;
    pub(super) const ADDR_FAMILY: u16 = 11;
    pub(super) const STATS64: u16 = 12;
    pub(super) const TUN_TYPE: u16 = 13;
    pub(super) const TUN_PORT: u16 = 14;
    pub(super) const TUN_FLAGS: u16 = 15;
}

/// `IP_VS_CONN_F_FWD_MASK` and the methods in it.
const METHODS: u32 = 7;
const MASQUERADE: u32 = 0;
const LOCAL: u32 = 1;
const TUNNEL: u32 = 2;
const DIRECT: u32 = 3;
const BYPASS: u32 = 4;

/// How packets reach a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forward {
    /// Addresses are rewritten in both directions (NAT).
    Masquerade,
    /// The frame is sent on to the real server's hardware address (DR).
    Direct,
    /// The packet is encapsulated in another packet (TUN).
    Tunnel(Encapsulation, Checksum),
    /// Local delivery. The kernel reports it; it cannot be requested.
    Local,
    /// The packet bypasses the real servers, and is routed to its original destination.
    Bypass,
    /// A forwarding method or tunnel type unknown to this crate, as the kernel's numbers.
    Other { method: u32, tunnel: u8 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encapsulation {
    Ipip,
    /// Generic UDP encapsulation, to this port.
    Gue(u16),
    Gre,
}

/// The checksum of the tunnel's outer packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checksum {
    None,
    Full,
    /// Remote checksum offload. GUE only.
    Remote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Destination {
    pub address: SocketAddr,
    pub forward: Forward,
    /// With weight 0, the destination gets no new connections.
    pub weight: u32,
    /// Above this many connections, the destination gets no new connections. 0 means no limit.
    pub upper: u32,
    /// Below this many connections, the destination gets new connections again.
    pub lower: u32,
}

/// A destination in the kernel, with its connection counts and statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DestinationStatus {
    pub destination: Destination,
    pub active: u32,
    pub inactive: u32,
    pub persistent: u32,
    pub stats: Stats,
}

impl Forward {
    pub(crate) fn method(self) -> u32 {
        match self {
            Self::Masquerade => MASQUERADE,
            Self::Local => LOCAL,
            Self::Tunnel(..) => TUNNEL,
            Self::Direct => DIRECT,
            Self::Bypass => BYPASS,
            Self::Other { method, .. } => method,
        }
    }
}

impl Destination {
    /// A destination with weight 1 and no connection limits.
    #[must_use]
    pub fn new(address: SocketAddr, forward: Forward) -> Self {
        Self { address, forward, weight: 1, upper: 0, lower: 0 }
    }

    pub(crate) fn write_id(address: SocketAddr, to: &mut Writer) {
        to.bytes(attr::ADDR, &address_bytes(address.ip()));
        to.be16(attr::PORT, address.port());
        to.u16(attr::ADDR_FAMILY, Family::of(address.ip()).number());
    }

    pub(crate) fn write(&self, to: &mut Writer) {
        Self::write_id(self.address, to);
        to.u32(attr::FWD_METHOD, self.forward.method());
        to.u32(attr::WEIGHT, self.weight);
        to.u32(attr::U_THRESH, self.upper);
        to.u32(attr::L_THRESH, self.lower);
        if let Forward::Tunnel(encapsulation, checksum) = self.forward {
            let (kind, port) = match encapsulation {
                Encapsulation::Ipip => (0, 0),
                Encapsulation::Gue(port) => (1, port),
                Encapsulation::Gre => (2, 0),
            };
            let flags = match checksum {
                Checksum::None => 0,
                Checksum::Full => 1,
                Checksum::Remote => 2,
            };
            to.u8(attr::TUN_TYPE, kind);
            to.be16(attr::TUN_PORT, port);
            to.u16(attr::TUN_FLAGS, flags);
        }
    }
}

impl DestinationStatus {
    /// Decodes the attributes inside `IPVS_CMD_ATTR_DEST`, for a service of `family`. `None` if the
    /// destination's own family is unknown to this crate.
    pub(crate) fn read(bytes: &[u8], family: Family) -> Result<Option<Self>, Error> {
        let mut family = family.number();
        let mut ip = None;
        let mut port = 0;
        let mut method = MASQUERADE;
        let mut tunnel = (0, 0, 0);
        let mut weight = 0;
        let mut upper = 0;
        let mut lower = 0;
        let mut active = 0;
        let mut inactive = 0;
        let mut persistent = 0;
        let mut stats = None;
        let mut stats64 = None;
        for attribute in attribute::read(bytes) {
            let attribute = attribute?;
            match attribute.kind {
                attr::ADDR => ip = Some(attribute.value),
                attr::PORT => port = attribute.be16()?,
                attr::FWD_METHOD => method = attribute.u32()? & METHODS,
                attr::WEIGHT => weight = attribute.u32()?,
                attr::U_THRESH => upper = attribute.u32()?,
                attr::L_THRESH => lower = attribute.u32()?,
                attr::ACTIVE_CONNS => active = attribute.u32()?,
                attr::INACT_CONNS => inactive = attribute.u32()?,
                attr::PERSIST_CONNS => persistent = attribute.u32()?,
                attr::STATS => stats = Some(Stats::read(attribute.value)?),
                attr::ADDR_FAMILY => family = attribute.u16()?,
                attr::STATS64 => stats64 = Some(Stats::read(attribute.value)?),
                attr::TUN_TYPE => tunnel.0 = attribute.u8()?,
                attr::TUN_PORT => tunnel.1 = attribute.be16()?,
                attr::TUN_FLAGS => tunnel.2 = attribute.u16()?,
                _ => {}
            }
        }
        let Some(family) = Family::from_number(family) else { return Ok(None) };
        let ip = address(family, ip.ok_or(Error::Malformed("a destination has no address"))?)?;
        let forward = match method {
            MASQUERADE => Forward::Masquerade,
            LOCAL => Forward::Local,
            TUNNEL => read_tunnel(tunnel),
            DIRECT => Forward::Direct,
            BYPASS => Forward::Bypass,
            _ => Forward::Other { method, tunnel: 0 },
        };
        let address = SocketAddr::new(ip, port);
        let destination = Destination { address, forward, weight, upper, lower };
        let stats = stats64.or(stats).unwrap_or_default();
        Ok(Some(Self { destination, active, inactive, persistent, stats }))
    }
}

fn read_tunnel((kind, port, flags): (u8, u16, u16)) -> Forward {
    let encapsulation = match kind {
        0 => Encapsulation::Ipip,
        1 => Encapsulation::Gue(port),
        2 => Encapsulation::Gre,
        _ => return Forward::Other { method: TUNNEL, tunnel: kind },
    };
    let checksum = match flags & 3 {
        0 => Checksum::None,
        1 => Checksum::Full,
        _ => Checksum::Remote,
    };
    Forward::Tunnel(encapsulation, checksum)
}
