//! The virtual servers of the status document.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use leasehold_dataplane::checker::{Effective, RealServerState, Verdict};
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::service::{Key, Load};
use leasehold_model::{
    Config, Down, DownReason, Forward, NodeId, RealName, RealServer, ServerKey, Service,
    TunnelKind, VipIndex, VirtualServer,
};
use leasehold_node_core::observability::real_servers::{
    DirectorReport, RealServerHealth, health_of,
};
use leasehold_node_core::observability::status::{
    self, Counters, FailedCheck, HolderAnswer, HolderCalls, SorryServer,
};
use leasehold_node_core::placement::FailoverPreview;
use leasehold_raft::state::State;
use serde::{Serialize, Serializer};

use super::checks::{LastResults, OwnChecks};
use super::view::View;
use crate::director::health::summary::Reasons;
use crate::director::services::Loads;

/// Which virtual servers are described, and by whose view.
#[derive(Clone, Copy)]
pub(crate) enum Scope<'a> {
    /// All, by this member's view alone.
    Own,
    /// All, with the holders' views and counters.
    WithHolders(&'a HolderCalls),
    /// Those that this member serves, with its counters.
    Served,
    None,
}

/// The inputs for the status of virtual servers.
pub(super) struct StatusInputs<'a> {
    view: &'a View,
    scope: Scope<'a>,
    config: Arc<Config>,
    state: &'a State,
    checks: OwnChecks,
    last: &'a LastResults,
    preview: Option<&'a FailoverPreview>,
    reasons: Reasons,
    loads: Loads,
    /// Each director's health check results, as far as this node has them.
    reports: &'a [DirectorReport<'a>],
    /// See [`Config::never_served_by`]; by member.
    never_served: BTreeMap<&'a str, BTreeSet<ServerKey>>,
}

impl View {
    pub(super) fn virtual_servers<'a>(
        &'a self,
        state: &'a State,
        reports: &'a [DirectorReport<'a>],
        preview: Option<&'a FailoverPreview>,
        last: &'a LastResults,
        scope: Scope<'a>,
    ) -> StatusInputs<'a> {
        let reasons = self.reasons.borrow().clone();
        let loads = self.loads.borrow().clone();
        let names = state.members.values().map(|member| member.name.as_str());
        StatusInputs {
            view: self,
            scope,
            config: state.balanced_config(),
            state,
            checks: self.own_checks(state),
            last,
            preview,
            reasons,
            loads,
            reports,
            never_served: names.map(|name| (name, state.config.never_served_by(name))).collect(),
        }
    }
}

impl StatusInputs<'_> {
    /// The real servers that fail the checks of the instance's holder.
    fn down_on_holder(&self, instance: &str) -> Option<&Down> {
        let holder = self.state.leases.get(self.state.groups.get(instance)?)?.holder?;
        self.preview?.real_servers_down.get(&self.state.name_of(holder))
    }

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
        let is_wanted = |_: &&VirtualServer| !matches!(self.scope, Scope::None);
        let servers = self.config.virtual_servers.iter().take_while(is_wanted);
        serializer.collect_seq(servers.filter_map(|server| in_scope(self, &homes, server)))
    }
}

fn in_scope(
    facts: &StatusInputs<'_>,
    homes: &VipIndex<'_>,
    config: &VirtualServer,
) -> Option<status::VirtualServer> {
    let entrances = homes.of_server(config);
    let keys: Vec<Key> = entrances.iter().map(|(at, _)| Key::new(*at, config)).collect();
    let mut instances: Vec<_> =
        entrances.iter().filter_map(|(_, name)| name.map(str::to_owned)).collect();
    instances.dedup();
    let holders = instances.iter().flat_map(|name| facts.state.holders_of(name));
    let holders: BTreeSet<NodeId> = match facts.scope {
        Scope::Own | Scope::None => BTreeSet::new(),
        Scope::WithHolders(_) | Scope::Served => holders.collect(),
    };
    // The log of a former holder that is cut off still names it as the holder.
    let has_counters = holders.contains(&facts.view.node) && !facts.view.open.borrow().is_empty();
    let describe = || server(facts, config, &keys, instances, has_counters);
    match facts.scope {
        Scope::None => None,
        Scope::Own => Some(describe()),
        Scope::Served => has_counters.then(describe),
        Scope::WithHolders(calls) => {
            let mut server = describe();
            let answer = |holder: NodeId| match holder == facts.view.node && has_counters {
                true => (facts.view.name.clone(), HolderAnswer::Own),
                false => {
                    (facts.state.name_of(holder), calls.answer(holder, &server.name, boot_now()))
                }
            };
            let answers = Vec::from_iter(holders.into_iter().map(answer));
            server.add_holders(&facts.view.name, &answers);
            Some(server)
        }
    }
}

