//! The networks that contain both a VIP and one of this machine's own addresses. Each network needs
//! its subnet route, or its clients get no replies.
//!
//! The kernel creates that route only with the first address of a network. DHCP clients and network
//! restarts may remove the route, and binding a VIP as a second address does not restore it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_model::{Family, Network, RouteKind, Scope};

use super::route::MAIN;
use super::route_lookup::neighbour_address;
use super::{Binding, Bound, KernelRoute, RouteLookup, scope_number};

/// Higher than any other route's metric, so that another program's route takes precedence.
const METRIC: u32 = 0xffff_ff00;

/// A network that a VIP shares with one of this machine's own addresses, on one interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNetwork {
    pub network: Network,
    pub interface: String,
    /// This machine's own address in the network.
    pub own: IpAddr,
    pub vip: IpAddr,
    /// An address in the network that is not this machine's, used to look up the route.
    pub neighbour: IpAddr,
}

impl LocalNetwork {
    /// Whether the network's subnet route is missing. `lookup` is the route to `neighbour`. A
    /// default route does not count, because it leads away from the link. Unless the subnet route
    /// `is_restored`, a route of ours is a virtual route, which does its job.
    #[must_use]
    pub fn is_route_missing(&self, lookup: Option<RouteLookup>, is_restored: bool) -> bool {
        lookup.is_none_or(|lookup| {
            (lookup.ours && is_restored) || lookup.prefix < self.network.prefix
        })
    }

    /// The subnet route as the kernel would create it, except for the metric.
    #[must_use]
    pub fn route(&self) -> KernelRoute {
        let family = Family::of(self.own);
        KernelRoute {
            family,
            to: Some(self.network),
            kind: RouteKind::Unicast,
            via: None,
            dev: Some(self.interface.clone()),
            src: Some(self.own),
            table: MAIN,
            metric: METRIC,
            scope: match family {
                Family::Inet => scope_number(Scope::Link),
                Family::Inet6 => 0,
            },
            mtu: None,
            onlink: false,
        }
    }
}

/// The networks in which one interface has both a VIP and a non-VIP address from `actual`.
#[must_use]
pub fn local_networks(vips: &[Binding], actual: &[Bound]) -> Vec<LocalNetwork> {
    let ours: BTreeSet<IpAddr> = vips.iter().map(|vip| vip.address).collect();
    let taken: BTreeSet<IpAddr> = actual.iter().map(|bound| bound.address).collect();
    let mut homes: BTreeMap<(&str, Network), LocalNetwork> = BTreeMap::new();
    for own in actual.iter().filter(|bound| !ours.contains(&bound.address)) {
        let network = Network::of(own.address, own.prefix);
        let interface = &own.interface;
        let is_here = |vip: &&Binding| vip.interface == *interface && network.contains(vip.address);
        if let Some(vip) = vips.iter().find(is_here)
            && !is_link_local(vip.address)
            && let Some(neighbour) = neighbour_address(vip.address, network, &taken)
        {
            homes.entry((interface, network)).or_insert_with(|| LocalNetwork {
                network,
                interface: interface.clone(),
                own: own.address,
                vip: vip.address,
                neighbour,
            });
        }
    }
    homes.into_values().collect()
}

#[must_use]
pub fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::GroupId;

    use super::*;

    fn vip(address: &str, prefix: u8) -> Binding {
        Binding {
            address: address.parse().unwrap(),
            prefix,
            interface: "eth0".to_owned(),
            label: None,
            broadcast: None,
            scope: Scope::Global,
            group: GroupId(1),
        }
    }

    fn bound(address: &str, prefix: u8, interface: &str) -> Bound {
        Bound {
            address: address.parse().unwrap(),
            prefix,
            interface: interface.to_owned(),
            label: None,
            broadcast: None,
            scope: 0,
            secondary: false,
            own: true,
        }
    }

    #[test]
    fn a_vip_shares_its_network_with_an_address_of_this_machine() {
        let vips = [vip("192.0.2.100", 24), vip("192.0.2.102", 32), vip("fd00::100", 64)];
        let actual = [
            bound("192.0.2.100", 24, "eth0"),
            bound("192.0.2.1", 24, "eth0"),
            bound("fd00::1", 64, "eth0"),
        ];
        let found = local_networks(&vips, &actual);
        let addresses: Vec<_> =
            found.iter().map(|network| (network.own, network.neighbour.to_string())).collect();
        let own = actual.map(|bound| bound.address);
        assert_eq!(
            addresses,
            [(own[1], "192.0.2.101".to_owned()), (own[2], "fd00::101".to_owned())]
        );
        let route = found[0].route();
        assert_eq!((route.src, route.scope), (Some(own[1]), 253));
    }

    #[test]
    fn a_vip_outside_the_machines_networks_needs_no_restored_route() {
        let none = |vip: Binding, own: Bound| assert_eq!(local_networks(&[vip], &[own]), []);
        none(vip("192.0.2.100", 24), bound("198.51.100.1", 24, "eth0"));
        none(vip("192.0.2.100", 24), bound("192.0.2.1", 24, "eth1"));
        none(vip("192.0.2.200", 24), bound("192.0.2.1", 25, "eth0"));
        none(vip("fe80::100", 64), bound("fe80::1", 64, "eth0"));
    }

    #[test]
    fn the_route_is_missing_if_only_ours_or_the_default_route_exists() {
        let actual = [bound("192.0.2.1", 24, "eth0")];
        let network = local_networks(&[vip("192.0.2.100", 24)], &actual).remove(0);
        let lost = |prefix, ours| {
            network.is_route_missing(Some(RouteLookup { prefix, interface: Some(2), ours }), true)
        };
        assert!(network.is_route_missing(None, false) && lost(0, false) && lost(24, true));
        assert!(!lost(24, false));
        let virtual_route = RouteLookup { prefix: 24, interface: Some(2), ours: true };
        assert!(!network.is_route_missing(Some(virtual_route), false));
    }
}
