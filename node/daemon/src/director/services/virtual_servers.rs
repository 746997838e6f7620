//! Programs this node's virtual services into the kernel, and tracks which of them the kernel
//! rejects.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::balancer::expiry;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::host::ipvs_module;
use leasehold_dataplane::service::{
    self, BarredInstances, Drains, Fallback, Health, Key, Service, Table, Takeovers,
};
use leasehold_dataplane::{
    Balancer, BalancerError, DesiredServices, Failures, IpvsSysctl, Owned, PassResult,
    ServiceRecord, SwallowedSyns,
};
use leasehold_model::{
    BootNanos, Config, Dataplane, ForwardingReport, GroupId, NodeId, Problem, VirtualServer,
    overridden_since,
};
use leasehold_node_core::lease::member::{BalancedGroups, Desired, synced_groups};
use leasehold_node_core::lease::report::ServiceFailures;
use tokio::sync::watch;

use super::connections::Connections;
use super::error_log::{ErrorLog, by_group};
use super::forwarding::Forwarding;
use super::monitors::Monitors;
use super::sysctls::{Needs, Sysctls};
use super::tables::Tables;
use super::wanted::{desired_table, served_here};
use crate::director::connections::link::ToConnections;
use crate::member::events::Reporter;
use crate::support::wake;

/// The loads of the real servers when the kernel was last read.
pub(crate) type Loads = Arc<service::Loads>;

/// The inputs from which the services are computed.
pub(super) type Facts = (Desired, Health);

const DRAIN_FOR: Duration = Duration::from_secs(60);

pub(crate) struct VirtualServers {
    node: NodeId,
    journal: ServiceRecord,
    balancer: Option<(Dataplane, Balancer)>,
    fallback: Fallback,
    drains: Drains,
    table: Arc<Table>,
    loads: watch::Sender<Loads>,
    log: ErrorLog,
    sysctls: Sysctls,
    takeovers: Takeovers,
    sloppy_tcp_until: Option<BootNanos>,
    tables: Tables,
    swallowed_syns: SwallowedSyns,
    connections: Connections,
    /// Groups that can't be served in full.
    failures: ServiceFailures,
    forwarding: Forwarding,
    monitors: Monitors,
    balanced_groups: BalancedGroups,
}

impl VirtualServers {
    /// `path` is the journal, which lists the kernel's services that belong to this node.
    pub(crate) fn open(
        node: NodeId,
        path: &Path,
        loads: watch::Sender<Loads>,
        connections: ToConnections,
        reporter: Reporter,
    ) -> std::io::Result<Self> {
        Ok(Self {
            node,
            loads,
            log: ErrorLog::default(),
            sysctls: Sysctls::default(),
            takeovers: Takeovers::default(),
            sloppy_tcp_until: None,
            tables: Tables::new(reporter),
            swallowed_syns: SwallowedSyns::default(),
            connections: Connections::new(connections),
            journal: ServiceRecord::open(path)?,
            balancer: None,
            fallback: Fallback::default(),
            drains: Drains::default(),
            table: Arc::default(),
            failures: ServiceFailures::default(),
            forwarding: Forwarding::default(),
            monitors: Monitors::default(),
            balanced_groups: BalancedGroups::default(),
        })
    }

    /// Whether neither `config` nor the kernel has anything for a load balancer.
    pub(crate) fn is_unused(&self, config: &Config) -> bool {
        config.virtual_servers.is_empty()
            && self.journal.keys().is_empty()
            && !self.journal.has(Owned::SyncDaemon)
            && self.tables.rules.is_empty()
    }

    /// Programs the rules beside the balancer, if they have changed or `is_periodic`. Returns whether
    /// they have changed.
    pub(crate) fn put_rules(&mut self, desired: &Desired, is_periodic: bool) -> bool {
        // A periodic pass follows a `put`, which has updated the drains. Only IPVS has any, since the
        // nftables balancer goes on translating by itself.
        let is_draining = self.is_ipvs() && !self.table.is_empty() && !self.drains.is_empty();
        if is_periodic && !is_draining {
            self.tables.rules.end_drains();
        }
        let has_firewalld = self.forwarding.firewalld.is_running();
        self.tables.prepare(&desired.state, &mut self.journal);
        self.tables.rules.reconcile(&desired.state, has_firewalld, is_periodic)
    }

