//! The services thread's part in keeping connections: lets IPVS tell of them, and passes on to the
//! connections thread what is in the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_dataplane::connection::{Backend, IpvsTimeouts, Scope};
use leasehold_dataplane::connections::tickle::ClientConnection;
use leasehold_dataplane::host::sysctl::{lacks_conntrack_events, tracks_connections};
use leasehold_dataplane::service::{Key, Loads, Table};
use leasehold_dataplane::{Balancer, FlowSource, IpvsSysctl, ServiceRecord};
use leasehold_model::{Config, Family, Forward, GroupId, Problem, VirtualServer};
use leasehold_node_core::lease::member::{Desired, synced_groups};
use leasehold_raft::state::State;

use crate::director::connections::link::{Programmed, Request, ToConnections};

/// The longest that a VIP waits for its connections. With the hold, it waits for one run of `nft`.
const RESTORED_WITHIN: Duration = Duration::from_secs(1);

pub(super) struct Connections {
    link: ToConnections,
    pub(super) flows: Arc<dyn FlowSource>,
    master: Option<SocketAddr>,
    obstacle: Option<Problem>,
    timeouts: IpvsTimeouts,
    /// A configuration, and the group of each of its VIPs.
    vips: (Arc<Config>, Arc<BTreeMap<IpAddr, GroupId>>),
}

impl Connections {
    pub(super) fn new(link: ToConnections) -> Self {
        let (master, obstacle, timeouts, vips) = Default::default();
        Self { flows: Arc::new(link.store.clone()), link, master, obstacle, timeouts, vips }
    }

    /// Whether this director keeps any connections. A migration changes nothing before its first
    /// takeover.
    pub(super) fn are_kept(state: &State) -> bool {
        state.config.virtual_servers.iter().any(|server| server.keep_connections)
            && !synced_groups(state).is_empty()
    }

    /// Call this before each pass. A standby's sync daemon runs too, so that no takeover has to start
    /// it.
    pub(super) fn prepare(
        &mut self,
        balancer: &mut Balancer,
        state: &State,
        record: &mut ServiceRecord,
    ) {
        let are_kept = Self::are_kept(state);
        (self.master, self.obstacle) = (None, None);
        match balancer {
            Balancer::Nftables(nftables) => {
                self.obstacle = nftables.check_events().filter(|_| are_kept)
            }
            Balancer::Ipvs(ipvs) => {
                self.obstacle = are_kept.then(|| mixed_families(&state.config)).flatten();
                if !are_kept || self.obstacle.is_some() {
                    return ipvs.stop_sync(record);
                }
                match ipvs.run_sync(record) {
                    Ok(master) => self.master = Some(master),
                    Err(problem) => self.obstacle = Some(problem),
                }
            }
        }
    }

    /// Call this after each pass. With DR or TUN, IPVS takes a stray ACK for an established connection,
    /// so a longer timeout could fill its table.
    pub(super) fn set_timeout(
        &mut self,
        balancer: &mut Balancer,
        (config, table): (&Config, &Table),
        has_others: bool,
        record: &mut ServiceRecord,
    ) {
        if let Balancer::Ipvs(ipvs) = balancer {
            let mut servers = table.values().flat_map(|service| &service.servers);
            let is_all_nat =
                !table.is_empty() && servers.all(|server| server.forward == Forward::Nat);
            let is_wanted = is_all_nat && !has_others && config.global.lvs_timeouts.is_none();
            self.timeouts = ipvs.raise_tcp_timeout(is_wanted, record);
        }
    }

    pub(super) fn can_write(&self) -> bool {
        self.obstacle.is_none()
    }

    pub(super) fn has_copy(&self, group: GroupId) -> bool {
        self.link.current.borrow().contains(&group)
    }

