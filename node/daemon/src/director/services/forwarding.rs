//! Checks that this machine forwards packets. The replies of NAT real servers reach their clients
//! through the director, so they need forwarding.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use leasehold_dataplane::firewall::{Dropping, Firewall};
use leasehold_dataplane::service::Key;
use leasehold_dataplane::sysctl;
use leasehold_model::{
    Config, ConnectivityFault, Family, Forward, GroupId, RealServer, VirtualServer,
};
use leasehold_node_core::placement::networks;
use leasehold_node_core::timers::SETTINGS_POLL_INTERVAL;
use leasehold_raft::state::State;

#[derive(Debug, Default)]
pub(crate) struct Forwarding {
    polled_at: Option<Instant>,
    firewall: Firewall,
    /// By address family: why this machine does not forward packets.
    obstacles: BTreeMap<Family, String>,
    groups: BTreeMap<GroupId, String>,
}

impl Forwarding {
    /// The groups that can't be served without forwarding, and why.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.groups.iter().map(|(group, why)| (*group, why.as_str()))
    }

    /// Checks forwarding again if that is due, and logs newly affected groups.
    pub(crate) fn poll(&mut self, state: &State) {
        if !state.config.virtual_servers.iter().any(translates) {
            return self.groups.clear();
        }
        if self.polled_at.is_none_or(|at| at.elapsed() >= SETTINGS_POLL_INTERVAL) {
            self.obstacles = obstacles(&mut self.firewall);
            self.polled_at = Some(Instant::now());
        }
        let groups =
            if self.obstacles.is_empty() { BTreeMap::new() } else { self.affected_groups(state) };
        for (_, why) in groups.iter().filter(|(group, _)| !self.groups.contains_key(group)) {
            tracing::warn!("{why}");
        }
        self.groups = groups;
    }

    fn affected_groups(&self, state: &State) -> BTreeMap<GroupId, String> {
        let mut groups = BTreeMap::new();
        let homes = state.config.vip_index();
        for server in state.config.virtual_servers.iter().filter(|server| translates(server)) {
            for (entrance, name) in homes.of_server(server) {
                let key = Key::new(entrance, server);
                let obstacle = self.obstacles.get(&key.family());
                let group = name.and_then(|name| state.groups.get(name));
                if let (Some(obstacle), Some(group)) = (obstacle, group) {
                    groups.entry(*group).or_insert_with(|| {
                        format!("{key}: NAT needs packet forwarding, but {obstacle}")
                    });
                }
            }
        }
        groups
    }
}

/// Returns a fault for each NAT network whose forward chain has the policy `drop`. Docker and ufw
/// set this policy. The chain's rules may still accept the traffic, so the fault counts against a
/// director only if some other director is free of this fault.
pub(crate) fn filtered(
    firewall: &mut Firewall,
    config: &Config,
    director: &str,
) -> Vec<ConnectivityFault> {
    let nat = || config.virtual_servers.iter().filter(|server| translates(server));
    let chains = if nat().next().is_some() { dropping_chains(firewall) } else { Vec::new() };
    if chains.is_empty() {
        return Vec::new();
    }
    let homes = config.vip_index();
    let names: BTreeSet<&str> =
        nat().flat_map(|server| homes.of_server(server)).filter_map(|(_, name)| name).collect();
    let instances = config.instances_at(director).filter(|(name, _)| names.contains(name.as_str()));
    let places: BTreeSet<_> = instances
        .flat_map(|(_, instance)| networks(instance, director))
        .map(|(interface, network, _)| (interface, network))
        .collect();
    let lacks = places.into_iter().filter_map(|(interface, network)| {
        let chain = chains.iter().find(|chain| chain.concerns(Family::of(network.address)))?;
        let why = format!(
            "the firewall may drop the replies of NAT real servers: {chain} has the policy drop"
        );
        Some(ConnectivityFault {
            firewall: true,
            ..ConnectivityFault::new(interface, network, false, why)
        })
    });
    lacks.collect()
}

fn translates(server: &VirtualServer) -> bool {
    let nat = |real: &RealServer| real.lb_kind.unwrap_or(server.lb_kind) == Forward::Nat;
    server.real_servers.iter().any(nat)
}

fn dropping_chains(firewall: &mut Firewall) -> Vec<Dropping> {
    firewall.forward_drops().unwrap_or_else(|error| {
        tracing::debug!(%error, "could not read the firewall's forward chains");
        Vec::new()
    })
}

fn obstacles(firewall: &mut Firewall) -> BTreeMap<Family, String> {
    let chains = dropping_chains(firewall);
    let obstacle = |family| {
        if let Some(setting) = sysctl::no_forwarding(family) {
            return Some((family, format!("{setting} is 0")));
        }
        // Rules are not evaluated. So a drop is certain only if a chain has the policy `drop` and
        // no rules.
        let chain = chains.iter().find(|chain| chain.all && chain.concerns(family))?;
        Some((family, format!("the firewall drops all forwarded packets ({chain})")))
    };
    [Family::Inet, Family::Inet6].into_iter().filter_map(obstacle).collect()
}