    /// Notes the leases that have opened or closed since `before`.
    pub(crate) fn handle_leases(&mut self, desired: &Desired, before: &Desired) {
        for (group, _, plan) in desired.open.since(&before.open) {
            let (epoch, has_copy) =
                (plan.map(|plan| plan.epoch), self.connections.has_copy(*group));
            self.takeovers.handle_lease(*group, epoch, has_copy, boot_now());
        }
    }

    /// The fast path: if only real servers, and leases without services, have changed since `before`,
    /// programs just these changes. Returns false if a full reconcile by [`put`](Self::put) is needed.
    pub(crate) fn amend(
        &mut self,
        (desired, health): &Facts,
        (before, health_before): &Facts,
    ) -> bool {
        let state = &desired.state;
        let old = &before.state;
        let mut names = BTreeSet::new();
        let only_real_servers =
            state.config.virtual_servers.since(&old.config.virtual_servers).all(|change| {
                names.insert(change.key);
                change.before.map(VirtualServer::settings)
                    == change.after.map(VirtualServer::settings)
            });
        if !only_real_servers
            || !(Arc::ptr_eq(&state.config, &old.config)
                || state.config.has_same_dependencies(&old.config))
            || state.groups != old.groups
            || (!state.config.virtual_servers.is_empty()
                && synced_groups(state) != synced_groups(old))
            || state.members.contains_key(&self.node) != old.members.contains_key(&self.node)
            || desired
                .open
                .since(&before.open)
                .any(|(group, ..)| self.balanced_groups.contains(state, *group))
            || self.failures.list().next().is_some()
            || !health.has_same_dead_hosts(health_before)
        {
            return false;
        }
        names.extend(health.changed_since(health_before));
        names.extend(overridden_since(&state.overrides, &old.overrides));
        if names.is_empty() {
            return true;
        }
        let served = served_here(self.node, desired, self.is_nftables());
        let excerpt = state.config.excerpt(&names);
        let mut table = desired_table(&excerpt, desired, &served, health);
        table.retain(|key, service| self.table.get(key) != Some(service));
        // Only `put` knows which services are withheld.
        if table.keys().any(|key| !self.table.contains_key(key)) {
            return false;
        }
        let is_done = table.is_empty()
            || self
                .balancer
                .as_mut()
                .is_some_and(|(_, balancer)| balancer.amend(&table, &self.table));
        if !table.is_empty() {
            Arc::make_mut(&mut self.table).extend(table);
        }
        is_done
    }

