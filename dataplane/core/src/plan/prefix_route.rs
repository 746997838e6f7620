//! The routes to the networks of IPv6 VIPs.
//!
//! The kernel shares one route between all addresses of a network. A VIP would give its short
//! lifetime to the host's route from router advertisements, and remove that route when it leaves.
//! So VIPs are bound with `noprefixroute`. Only a network in which the interface has no address of
//! the host gets a separate route, which lives as long as its VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_model::Network;

use super::{AddressOp, Binding, Bound};

/// An interface and a network.
type Place = (String, Network);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrefixRouteOp {
    /// Add the route, or renew its lifetime.
    Add,
    Remove,
}

/// Decides which routes accompany a change of addresses. If a VIP vanishes unnoticed, its route
/// expires.
#[derive(Clone, Debug, Default)]
pub struct PrefixRoutes {
    of_host: BTreeSet<Place>,
    /// The VIPs that use each route.
    users: BTreeMap<Place, BTreeSet<IpAddr>>,
}

/// The network of a VIP, unless the kernel can be left to manage the route to it.
#[must_use]
pub fn prefix_network(address: IpAddr, prefix: u8) -> Option<Network> {
    let is_shared =
        matches!(address, IpAddr::V6(v6) if prefix < 128 && !v6.is_unicast_link_local());
    is_shared.then(|| Network::of(address, prefix))
}

impl PrefixRoutes {
    /// Learns the host's networks from a list of all addresses.
    pub fn handle_addresses(&mut self, actual: &[Bound]) {
        let place = |bound: &Bound| {
            Some((bound.interface.clone(), prefix_network(bound.address, bound.prefix)?))
        };
        self.of_host = actual.iter().filter(|bound| bound.own).filter_map(place).collect();
    }

    /// Records `op`, and returns what to do with the route to its network.
    pub fn handle_op(&mut self, op: &AddressOp) -> Option<(Network, PrefixRouteOp)> {
        let (AddressOp::Bind(Binding { address, prefix, interface, .. })
        | AddressOp::Unbind(Bound { address, prefix, interface, .. })) = op;
        let network = prefix_network(*address, *prefix)?;
        let place = (interface.clone(), network);
        match op {
            AddressOp::Bind(_) if self.of_host.contains(&place) => None,
            AddressOp::Bind(_) => {
                self.users.entry(place).or_default().insert(*address);
                Some((network, PrefixRouteOp::Add))
            }
            AddressOp::Unbind(_) => {
                let mut users = self.users.remove(&place).unwrap_or_default();
                users.remove(address);
                if users.is_empty() {
                    return Some((network, PrefixRouteOp::Remove));
                }
                self.users.insert(place, users);
                None
            }
        }
    }
}
