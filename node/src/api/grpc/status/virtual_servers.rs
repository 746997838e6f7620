//! The virtual servers of the status document.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use leasehold_dataplane::checker::RealServerState;
use leasehold_dataplane::service::{Health, Key, Load};
use leasehold_model::{
    Config, Forward, Overrides, RealName, RealServer, ServerKey, Service, TunnelKind, VipIndex,
    VirtualServer,
};
use leasehold_node_core::real_servers::{DirectorReport, RealServerHealth, health_of};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::director::health::summary::Reasons;
use crate::director::services::Loads;

/// The inputs for the status of virtual servers.
pub(super) struct StatusInputs<'a> {
    pub(super) config: &'a Config,
    pub(super) overrides: &'a Overrides,
    /// The results of this node's health checks.
    pub(super) health: &'a Health,
    pub(super) reasons: &'a Reasons,
    pub(super) loads: &'a Loads,
    /// Each director's health check results, as far as this node has them.
    pub(super) reports: &'a [DirectorReport<'a>],
    /// This node's name.
    pub(super) name: &'a str,
    /// See [`Config::never_served_by`]; by member.
    pub(super) never_served: BTreeMap<&'a str, BTreeSet<ServerKey>>,
}

impl StatusInputs<'_> {
    /// The checks of a director that never serves `server` say nothing about it.
    fn concerns(&self, director: &str, server: &VirtualServer) -> bool {
        self.never_served.get(director).is_none_or(|never| !never.contains(&server.key()))
    }
}

/// Serializes one virtual server at a time. A JSON tree of all servers would take ten times as much
/// memory as the text.
impl Serialize for StatusInputs<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let homes = self.config.vip_index();
        serializer.collect_seq(
            self.config
                .virtual_servers
                .iter()
                .filter(|server| self.concerns(self.name, server))
                .map(|virtual_server| server(self, &homes, virtual_server)),
        )
    }
}

fn server(facts: &StatusInputs<'_>, homes: &VipIndex<'_>, server: &VirtualServer) -> Value {
    let entrances = homes.of_server(server);
    let keys: Vec<Key> = entrances.iter().map(|(at, _)| Key::new(*at, server)).collect();
    let instances: Vec<_> = entrances.iter().filter_map(|(_, instance)| *instance).collect();
    let quorum = facts.health.has_quorum(server);
    let real = |real: &RealServer| {
        real_server(facts, server, real, load(&keys, server.destination(real.address), facts.loads))
    };
    let protocol = match server.service {
        Service::Fwmark(_) => "fwmark",
        Service::Address(_) | Service::Group(_) => server.protocol.name(),
    };
    let mut described = json!({
        "name": server.name(),
        "address": address(&server.service),
        "protocol": protocol,
        "instances": dedup(instances),
        "scheduler": server.lb_algo.name(),
        "forward": forward(server.lb_kind),
        "quorum": quorum,
        "sorry_server": server.sorry_server.as_ref().map(|sorry| json!({
            "address": sorry.address.to_string(), "serves": !quorum,
        })),
    });
    if let Some(set) = server.port_set() {
        described["ports"] = set.ports.iter().map(ToString::to_string).collect();
        described["protocols"] = json!(set.protocols);
    }
    described["real_servers"] = server.real_servers.iter().map(real).collect();
    described
}

fn real_server(
    facts: &StatusInputs<'_>,
    server: &VirtualServer,
    real: &RealServer,
    load: Option<Load>,
) -> Value {
    let name = RealName::new(server, real.address);
    let word = facts.overrides.get(&name).copied();
    let effective = facts.health.effective(server, real, facts.overrides);
    let (mut down_for, mut up_for) = (Vec::new(), Vec::new());
    // With `ha_suspend`, only the holder runs the checks.
    let witnesses = if server.ha_suspend { &[] } else { facts.reports };
    for witness in witnesses.iter().filter(|witness| facts.concerns(witness.name, server)) {
        match health_of(witness.down.as_ref(), &name) {
            RealServerHealth::Down(why) => {
                down_for.push(json!({ "director": witness.name, "why": why }))
            }
            RealServerHealth::Up => up_for.push(witness.name),
            RealServerHealth::Unknown => {}
        }
    }
    json!({
        "address": real.address.to_string(),
        "weight": effective.weight,
        "configured_weight": real.weight,
        "state": effective.state.name(),
        "why": facts.reasons.get(&name).filter(|_| effective.state == RealServerState::Failed),
        "override": word.map(|word| word.to_string()),
        "down_for": down_for,
        "up_for": up_for,
        "checks": real.checks.len(),
        "forward": forward(real.lb_kind.unwrap_or(server.lb_kind)),
        "active": load.map(|load| load.active),
        "inactive": load.map(|load| load.inactive),
    })
}

fn address(service: &Service) -> String {
    match service {
        Service::Address(at) => at.to_string(),
        Service::Fwmark(_) | Service::Group(_) => service.to_string(),
    }
}

pub(crate) fn forward(forward: Forward) -> &'static str {
    match forward {
        Forward::Nat => "NAT",
        Forward::Dr => "DR",
        Forward::Tun(tunnel) => match tunnel.kind {
            TunnelKind::Ipip => "TUN",
            TunnelKind::Gue { .. } => "TUN gue",
            TunnelKind::Gre => "TUN gre",
        },
    }
}

fn dedup(mut names: Vec<&str>) -> Vec<&str> {
    names.dedup();
    names
}

/// A real server's load, summed over the services `keys`. `None` if this node serves none of these
/// services.
pub(crate) fn load(keys: &[Key], real_server: SocketAddr, loads: &Loads) -> Option<Load> {
    let found = keys.iter().filter_map(|key| loads.by_server.get(&(*key, real_server)).copied());
    found.reduce(Load::plus)
}