    /// Adds and repairs the services of the open groups. Call it before their addresses are bound.
    pub(crate) fn put(&mut self, desired: &Desired, health: &Health) {
        let state = &desired.state;
        let config = &state.config;
        // Forwarding can be checked for every group, held here or not.
        self.forwarding.poll(state);
        let is_serving = self.table.values().any(|service| !service.is_standby);
        if self.has_fallen_back() && !is_serving && ipvs_module::is_loaded() {
            // The next service gets the IPVS that has been loaded meanwhile.
            self.balancer = None;
        }
        // A holder reports an error when it programs its services, and a standby by its probe.
        if !config.virtual_servers.is_empty() && !synced_groups(state).is_empty() {
            self.balancer = self.open_balancer(config).ok().map(|it| (config.global.dataplane, it));
        }
        let mut served = served_here(self.node, desired, self.is_nftables());
        let mut proven = served_here(self.node, desired, false);
        // Retry rejected services of groups held elsewhere. The next `retire` removes them again.
        let mut tried = self.failures.due(&proven, boot_now());
        proven.extend(&tried);
        tried.retain(|group| served.insert(*group));
        let mut table = desired_table(config, desired, &served, health);
        let has_fallen_back = self.has_fallen_back();
        let is_barred = self.forwarding.firewalld.bars_fallback(config, has_fallen_back);
        self.fallback.restrict(&mut table, is_barred, |group| desired.open.contains_key(&group));
        (self.table, self.sloppy_tcp_until) = (Arc::new(table), None);
        let is_idle = self.table.is_empty()
            && self.journal.keys().is_empty()
            && !(self.is_ipvs() && Connections::are_kept(state)
                || self.journal.has(Owned::SyncDaemon));
        let failures = if is_idle {
            self.log.handle_failures(&self.table, Failures::new());
            self.log.handle_global_error(None);
            self.loads.send_replace(Loads::default());
            BTreeMap::new()
        } else {
            // Write the journal first, so that the cleanup after a crash recognizes these services
            // as ours.
            let all = self.journal.keys().iter().chain(self.recorded_keys()).copied().collect();
            if let Err(error) = self.journal.write(all) {
                tracing::warn!(
                    %error,
                    "can't record the virtual servers on disk, so a crash may leave some in the \
                     kernel"
                );
            }
            self.program(desired)
        };
        for group in served.difference(&proven).filter(|group| !failures.contains_key(group)) {
            self.failures.handle_standby_load(*group);
        }
        self.failures.handle_reconcile(state, &proven, failures, boot_now());
        Arc::make_mut(&mut self.table).retain(|_, service| !tried.contains(&service.group));
        let loads = self.loads.borrow().clone();
        self.monitors.handle_loads(&self.table, &loads);
    }

    /// Programs the table into the kernel. Returns the failures by group.
    fn program(&mut self, desired: &Desired) -> BTreeMap<GroupId, String> {
        // Retry once with a new balancer: the old netlink socket may have lost a reply.
        match self.pass(desired).or_else(|_| self.pass(desired)) {
            Ok(PassResult { mut failures, mut loads, ended, has_others }) => {
                self.connections.tell_clients(ended);
                self.switch_sysctls_on(desired, has_others, &mut failures);
                self.connections.count(&mut loads);
                self.loads.send_replace(Arc::new(loads));
                self.log.handle_global_error(None);
                let groups = by_group(&self.table, &failures);
                self.log.handle_failures(&self.table, failures);
                groups
            }
            Err(error) => {
                let groups: BTreeSet<GroupId> =
                    self.table.values().map(|service| service.group).collect();
                self.log.handle_global_error(Some(format!("virtual servers: {error}")));
                groups.into_iter().map(|group| (group, error.to_string())).collect()
            }
        }
    }

    /// Opens the configured balancer, IPVS or nftables, unless it is open. That removes our services
    /// from the other balancer.
    fn open_balancer(&mut self, config: &Config) -> Result<Balancer, BalancerError> {
        let choice = config.global.dataplane;
        if let Some((_, balancer)) = self.balancer.take().filter(|(is, _)| *is == choice) {
            return Ok(balancer);
        }
        expiry::restore(&mut self.journal);
        Balancer::open_alone(choice, &mut self.journal)
    }

    /// Programs the table. After an error, the balancer is closed.
    fn pass(&mut self, Desired { state, open, .. }: &Desired) -> Result<PassResult, BalancerError> {
        let config = &*state.config;
        let mut balancer = self.open_balancer(config)?;
        self.connections.prepare(&mut balancer, state, &mut self.journal);
        let can_write = self.connections.can_write();
        self.sloppy_tcp_until = self.takeovers.sloppy_tcp_until(&self.table, can_write, boot_now());
        if let Balancer::Ipvs(ipvs) = &mut balancer {
            let is_allowed = config.global.expire_nodest_conn.unwrap_or(true);
            let expiring = &open.keys().copied().filter(|_| is_allowed).collect();
            let warnings = ipvs.set_expiry(&self.table, expiring, &mut self.journal)?;
            self.log.handle_sysctl_warnings(warnings);
        }
        let services = DesiredServices {
            table: &self.table,
            owned: self.journal.keys(),
            flows: Some(&self.connections.flows),
            timeouts: config.global.lvs_timeouts,
            drain_for: drain_for(config),
        };
        let result = balancer.apply(&services, &mut self.drains, boot_now())?;
        self.connections.set_timeout(
            &mut balancer,
            (config, &self.table),
            result.has_others,
            &mut self.journal,
        );
        self.balancer = Some((config.global.dataplane, balancer));
        Ok(result)
    }

