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
use leasehold_node_core::status::{self, FailedCheck, SorryServer};
use serde::{Serialize, Serializer};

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

/// Serializes one virtual server at a time. A list of all servers would take more memory than the
/// text.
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

fn server(
    facts: &StatusInputs<'_>,
    homes: &VipIndex<'_>,
    server: &VirtualServer,
) -> status::VirtualServer {
    let entrances = homes.of_server(server);
    let keys: Vec<Key> = entrances.iter().map(|(at, _)| Key::new(*at, server)).collect();
    let mut instances: Vec<_> =
        entrances.iter().filter_map(|(_, name)| name.map(str::to_owned)).collect();
    instances.dedup();
    let quorum = facts.health.has_quorum(server);
    let real = |real: &RealServer| {
        real_server(facts, server, real, load(&keys, server.destination(real.address), facts.loads))
    };
    let protocol = match server.service {
        Service::Fwmark(_) => "fwmark",
        Service::Address(_) | Service::Group(_) => server.protocol.name(),
    };
    let set = server.port_set();
    status::VirtualServer {
        address: address(&server.service),
        forward: forward(server.lb_kind).to_owned(),
        instances,
        name: server.name(),
        ports: set.as_ref().map(|set| set.ports.iter().map(ToString::to_string).collect()),
        protocol: protocol.to_owned(),
        protocols: set.map(|set| set.protocols.iter().map(|of| of.name().to_owned()).collect()),
        quorum,
        real_servers: server.real_servers.iter().map(real).collect(),
        scheduler: server.lb_algo.name().to_owned(),
        sorry_server: server
            .sorry_server
            .as_ref()
            .map(|sorry| SorryServer { address: sorry.address.to_string(), serves: !quorum }),
    }
}

fn real_server(
    facts: &StatusInputs<'_>,
    server: &VirtualServer,
    real: &RealServer,
    load: Option<Load>,
) -> status::RealServer {
    let name = RealName::new(server, real.address);
    let word = facts.overrides.get(&name).copied();
    let effective = facts.health.effective(server, real, facts.overrides);
    let (mut down_for, mut up_for) = (Vec::new(), Vec::new());
    // With `ha_suspend`, only the holder runs the checks.
    let witnesses = if server.ha_suspend { &[] } else { facts.reports };
    for witness in witnesses.iter().filter(|witness| facts.concerns(witness.name, server)) {
        match health_of(witness.down.as_ref(), &name) {
            RealServerHealth::Down(why) => {
                down_for
                    .push(FailedCheck { director: witness.name.to_owned(), why: why.to_owned() });
            }
            RealServerHealth::Up => up_for.push(witness.name.to_owned()),
            RealServerHealth::Unknown => {}
        }
    }
    status::RealServer {
        active: load.map(|load| load.active),
        address: real.address.to_string(),
        checks: real.checks.len(),
        configured_weight: real.weight,
        down_for,
        forward: forward(real.lb_kind.unwrap_or(server.lb_kind)).to_owned(),
        inactive: load.map(|load| load.inactive),
        r#override: word.map(|word| word.to_string()),
        state: effective.state.name().to_owned(),
        up_for,
        weight: effective.weight,
        why: facts
            .reasons
            .get(&name)
            .filter(|_| effective.state == RealServerState::Failed)
            .cloned(),
    }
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

/// A real server's load, summed over the services `keys`. `None` if this node serves none of these
/// services.
pub(crate) fn load(keys: &[Key], real_server: SocketAddr, loads: &Loads) -> Option<Load> {
    let found = keys.iter().filter_map(|key| loads.by_server.get(&(*key, real_server)).copied());
    found.reduce(Load::plus)
}
