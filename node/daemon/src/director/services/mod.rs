//! The services thread: reconciles the kernel's virtual services with leases and health checks.
//!
//! This thread may be slow or stuck, for example on a hung `nft` or a table of ten thousand
//! entries. The kernel thread waits for it before binding a new address, but only for a limited
//! time.

mod connections;
mod error_log;
mod firewalld;
pub(crate) mod forwarding;
mod monitors;
mod packet_rules;
mod periodic;
pub(crate) mod preflight;
mod service_probe;
mod sysctls;
mod tables;
mod virtual_servers;
mod wanted;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::service::Health;
use leasehold_model::{Config, GroupId, Problem, Rest};
use leasehold_node_core::lease::member::Desired;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_lease::ReportSender;
use leasehold_raft::state::State;
use tokio::sync::watch;
use tokio::time::Instant;

use periodic::PeriodicSchedule;
use service_probe::ServiceProbes;
use virtual_servers::Facts;

pub(crate) use virtual_servers::{Loads, VirtualServers};

/// The pause before a change of health triggers another reconcile. Check results arrive one by one,
/// and would otherwise keep this thread busy all the time.
const REST: Rest = Rest::new(4, Duration::from_secs(30)).at_least(Duration::from_millis(50));

pub(crate) struct Inputs {
    pub(crate) desired: watch::Receiver<Desired>,
    /// The last serial of `desired` that the kernel thread has applied.
    pub(crate) programmed: watch::Receiver<u64>,
    pub(crate) health: watch::Receiver<Health>,
    pub(crate) report: ReportSender,
    /// The last serial of `desired` for which programming the services has succeeded or failed.
    pub(crate) services_ready: watch::Sender<u64>,
    pub(crate) servers: VirtualServers,
}

/// Runs until the daemon closes the input channels.
pub(crate) async fn run(inputs: Inputs) {
    let mut thread = Services {
        applied: Facts::default(),
        balanced: Default::default(),
        retired: true,
        health_at: Instant::now(),
        has_new_health: false,
        needs_pass: false,
        periodic: PeriodicSchedule::new(Instant::now()),
        probes: ServiceProbes::default(),
        inputs,
    };
    thread.inputs.servers.clear_tables();
    thread.run().await;
    thread.inputs.servers.end();
}

struct Services {
    inputs: Inputs,
    probes: ServiceProbes,
    /// The desired state and health from which the services were last programmed.
    applied: Facts,
    /// A state, and its [`State::balanced_config`].
    balanced: (Arc<State>, Arc<Config>),
    /// Whether stale services have been deleted since the last full reconcile.
    retired: bool,
    /// The earliest time at which a change of health alone triggers a reconcile.
    health_at: Instant,
    has_new_health: bool,
    /// The balancer has asked for a full reconcile.
    needs_pass: bool,
    periodic: PeriodicSchedule,
}

impl Services {
    async fn run(&mut self) {
        loop {
            tokio::select! {
                biased;
                changed = self.inputs.desired.changed() => {
                    if changed.is_err() { return }
                    self.reconcile().await;
                }
                changed = self.inputs.programmed.changed() => {
                    if changed.is_err() { return }
                    self.retire();
                }
                () = self.inputs.servers.ruleset_changed() => {
                    if self.inputs.servers.handle_ruleset_change() {
                        self.needs_pass = true;
                        self.reconcile().await;
                    }
                }
                changed = self.inputs.health.changed(), if !self.has_new_health => {
                    if changed.is_err() { return }
                    self.has_new_health = true;
                }
                () = tokio::time::sleep_until(self.health_at), if self.has_new_health => self.reconcile().await,
                () = self.inputs.servers.needs_pass() => {
                    self.needs_pass = true;
                    self.reconcile().await;
                }
                () = tokio::time::sleep_until(self.periodic.due) => {
                    self.reconcile().await;
                    if self.inputs.servers.is_unused(&self.applied.0.state.config) {
                        self.periodic.rest(Instant::now());
                    }
                }
            }
        }
    }