fn server(
    facts: &StatusInputs<'_>,
    server: &VirtualServer,
    keys: &[Key],
    instances: Vec<String>,
    has_counters: bool,
) -> status::VirtualServer {
    let on_holder = instances.iter().find_map(|name| facts.down_on_holder(name));
    let real = |real: &RealServer| {
        let load = load(keys, server.destination(real.address), &facts.loads);
        let mut own = real_server(facts, server, real, load);
        if has_counters && let Some(load) = load {
            own.counters.push(counters(facts, real.lb_kind.unwrap_or(server.lb_kind), load));
        }
        match facts.checks.know_state(server, real) {
            true => own,
            false => unchecked(own, facts, server, real, on_holder),
        }
    };
    let real_servers: Vec<_> = server.real_servers.iter().map(real).collect();
    let is_empty = real_servers.iter().all(|real| !["up", "unknown"].contains(&&*real.state));
    let (quorum, state) = match (facts.checks.quorum(server), is_empty) {
        (Some(true), _) => (true, "up"),
        (Some(false), _) | (None, true) => (false, "down"),
        (None, false) => (true, "unknown"),
    };
    let protocol = match server.service {
        Service::Fwmark(_) => "fwmark",
        Service::Address(_) | Service::Group(_) => server.protocol.name(),
    };
    let set = server.port_set();
    status::VirtualServer {
        address: address(&server.service),
        forward: forward(server.lb_kind).to_owned(),
        holders: None,
        instances,
        name: server.name(),
        ports: set.as_ref().map(|set| set.ports.iter().map(ToString::to_string).collect()),
        protocol: protocol.to_owned(),
        protocols: set.map(|set| set.protocols.iter().map(|of| of.name().to_owned()).collect()),
        quorum,
        real_servers,
        scheduler: server.lb_algo.name().to_owned(),
        sorry_server: server
            .sorry_server
            .as_ref()
            .map(|sorry| SorryServer { address: sorry.address.to_string(), serves: !quorum }),
        state: Some(state.to_owned()),
    }
}

fn real_server(
    facts: &StatusInputs<'_>,
    server: &VirtualServer,
    real: &RealServer,
    load: Option<Load>,
) -> status::RealServer {
    let name = RealName::new(server, real.address);
    let word = facts.state.overrides.get(&name).copied();
    let effective = facts.checks.health.effective(server, real, &facts.state.overrides);
    let mut down_for = Vec::new();
    let mut up_for = Vec::new();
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
        check_results: match facts.checks.cover(server) {
            true => facts.last.of_real_server(server, real),
            false => Vec::new(),
        },
        checks: server.checks_of(real).count(),
        configured_weight: real.weight,
        counters: Vec::new(),
        down_for,
        forward: forward(real.lb_kind.unwrap_or(server.lb_kind)).to_owned(),
        inactive: load.map(|load| load.inactive),
        on_holder: None,
        r#override: word.map(|word| word.to_string()),
        state: effective.state.name().to_owned(),
        up_for,
        weight: effective.weight,
        why: if effective.state == RealServerState::Failed {
            facts.reasons.get(&name).cloned()
        } else {
            None
        },
    }
}

fn counters(facts: &StatusInputs<'_>, forward: Forward, Load { traffic, .. }: Load) -> Counters {
    let has_bytes = facts.loads.has_traffic;
    Counters {
        connections: traffic.connections,
        director: facts.view.name.clone(),
        in_bytes: has_bytes.then_some(traffic.in_bytes),
        out_bytes: (has_bytes && forward == Forward::Nat).then_some(traffic.out_bytes),
        read_ms: facts.loads.read_at.0 / 1_000_000,
    }
}

/// Corrects the entry of a real server for which this member has no result. Reports list only
/// failures, so they can't show that a server is up.
fn unchecked(
    own: status::RealServer,
    facts: &StatusInputs<'_>,
    server: &VirtualServer,
    real: &RealServer,
    on_holder: Option<&Down>,
) -> status::RealServer {
    let name = RealName::new(server, real.address);
    // A director that runs the checks sends traffic by its own results.
    let on_holder = if own.check_results.is_empty() { on_holder } else { None };
    let why = on_holder.and_then(|down| down.named.get(&name));
    let why = why.filter(|why| **why != DownReason::Unproven).map(|why| why.text().to_owned());
    let verdict = if why.is_some() { Verdict::Down } else { Verdict::Up };
    let Effective { state, weight } =
        Effective::assuming(real, verdict, facts.state.overrides.get(&name).copied());
    let state = if state == RealServerState::Up { "unknown" } else { state.name() };
    let up_for = if own.down_for.is_empty() { Vec::new() } else { own.up_for };
    status::RealServer { state: state.to_owned(), up_for, weight, why, ..own }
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