    /// Call this before the VIPs of `desired` are bound, with `is_programmed`.
    pub(super) fn publish(
        &mut self,
        desired: &Desired,
        is_programmed: bool,
        table: &Arc<Table>,
        balancer: Option<&Balancer>,
    ) {
        let state = &desired.state;
        if state.config.virtual_servers.is_empty()
            && self.link.programmed.borrow().scope.vips.is_empty()
        {
            return;
        }
        let mut obstacle = self.obstacle.clone();
        let backend = match balancer {
            Some(Balancer::Nftables(nftables)) => Backend::Nftables(nftables.tags().clone()),
            Some(Balancer::Ipvs(_)) => {
                let tracks_nat = IpvsSysctl::CONNTRACK.is_on() && tracks_connections();
                if tracks_nat && self.master.is_some() && lacks_conntrack_events() {
                    obstacle = Some(leasehold_dataplane::balancer::nftables::events_are_off());
                }
                Backend::Ipvs { tracks_nat, timeouts: self.timeouts }
            }
            // After an error, the kernel probably has what it had.
            None => self.link.programmed.borrow().scope.backend.clone(),
        };
        let scope =
            Scope { table: table.clone(), vips: self.vips(state), backend, ..Scope::default() };
        self.link.programmed.send_replace(Programmed {
            serial: is_programmed.then_some(desired.serial),
            scope,
            open: desired.open.iter().map(|(group, plan)| (*group, plan.epoch)).collect(),
            master: self.master,
            obstacle: obstacle.filter(|_| !state.config.virtual_servers.is_empty()),
        });
    }

    /// Empty without virtual servers.
    fn vips(&mut self, state: &State) -> Arc<BTreeMap<IpAddr, GroupId>> {
        if !Arc::ptr_eq(&self.vips.0, &state.config) || !state.shares.is_empty() {
            let all = state.instances().filter(|_| !state.config.virtual_servers.is_empty());
            let all = all.flat_map(|(_, group, instance, _)| {
                instance.vips().map(move |it| (it.address, group))
            });
            self.vips = (state.config.clone(), Arc::new(all.collect()));
        }
        self.vips.1.clone()
    }

    /// Waits until the VIPs of the `opened` groups may be bound.
    pub(super) async fn wait_until_restored(&mut self, opened: &BTreeSet<GroupId>) {
        let (serial, kept) = {
            let programmed = self.link.programmed.borrow();
            (programmed.serial, programmed.scope.groups())
        };
        if kept.is_disjoint(opened) {
            return;
        }
        let begun = Instant::now();
        let restored = self.link.restored.wait_for(|restored| Some(*restored) >= serial);
        if tokio::time::timeout(RESTORED_WITHIN, restored).await.is_err() {
            tracing::warn!(
                "the copied connections are not all in the kernel yet, so some may be reset"
            );
        }
        tracing::debug!(waited = ?begun.elapsed(), "the VIPs have waited for their connections");
    }

    /// Adds the open connections, which nftables does not count.
    pub(super) fn count(&self, loads: &mut Loads) {
        if loads.has_traffic {
            return;
        }
        let stored = self.link.loads.borrow();
        for (server, load) in &stored.by_server {
            loads.by_server.entry(*server).and_modify(|sum| *sum = sum.plus(*load));
        }
        loads.replies.clone_from(&stored.replies);
    }

    pub(super) fn tell_clients(&self, ended: Vec<ClientConnection>) {
        if !ended.is_empty() {
            tracing::info!("ended {} connections of real servers that are down", ended.len());
            self.link.store.send(Request::Ended(ended));
        }
    }

    pub(super) fn handle_ruleset_change(&self) {
        self.link.ruleset_changed.notify_one();
    }

    pub(super) fn handle_repair(&self, may_have_broken: bool) {
        self.link.store.send(Request::Repaired { may_have_broken });
    }
}

fn mixed_families(config: &Config) -> Option<Problem> {
    let is_mixed = |server: &&VirtualServer| {
        let real = server.real_servers.iter().map(|it| it.address);
        let mut all = real.chain(server.sorry_server.iter().map(|it| it.address));
        let matches = config.service_matches(server);
        all.any(|to| matches.iter().any(|at| Key::new(*at, server).family() != Family::of(to.ip())))
    };
    let may_tunnel = |server: &&VirtualServer| {
        let real = server.real_servers.iter().map(|it| it.lb_kind);
        let mut kinds = real.chain(server.sorry_server.iter().map(|it| it.lb_kind));
        kinds.any(|kind| matches!(kind.unwrap_or(server.lb_kind), Forward::Tun(_)))
    };
    let mixed = config.virtual_servers.iter().filter(may_tunnel).find(is_mixed)?;
    Some(Problem::new(
        format!(
            "IPVS tells of no connection while {} tunnels to another address family",
            mixed.name()
        ),
        "give that virtual server real servers of its own family",
    ))
}
