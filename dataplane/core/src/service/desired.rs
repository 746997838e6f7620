//! The desired kernel table, derived only from configuration, leases and health.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use leasehold_model::{
    Config, EndConnections, Family, Forward, GroupId, Override, Overrides, Protocol, RealName,
    RealServer, Scheduler, SorryServer, VirtualServer,
};

use crate::health::{Health, RealServerState};

use super::refusals::hidden_at;
use super::{Ending, Key, Quiescent, Server, Service, Settings, Stickiness};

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
        let pool = Pool::of(server, health, overrides);
        for (service_match, instance) in homes.of_server(server) {
            let group = instance.and_then(|name| groups.get(name));
            let Some(group) = group.copied().filter(|group| open.contains(group)) else { continue };
            let key = Key::new(service_match, server);
            let service = Service {
                group,
                port_set: server.port_set(),
                settings: settings(server, key.family()),
                servers: pool.servers.clone(),
                quiescent: pool.quiescent(server, key.protocols(server.port_set().as_ref())),
                hides_refusals_at: hidden_at(server, service_match, &pool.servers),
                keeps_connections: server.keep_connections,
                is_standby: false,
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

/// Why a server has weight 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// It has no verdict yet, and may still have connections from before a restart.
    Unproven,
    /// An operator or a check has asked for weight 0.
    Drained,
    /// An operator has ended its drain by resets.
    Reset,
    /// The sorry server has replaced it, or it is the sorry server and is not needed.
    Replaced,
    /// It fails a check, flaps or is disabled.
    Down,
    /// It is down, and its host answers nothing.
    Dead,
}

/// A server of weight 0.
struct Unused {
    address: SocketAddr,
    reason: Reason,
    usual_weight: u16,
    is_inhibited: bool,
}

/// The servers of one virtual server, with the addresses that they have in the kernel.
#[derive(Default)]
struct Pool {
    servers: Vec<Server>,
    unused: Vec<Unused>,
}

impl Pool {
    /// Every real server is listed. Those that get no new connections have weight 0, so they keep
    /// their connections and their place in the order. While the quorum is lost, the sorry server
    /// replaces all of them.
    fn of(server: &VirtualServer, health: &Health, overrides: &Overrides) -> Self {
        let mut pool = Self::default();
        let sorry = server.sorry_server.as_ref();
        let sorry = if sorry.is_some() && !health.has_quorum(server) { sorry } else { None };
        // The sorry server may also be a real server: it gets only one entry.
        let is_other = |real: &&RealServer| sorry.is_none_or(|sorry| sorry.address != real.address);
        for real in server.real_servers.iter().filter(is_other) {
            let effective = health.effective(server, real, overrides);
            let is_dead = || health.is_dead(real.address) && !health.is_up(server, real);
            let overridden = overrides.get(&RealName::new(server, real.address)).copied();
            let reason = match effective.state {
                _ if overridden == Some(Override::Reset) => Some(Reason::Reset),
                RealServerState::Unproven => Some(Reason::Unproven),
                RealServerState::Up | RealServerState::Drained if effective.weight == 0 => {
                    Some(Reason::Drained)
                }
                RealServerState::Up | RealServerState::Drained => sorry.map(|_| Reason::Replaced),
                RealServerState::Failed | RealServerState::Held | RealServerState::Disabled => {
                    Some(if is_dead() { Reason::Dead } else { Reason::Down })
                }
            };
            let address = server.destination(real.address);
            pool.servers.push(Server {
                address,
                forward: real.lb_kind.unwrap_or(server.lb_kind),
                weight: if reason.is_some() { 0 } else { effective.weight.into() },
                upper: real.uthreshold,
                lower: real.lthreshold,
            });
            pool.unused.extend(reason.map(|reason| Unused {
                address,
                reason,
                usual_weight: usual_weight(real, overridden),
                is_inhibited: server.inhibit_on_failure || real.inhibit_on_failure,
            }));
        }
        pool.add_sorry_server(server, sorry.is_some());
        pool
    }

    /// With `inhibit`, a sorry server that is not needed stays at weight 0.
    fn add_sorry_server(&mut self, server: &VirtualServer, is_needed: bool) {
        let Some(SorryServer { address, lb_kind, inhibit, .. }) = server.sorry_server else {
            return;
        };
        let is_real = server.real_servers.iter().any(|real| real.address == address);
        if !is_needed && (!inhibit || is_real) {
            return;
        }
        let address = server.destination(address);
        let forward: Forward = lb_kind.unwrap_or(server.lb_kind);
        self.servers.push(Server {
            address,
            forward,
            weight: is_needed.into(),
            upper: 0,
            lower: 0,
        });
        if !is_needed {
            let reason = Reason::Replaced;
            self.unused.push(Unused { address, reason, usual_weight: 0, is_inhibited: true });
        }
    }

    fn quiescent(
        &self,
        server: &VirtualServer,
        protocols: &[Protocol],
    ) -> BTreeMap<SocketAddr, Quiescent> {
        let entry = |unused: &Unused| Quiescent {
            usual_weight: unused.usual_weight.into(),
            is_removable: ![Reason::Drained, Reason::Reset].contains(&unused.reason)
                && !unused.is_inhibited,
            ending: ending(server.end_connections, unused.reason, protocols),
        };
        self.unused.iter().map(|unused| (unused.address, entry(unused))).collect()
    }
}

fn usual_weight(real: &RealServer, overridden: Option<Override>) -> u16 {
    match overridden {
        Some(Override::Weight(weight)) => weight,
        Some(Override::Drain | Override::Reset | Override::Disable) | None => real.weight,
    }
}

/// A UDP flow has no end that could be awaited, so it leaves a server that is out of service.
fn ending(setting: EndConnections, reason: Reason, protocols: &[Protocol]) -> Ending {
    match (setting, reason) {
        (_, Reason::Reset) => Ending::Everything,
        (EndConnections::Never, _) | (_, Reason::Unproven | Reason::Drained) => Ending::Nothing,
        (_, Reason::Dead) | (EndConnections::WhenDown, Reason::Down) => Ending::Everything,
        _ if protocols.contains(&Protocol::Udp) => Ending::UdpFlows,
        (_, Reason::Replaced | Reason::Down) => Ending::Nothing,
    }
}