    /// Waits until the balancer needs a [`put`](Self::put) to end connections, or because the time
    /// of `sloppy_tcp` is over.
    pub(crate) async fn needs_pass(&self) {
        let Some((_, balancer)) = &self.balancer else { return std::future::pending().await };
        tokio::select! {
            () = balancer.needs_pass() => {}
            () = wake::at_boot(self.sloppy_tcp_until) => {}
        }
    }

    /// With nftables, a standby has its services already. So their connections are written while `nft`
    /// leads packets to them. Persistence waits, since `nft` may have to replace its sets.
    pub(crate) fn begin_restoring(&mut self, desired: &Desired, before: &Desired) {
        let opened = desired.open.since(&before.open).filter(|(.., plan)| plan.is_some());
        let mut opened = BTreeSet::from_iter(opened.map(|(group, ..)| *group));
        opened.retain(|group| self.balanced_groups.contains(&desired.state, *group));
        let is_persistent =
            |it: &Service| opened.contains(&it.group) && it.settings.persistence.is_some();
        if !opened.is_empty()
            && self.is_nftables()
            && Arc::ptr_eq(&desired.state.config, &before.state.config)
            && opened.is_subset(&self.table.values().map(|service| service.group).collect())
            && !self.table.values().any(is_persistent)
        {
            let balancer = self.balancer.as_ref().map(|(_, it)| it);
            self.connections.publish(desired, false, &self.table, balancer);
        }
    }

    /// Call this once the services of `desired` are programmed. Returns when its new VIPs may be bound.
    pub(crate) async fn restore_connections(&mut self, desired: &Desired, before: &Desired) {
        self.connections.publish(
            desired,
            true,
            &self.table,
            self.balancer.as_ref().map(|(_, it)| it),
        );
        let opened = desired.open.since(&before.open).filter(|(.., plan)| plan.is_some());
        self.connections.wait_until_restored(&opened.map(|(group, ..)| *group).collect()).await;
    }

    /// Waits until any program has changed the nftables ruleset.
    pub(crate) async fn ruleset_changed(&self) {
        self.tables.changed().await;
    }

    /// Returns whether that change takes a full reconcile to repair.
    pub(crate) fn handle_ruleset_change(&mut self) -> bool {
        self.connections.handle_ruleset_change();
        self.tables.handle_change(self.balancer.as_mut().map(|(_, balancer)| balancer))
    }

    /// Does what no takeover waits for. Call it after services are programmed or removed.
    pub(crate) fn follow_up(&mut self, desired: &Desired) {
        let mut balancer = self.balancer.as_mut().map(|(_, balancer)| balancer);
        self.tables.report_repairs(&self.connections, balancer.as_deref_mut());
        let has_firewalld = self.forwarding.firewalld.is_running();
        self.tables.put_side_tables(
            &desired.state,
            &self.table,
            balancer.as_deref(),
            has_firewalld,
        );
        let is_tracked = self.sysctls.needs(IpvsSysctl::CONNTRACK);
        let tracked = if is_tracked { &*self.table } else { &Table::new() };
        self.swallowed_syns.reconcile(tracked);
    }

