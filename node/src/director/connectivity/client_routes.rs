//! Checks that this director has the addresses and routes needed to reply to its VIPs' clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures::FutureExt;
use leasehold_dataplane::address::Addresses;
use leasehold_dataplane::links::Link;
use leasehold_dataplane::plan::{
    Bound, ClientRoutes, RoutingProblem, neighbour_address, remote_address,
};
use leasehold_dataplane::route_lookup::look_up;
use leasehold_dataplane::{DataplaneError, Event, Watch, sysctl};
use leasehold_model::{Config, ConnectivityFault, Network};
use leasehold_node_core::placement;

/// The networks of the VIPs, keyed by local interface and network.
pub(super) type Needs = BTreeMap<(String, Network), Need>;

#[derive(Default)]
pub(super) struct Need {
    vips: BTreeSet<IpAddr>,
    /// One of the VIPs is a /32 or /128, so binding it adds no route to the network.
    has_host_prefix: bool,
}

pub(super) fn needs(config: &Config, director: &str) -> Needs {
    let mut needs = Needs::new();
    let all = config
        .instances_at(director)
        .flat_map(|(_, instance)| placement::networks(instance, director));
    for (interface, network, vip) in all {
        let need = needs.entry((interface.to_owned(), network)).or_default();
        need.vips.insert(vip.address);
        need.has_host_prefix |= vip.prefix != network.prefix;
    }
    needs
}

/// This machine's addresses. A holder may have thousands, so they are read only after a change.
pub(super) struct KnownAddresses {
    watch: Watch,
    last_read: Option<AddressSummary>,
}

struct AddressSummary {
    /// The addresses that are no VIPs.
    own: Vec<Bound>,
    bound: BTreeSet<IpAddr>,
    /// `bound`, and all VIPs.
    taken: BTreeSet<IpAddr>,
}

impl KnownAddresses {
    pub(super) fn open() -> Result<Self, DataplaneError> {
        Ok(Self { watch: Watch::open()?, last_read: None })
    }

    pub(super) fn handle_new_needs(&mut self) {
        self.last_read = None;
    }

    async fn read(
        &mut self,
        needs: &Needs,
        addresses: &Addresses,
    ) -> Result<&AddressSummary, DataplaneError> {
        while let Some(event) = tokio::task::coop::unconstrained(self.watch.next()).now_or_never() {
            let is_bound = |address| {
                self.last_read.as_ref().is_some_and(|known| known.bound.contains(&address))
            };
            let is_renewal = matches!(event, Event::AddressAdded { address, is_own: false } if is_bound(address));
            if !is_renewal {
                self.last_read = None;
            }
        }
        let summary = match self.last_read.take() {
            Some(known) => known,
            None => {
                let mut own = addresses.read().await?;
                let vips: BTreeSet<IpAddr> =
                    needs.values().flat_map(|need| &need.vips).copied().collect();
                let bound = own.iter().map(|entry| entry.address).collect();
                own.retain(|entry| !vips.contains(&entry.address));
                AddressSummary { own, taken: &vips | &bound, bound }
            }
        };
        Ok(self.last_read.insert(summary))
    }
}

/// Checks the routes for every needed network. `before` is the previous result.
pub(super) async fn check(
    needs: &Needs,
    addresses: &Addresses,
    known: &mut KnownAddresses,
    links: &BTreeMap<String, Link>,
    before: &[ConnectivityFault],
) -> Result<Vec<ConnectivityFault>, DataplaneError> {
    let AddressSummary { own, bound, taken } = known.read(needs, addresses).await?;
    let handle = addresses.handle();
    let far =
        [look_up(handle, remote_address(true)).await, look_up(handle, remote_address(false)).await];
    let mut faults = Vec::new();
    for ((interface, network), need) in needs {
        let Some(vip) = need.vips.first().copied() else { continue };
        // Skip an interface that has no neighbours. Clients then arrive on another interface, and
        // the routing daemon monitors that interface.
        if links.get(interface).is_some_and(|link| !link.has_neighbours) {
            continue;
        }
        let link = links.get(interface).filter(|link| link.up);
        let is_same_network =
            |fault: &&ConnectivityFault| fault.interface == *interface && fault.network == *network;
        let known = before.iter().find(is_same_network);
        // Keep a known fault while a VIP is bound. The VIP's prefix or a notify script may add
        // routes that exist only during the lease, and these would hide the fault.
        let here = !need.vips.is_disjoint(bound);
        let kept = known.filter(|_| here || link.is_none());
        faults.extend(kept.cloned());
        let Some(link) = link else { continue };
        let Some(near) = neighbour_address(vip, *network, taken) else { continue };
        // A failed route lookup may be caused by a deliberate blackhole route, which is not a
        // fault.
        let (Ok(near), Ok(far)) = (look_up(handle, near).await, &far[usize::from(vip.is_ipv6())])
        else {
            continue;
        };
        let is_in_subnet = |entry: &Bound| {
            entry.interface == *interface && Network::of(entry.address, entry.prefix).contains(vip)
        };
        let routes = ClientRoutes {
            index: link.index,
            has_own_address: own.iter().any(is_in_subnet),
            is_host_address: need.has_host_prefix,
            is_held: here,
            near,
            far: *far,
            strict: vip.is_ipv4() && sysctl::has_strict_rp_filter(interface),
        };
        // If a known fault was kept, add a new fault only if it is more severe.
        let is_new = |found: &RoutingProblem| {
            kept.is_none_or(|kept| !kept.cut_off && *found == RoutingProblem::NoRoute)
        };
        faults.extend(routes.problem().filter(is_new).map(|found| {
            ConnectivityFault::new(
                interface,
                *network,
                found == RoutingProblem::NoRoute,
                found.describe(vip, interface),
            )
        }));
    }
    Ok(faults)
}

/// Returns a fault for each network whose link is down. Routes can't be checked on such a link.
pub(super) fn link_down_faults(
    needs: &Needs,
    links: &BTreeMap<String, Link>,
) -> impl Iterator<Item = ConnectivityFault> {
    let is_up = |name: &String| links.get(name).is_some_and(|link| link.up);
    needs.keys().filter(move |(interface, _)| !is_up(interface)).map(|(interface, network)| {
        ConnectivityFault::new(interface, *network, false, format!("{interface} is down"))
    })
}
