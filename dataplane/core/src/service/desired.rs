//! The desired kernel table, derived only from configuration, leases and health.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{
    Config, Family, Forward, GroupId, Overrides, RealServer, Scheduler, SorryServer, VirtualServer,
};

use crate::health::{Health, RealServerState};

use super::{Key, Server, Service, Settings, Stickiness};

pub type Table = BTreeMap<Key, Service>;

/// The desired services of the groups in `open`. This director holds the leases of these groups.
///
/// `groups` maps instance names to groups.
#[must_use]
pub fn desired(
    config: &Config,
    groups: &BTreeMap<String, GroupId>,
    open: &BTreeSet<GroupId>,
    health: &Health,
    overrides: &Overrides,
) -> Table {
    let mut table = Table::new();
    if open.is_empty() || config.virtual_servers.is_empty() {
        return table;
    }
    let homes = config.vip_index();
    for server in &config.virtual_servers {
        let mut servers = servers(server, health, overrides);
        let serving: BTreeSet<_> = servers.iter().map(|entry| entry.address).collect();
        // An unproven server is not failed: it may still have connections from earlier.
        let failed = server.real_servers.iter().filter(|real| {
            !serving.contains(&real.address)
                && health.effective(server, real, overrides).state != RealServerState::Unproven
        });
        let failed: Vec<_> = failed.map(|real| server.destination(real.address)).collect();
        for entry in &mut servers {
            entry.address = server.destination(entry.address);
        }
        for (service_match, instance) in homes.of_server(server) {
            let group = instance.and_then(|name| groups.get(name));
            let Some(group) = group.copied().filter(|group| open.contains(group)) else { continue };
            let key = Key::new(service_match, server);
            let service = Service {
                group,
                port_set: server.port_set(),
                settings: settings(server, key.family()),
                servers: servers.clone(),
                failed: failed.clone(),
            };
            table.entry(key).or_insert(service);
        }
    }
    table
}

fn settings(server: &VirtualServer, family: Family) -> Settings {
    let longest = family.longest_prefix();
    Settings {
        scheduler: Scheduler::name(server.lb_algo).to_owned(),
        flags: server.flags,
        one_packet: server.ops,
        persistence: server.persistence.as_ref().map(|persistence| Stickiness {
            timeout_s: persistence.timeout_s,
            prefix: persistence.granularity.unwrap_or(longest).min(longest),
            engine: persistence.engine.clone(),
        }),
    }
}

/// The real servers that are up, or the sorry server if the quorum is lost.
///
/// As in keepalived (`ipvs_cmd` in `ipvswrapper.c`), a server that is not serving is removed. With
/// `inhibit_on_failure`, it gets weight 0 instead. The same applies to real servers while the sorry
/// server replaces them. With `sorry_server_inhibit`, the unused sorry server also stays at weight
/// 0.
///
/// A drained server also stays beside the sorry server, so that its connections can finish.
fn servers(server: &VirtualServer, health: &Health, overrides: &Overrides) -> Vec<Server> {
    let quorum = health.has_quorum(server);
    let replaced = server.sorry_server.is_some() && !quorum;
    let mut servers: Vec<Server> = server
        .real_servers
        .iter()
        .filter_map(|real| {
            let effective = health.effective(server, real, overrides);
            let drained = effective.state == RealServerState::Drained;
            let serves = effective.state.is_up() && !replaced;
            let weight = if serves { effective.weight } else { 0 };
            let stays = serves || drained || inhibited(server, real);
            stays.then(|| real_server(server, real, weight))
        })
        .collect();
    if let Some(SorryServer { address, lb_kind, inhibit }) = server.sorry_server {
        // The sorry server may also be a real server: it gets only one entry.
        let twice = server.real_servers.iter().any(|real| real.address == address);
        if replaced {
            servers.retain(|entry| entry.address != address);
        }
        if replaced || inhibit && !twice {
            servers.push(Server {
                address,
                forward: lb_kind.unwrap_or(server.lb_kind),
                weight: u32::from(replaced),
                upper: 0,
                lower: 0,
            });
        }
    }
    servers
}

fn inhibited(server: &VirtualServer, real: &RealServer) -> bool {
    server.inhibit_on_failure || real.inhibit_on_failure
}

fn real_server(server: &VirtualServer, real: &RealServer, weight: u16) -> Server {
    let forward: Forward = real.lb_kind.unwrap_or(server.lb_kind);
    Server {
        address: real.address,
        forward,
        weight: u32::from(weight),
        upper: real.uthreshold,
        lower: real.lthreshold,
    }
}