    fn switch_sysctls_on(&mut self, desired: &Desired, has_others: bool, failures: &mut Failures) {
        let is_ipvs = self.is_ipvs();
        let source_nat_groups = self.tables.rules.source_nat_groups(&desired.state);
        let needs = Needs {
            desired,
            table: &self.table,
            source_nat_groups: if is_ipvs { source_nat_groups.collect() } else { BTreeSet::new() },
            is_behind_firewalld: is_ipvs
                && !self.table.is_empty()
                && self.forwarding.needs_conntrack(&desired.state.config, has_others),
            sloppy_tcp_until: self.sloppy_tcp_until,
            has_others,
        };
        self.sysctls.switch_on(needs, &mut self.journal, failures);
    }

    fn is_ipvs(&self) -> bool {
        matches!(self.balancer, Some((_, Balancer::Ipvs(_))))
    }

    fn is_nftables(&self) -> bool {
        matches!(self.balancer, Some((_, Balancer::Nftables(_))))
    }

    /// A cleanup removes these from IPVS too, where a standby may have keepalived's services.
    fn recorded_keys(&self) -> impl Iterator<Item = &Key> {
        let recorded = self.table.iter().filter(|(_, it)| !(it.is_standby && self.is_nftables()));
        recorded.map(|(key, _)| key)
    }

    fn has_fallen_back(&self) -> bool {
        matches!(self.balancer, Some((Dataplane::Auto, Balancer::Nftables(_))))
    }

    /// Removes the services that no open group needs. Call it after their addresses are unbound.
    pub(crate) fn retire(&mut self) {
        if self.table.is_empty() {
            expiry::restore(&mut self.journal);
        }
        let Some((_, balancer)) = &mut self.balancer else { return };
        let left = match balancer.remove_stale(&self.table, self.journal.keys()) {
            Ok(failures) => {
                for (key, why) in &failures {
                    tracing::error!("{key} can't be removed: {why}");
                }
                failures
            }
            Err(error) => {
                tracing::error!(%error, "can't remove obsolete virtual servers");
                self.balancer = None;
                return;
            }
        };
        if self.table.is_empty() {
            self.sysctls = Sysctls::default();
        }
        self.sysctls.restore(&mut self.journal);
        let noted = self.recorded_keys().chain(left.keys()).copied().collect();
        if let Err(error) = self.journal.write(noted) {
            tracing::debug!(%error, "can't update the list of virtual servers on disk");
        }
    }

    /// Removes all of this node's services, as the daemon stops.
    pub(crate) fn end(&mut self) {
        if let Some((_, Balancer::Ipvs(ipvs))) = &mut self.balancer {
            ipvs.restore_settings(&mut self.journal);
        }
        self.table = Arc::default();
        self.retire();
        self.clear_tables();
    }

    pub(crate) fn clear_tables(&mut self) {
        self.tables.clear(&mut self.journal);
    }

    /// The groups with a NAT service whose connections get no replies.
    pub(crate) fn unanswered(&self) -> BTreeMap<GroupId, Problem> {
        let explain =
            |key, service: &_| self.forwarding.explain_silence(key, service, self.is_ipvs());
        self.monitors.unanswered(&self.table, explain)
    }

    /// `None` without NAT services.
    pub(crate) fn forwarding(&self) -> Option<ForwardingReport> {
        let blocked = self.monitors.blocked(&self.table, self.forwarding.changed_at?);
        Some(ForwardingReport { dropping: self.forwarding.dropping(), blocked })
    }

    /// The groups with a DR or TUN real server that lacks a VIP.
    pub(crate) fn without_vip(&self) -> BTreeMap<GroupId, Problem> {
        self.monitors.without_vip()
    }

    pub(crate) fn barred(&self, config: &Config) -> BarredInstances {
        self.fallback.instances(config)
    }

    /// Groups that can't be served in full, and why.
    pub(crate) fn impaired(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.failures.list().chain(self.forwarding.groups()).chain(self.tables.rules.failures())
    }
}

fn drain_for(config: &Config) -> Duration {
    config.global.drain_timeout_ms.map_or(DRAIN_FOR, |ms| Duration::from_millis(ms.into()))
}