    /// Reconciles the services, then lets the kernel thread bind their addresses.
    async fn reconcile(&mut self) {
        let begun = Instant::now();
        self.has_new_health = false;
        self.periodic.end_rest(begun + REST.shortest);
        let mut desired = self.inputs.desired.borrow_and_update().clone();
        self.use_balanced_config(&mut desired.state);
        let health = self.inputs.health.borrow_and_update().clone();
        let before = std::mem::replace(&mut self.applied, (desired, health));
        let (desired, health) = &self.applied;
        let servers = &mut self.inputs.servers;
        servers.handle_leases(desired, &before.0);
        servers.begin_restoring(desired, &before.0);
        let is_periodic = begun >= self.periodic.due;
        let is_full = servers.put_rules(desired, false)
            || !servers.amend(&self.applied, &before)
            || self.needs_pass
            || is_periodic;
        if is_full {
            servers.put(desired, health);
            self.retired = false;
            self.needs_pass = false;
        }
        let programmed_in = begun.elapsed();
        servers.restore_connections(desired, &before.0).await;
        // The wait is no work, and calls for no rest.
        let begun = Instant::now() - programmed_in;
        // By the report, the kernel thread decides whether to leave new VIPs to another director.
        if is_full && servers.impaired().next().is_some() {
            self.report_impaired(desired);
        }
        self.inputs.services_ready.send_replace(desired.serial);
        let servers = &mut self.inputs.servers;
        servers.follow_up(desired);
        if is_periodic {
            servers.put_rules(desired, true);
        }
        if is_full {
            // Before the probes, which take time: `ok-to-stop` must not count on this director meanwhile.
            self.inputs.report.send(Fact::BarredFallback(servers.barred(&desired.state.config)));
            self.probes.handle_state(&desired.state);
            self.report_impaired(desired);
        }
        self.retire();
        self.health_at = Instant::now() + REST.after(begun.elapsed());
        if is_periodic {
            self.periodic.handle_reconcile(begun.elapsed(), Instant::now());
        }
    }

    /// The result is kept, because a configuration counts as changed if its pointer differs.
    fn use_balanced_config(&mut self, state: &mut Arc<State>) {
        let (from, balanced) = &mut self.balanced;
        if !Arc::ptr_eq(&from.config, &state.config)
            || from.own_real_servers != state.own_real_servers
        {
            (*from, *balanced) = (state.clone(), state.balanced_config());
        }
        if !Arc::ptr_eq(balanced, &state.config) {
            Arc::make_mut(state).config = balanced.clone();
        }
    }

    /// Removes obsolete services, once the kernel thread has unbound their addresses.
    fn retire(&mut self) {
        if !self.retired && *self.inputs.programmed.borrow_and_update() >= self.applied.0.serial {
            self.inputs.servers.retire();
            self.inputs.servers.follow_up(&self.applied.0);
            self.retired = true;
        }
    }

    /// Reports to the leader each instance with a service that can't be served here.
    fn report_impaired(&self, Desired { state, open, .. }: &Desired) {
        // For groups that are open here, use the real result instead of the service probe's.
        let probed = self.probes.groups().filter(|(group, _)| !open.contains_key(group));
        let groups: BTreeMap<GroupId, &str> =
            probed.chain(self.inputs.servers.impaired()).collect();
        let why =
            |(name, group): (&String, _)| Some((name.clone(), (*groups.get(group)?).to_owned()));
        let failures = state.groups.iter().filter_map(why).collect();
        self.inputs.report.send(Fact::Services { failures, checked: self.probes.revision() });

        let of_held = |problems: BTreeMap<GroupId, Problem>| {
            let held = state.groups.iter().filter(|(_, group)| open.contains_key(group));
            held.filter_map(|(name, group)| Some((name.clone(), problems.get(group)?.clone())))
                .collect()
        };
        let Inputs { servers, report, .. } = &self.inputs;
        report.send(Fact::UnansweredServices(of_held(servers.unanswered())));
        report.send(Fact::Forwarding(servers.forwarding()));
        report.send(Fact::ServersWithoutVip(of_held(servers.without_vip())));
    }
}
