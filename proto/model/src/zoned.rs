//! Addresses with a zone, which distinguishes equal link-local addresses on different links.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::config::is_default;

/// An IP address. An IPv6 link-local address also identifies its link.
///
/// Routers often have the same link-local address, such as `fe80::1`, on every VLAN. RFC 4007
/// distinguishes such addresses by a zone. Here the zone is a hash of the interface's name. The
/// zone is 0 if the address is not link-local.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Zoned {
    pub address: IpAddr,
    #[serde(default, skip_serializing_if = "is_default")]
    pub zone: u32,
}

impl Zoned {
    #[must_use]
    pub fn new(address: IpAddr, interface: &str) -> Self {
        let zone = if is_link_local(address) { zone_of(interface) } else { 0 };
        Self { address, zone }
    }
}

impl fmt::Display for Zoned {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(to)
    }
}

/// Whether the address is in `fe80::/64`, the only part of `fe80::/10` that RFC 4291 uses.
fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.segments()[..4] == [0xfe80, 0, 0, 0])
}

/// The number of an interface's zone: FNV-1a of its name, and never 0.
#[must_use]
pub fn zone_of(interface: &str) -> u32 {
    crate::fnv1a(interface).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_link_local_addresses_have_a_zone() {
        let at = |address: &str, interface| Zoned::new(address.parse().unwrap(), interface);
        assert_ne!(at("fe80::1", "eth0"), at("fe80::1", "eth0.7"));
        assert_eq!(at("fe80::1", "eth0"), at("fe80::1", "eth0"));
        for shared in ["192.0.2.1", "169.254.0.1", "fd00::1", "::1"] {
            assert_eq!(at(shared, "eth0"), at(shared, "eth0.7"));
            assert_eq!(at(shared, "eth0").zone, 0);
        }
    }
}
