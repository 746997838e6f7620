//! Checks that this machine forwards packets. The replies of NAT real servers reach their clients
//! through the director, so they need forwarding.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use leasehold_dataplane::IpvsSysctl;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::host::firewall::{
    Dropping, Firewall, FirewalldEffect, SET_CONNTRACK, has_nat,
};
use leasehold_dataplane::host::sysctl;
use leasehold_dataplane::service::{Key, Service};
use leasehold_model::{
    BootNanos, Config, Family, GroupId, Problem, Protocol, ServiceMatch, VirtualServer,
};
use leasehold_node_core::placement::timers::SETTINGS_POLL_INTERVAL;
use leasehold_raft::state::State;

use super::firewalld::Firewalld;

#[derive(Debug, Default)]
pub(crate) struct Forwarding {
    polled_at: Option<Instant>,
    firewall: Firewall,
    chains: Vec<Dropping>,
    /// When the ruleset was last found changed. `None` without NAT services.
    pub(super) changed_at: Option<BootNanos>,
    pub(super) firewalld: Firewalld,
    needs_conntrack: bool,
    /// By address family: why this machine does not forward packets.
    obstacles: BTreeMap<Family, String>,
    groups: BTreeMap<GroupId, String>,
}

impl Forwarding {
    /// The groups that can't be served without forwarding, and why.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.groups.iter().map(|(group, why)| (*group, why.as_str()))
    }

    /// The chains that drop forwarded packets by policy.
    pub(super) fn dropping(&self) -> BTreeSet<String> {
        self.chains.iter().map(Dropping::to_string).collect()
    }

    /// Checks forwarding again if that is due, and logs newly affected groups.
    pub(crate) fn poll(&mut self, state: &State) {
        if !state.config.virtual_servers.is_empty() {
            self.firewalld.poll();
        }
        if !state.config.virtual_servers.iter().any(has_nat) {
            (self.needs_conntrack, self.changed_at) = (false, None);
            return self.groups.clear();
        }
        if self.polled_at.is_none_or(|at| at.elapsed() >= SETTINGS_POLL_INTERVAL) {
            let before = self.firewall.generation();
            self.chains = dropping_chains(&mut self.firewall);
            self.changed_at.take_if(|_| self.firewall.generation() != before);
            self.changed_at.get_or_insert_with(boot_now);
            self.obstacles = obstacles(&self.chains);
            self.polled_at = Some(Instant::now());
        }
        let groups =
            if self.obstacles.is_empty() { BTreeMap::new() } else { self.affected_groups(state) };
        for (_, why) in groups.iter().filter(|(group, _)| !self.groups.contains_key(group)) {
            tracing::warn!("{why}");
        }
        self.groups = groups;
    }

    /// Whether IPVS should keep conntrack entries, so that firewalld passes the replies. That could
    /// break other programs' services, if it `has_others`. But neither a later service nor a
    /// reload of firewalld takes the entries away from ours.
    pub(super) fn needs_conntrack(&mut self, config: &Config, has_others: bool) -> bool {
        let may_begin = self.firewalld.is_running() && !has_others;
        self.needs_conntrack = FirewalldEffect::of(config, true)
            .is_some_and(|effect| effect.sets_conntrack(self.needs_conntrack, may_begin));
        self.needs_conntrack
    }

    /// Describes a TCP service that gets no replies, with the remedy for this machine's firewall.
    pub(super) fn explain_silence(&self, key: Key, service: &Service, is_ipvs: bool) -> Problem {
        let remedy = if is_ipvs && self.firewalld.is_running() && !IpvsSysctl::CONNTRACK.is_on() {
            Some(SET_CONNTRACK.to_owned())
        } else {
            let chain = self.chains.iter().find(|chain| chain.concerns(key.family()));
            chain.zip(service.servers.first()).map(|(chain, real)| {
                chain.remedy(Protocol::Tcp, real.address)
                    + ", and check the real servers' gateway, or set source_nat"
            })
        };
        Problem {
            reason: format!(
                "{}: the connections that NAT forwards get no replies",
                service.name(key)
            ),
            remedy,
        }
    }

    fn affected_groups(&self, state: &State) -> BTreeMap<GroupId, String> {
        let mut groups = BTreeMap::new();
        let homes = state.config.vip_index();
        for server in state.config.virtual_servers.iter().filter(|server| has_nat(server)) {
            for (entrance, name) in homes.of_server(server) {
                if let Some(group) = name.and_then(|name| state.groups.get(name))
                    && !groups.contains_key(group)
                    && let Some(why) = self.obstacle(server, entrance)
                {
                    groups.insert(*group, why);
                }
            }
        }
        groups
    }

    /// Why this machine could not forward the replies to the clients of `entrance`.
    pub(super) fn obstacle(
        &self,
        server: &VirtualServer,
        entrance: ServiceMatch,
    ) -> Option<String> {
        let key = Key::new(entrance, server);
        let obstacle = self.obstacles.get(&key.family())?;
        let name = key.name(server.port_set().as_ref());
        has_nat(server).then(|| format!("{name}: NAT needs packet forwarding, but {obstacle}"))
    }
}

pub(crate) fn dropping_chains(firewall: &mut Firewall) -> Vec<Dropping> {
    firewall.forward_drops().unwrap_or_else(|error| {
        tracing::debug!(%error, "could not read the firewall's forward chains");
        Vec::new()
    })
}

fn obstacles(chains: &[Dropping]) -> BTreeMap<Family, String> {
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
