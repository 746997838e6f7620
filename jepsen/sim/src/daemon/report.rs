//! Simulates the threads that check a director's machine. They feed the product's own tracking
//! rules, bind probes and report writer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, Cause, GroupId, Revision};
use leasehold_node_core::host::tracking::{Facts, ItemState, Verdict, evaluate};
use leasehold_node_core::lease::member::Desired;
use leasehold_node_core::lease::report::{BindProbes, Fact};
use leasehold_node_lease::ReportSender;
use leasehold_node_lease::holding::Order;
use leasehold_raft::clock::boot_now;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use super::Parts;
use super::machine::interfaces;
use super::proposals::changes;
use crate::plant::Plant;
use crate::world::MachineFault;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a slow machine needs to program the services of a new lease.
const SLOW_SERVICES_TAKE: Duration = Duration::from_secs(3);

struct Checks {
    parts: Parts,
    report: ReportSender,
    orders: mpsc::Sender<Order>,
    probes: BindProbes,
    verdicts: BTreeMap<String, Verdict>,
    /// The latest revision, and when its checks end.
    checking: (Revision, BootNanos),
    /// The state of the latest revision whose checks have ended.
    checked: Option<Arc<State>>,
    fault: Option<MachineFault>,
    open: BTreeSet<GroupId>,
    /// The groups whose services are under way, or were refused.
    missing: BTreeSet<GroupId>,
    services_ready: watch::Sender<u64>,
    services_ready_at: BootNanos,
}

pub(super) async fn run(
    parts: Parts,
    report: ReportSender,
    orders: mpsc::Sender<Order>,
    desired: watch::Receiver<Desired>,
    services_ready: watch::Sender<u64>,
) {
    let (probes, verdicts, checking, checked, fault, open, services_ready_at) = Default::default();
    let mut checks = Checks {
        parts,
        report,
        orders,
        probes,
        verdicts,
        checking,
        checked,
        fault,
        open,
        missing: BTreeSet::new(),
        services_ready,
        services_ready_at,
    };
    loop {
        let desired = desired.borrow().clone();
        checks.poll(&desired, boot_now());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Checks {
    fn poll(&mut self, desired: &Desired, now: BootNanos) {
        let Desired { state, open, .. } = desired;
        let machine = self.parts.world.lock().kernels[self.parts.host()].machine;
        if state.config.instances.is_empty() {
            return;
        }
        if self.checking.0 == Revision::default() && !self.plants(Plant::BindNotTested) {
            self.probes.handle_start(&state.config, now.after(machine.checks_take));
        }
        if self.checking.0 != state.revision {
            self.checking = (state.revision, now.after(machine.checks_take));
        }
        if now >= self.checking.1 {
            self.checked = Some(state.clone());
        }
        let known = self.checked.as_deref().map_or(0, changes);
        let fault = if known >= machine.from_change { machine.fault } else { machine.before };
        if std::mem::replace(&mut self.fault, fault) == Some(MachineFault::BindFails)
            && fault.is_none()
        {
            // The operator's repair changes the interface.
            self.probes.handle_change(|_| true, now);
        }
        let held = state.groups.iter().filter(|(_, group)| open.contains_key(group));
        let held: BTreeMap<&String, &GroupId> = held.collect();
        let (up, without_neighbours) = interfaces(fault != Some(MachineFault::LinkDown));
        self.report.send(Fact::Interfaces { up, without_neighbours });
        self.check_binding(state, &held, now);
        self.check_tracking(state, &held);
        self.check_services(desired, now);
    }

    fn plants(&self, plant: Plant) -> bool {
        self.parts.plant == Some(plant)
    }

    fn checked_revision(&self, state: &State) -> Revision {
        let checked = self.checked.as_ref().map(|state| state.revision).unwrap_or_default();
        if self.plants(Plant::ChecksClaimedEarly) { state.revision } else { checked }
    }

    fn surrender(&self, group: GroupId) {
        // If the queue is full, the next poll repeats the order.
        let _ = self.orders.try_send(Order::Surrender(group, Cause::Unserviceable));
    }

    fn check_binding(&mut self, state: &State, held: &BTreeMap<&String, &GroupId>, now: BootNanos) {
        let (config, why) = (&state.config, "EPERM");
        let fails = self.fault == Some(MachineFault::BindFails);
        for name in held.keys() {
            match fails {
                true => self.probes.handle_lease_failure(name, config, why, now),
                false => self.probes.handle_served(name),
            }
        }
        for name in self.probes.due(now) {
            let outcome = if fails { Err(why.to_owned()) } else { Ok(()) };
            self.probes.handle_probe(&name, config, outcome, now);
        }
        let failures = self.probes.list().map(|(name, why)| (name.clone(), why.into())).collect();
        let (untested, own_addresses) = (self.probes.unprobed(), BTreeSet::new());
        self.report.send(Fact::Binding { failures, untested, own_addresses });
        if fails {
            held.values().for_each(|group| self.surrender(**group));
        }
    }

    fn check_tracking(&mut self, state: &State, held: &BTreeMap<&String, &GroupId>) {
        let dead = self.parts.world.lock().kernels[self.parts.host()].dead_service;
        let result = |name: &String| match self.fault {
            _ if self.checked.is_none() => ItemState::Unknown,
            _ if dead == Some(name) => ItemState::Failed("exited with 7".to_owned()),
            Some(MachineFault::ScriptFails(script)) if script == name => {
                ItemState::Failed("exited with 1".to_owned())
            }
            Some(MachineFault::ScriptCannotStart) => ItemState::Unusable("is missing".to_owned()),
            Some(_) | None => ItemState::Healthy,
        };
        let scripts = state.config.scripts.keys().map(|name| (name.clone(), result(name)));
        let facts = Facts { scripts: scripts.collect(), ..Facts::default() };
        self.verdicts = evaluate(&state.config, &self.parts.name, &facts, &self.verdicts);
        let (verdicts, revision) = (self.verdicts.clone(), self.checked_revision(state));
        self.report.send(Fact::Tracking {
            verdicts,
            revision,
            is_complete: true,
            awaited: revision,
        });
        let faulty = held.iter().filter(|(name, _)| self.verdicts[**name].must_release());
        faulty.for_each(|(_, group)| self.surrender(**group));
    }

    /// Programs the services of new leases. A refusal is reported until the fault ends.
    fn check_services(&mut self, Desired { state, open, serial, .. }: &Desired, now: BootNanos) {
        let open: BTreeSet<GroupId> = open.keys().copied().collect();
        let new = &open - &std::mem::replace(&mut self.open, open.clone());
        if self.fault == Some(MachineFault::ServicesSlow) && !new.is_empty() {
            self.services_ready_at = now.after(SLOW_SERVICES_TAKE);
        }
        let is_busy = now < self.services_ready_at;
        match is_busy || self.fault == Some(MachineFault::ServicesRefused) {
            true => self.missing.extend(&new),
            false => self.missing.clear(),
        }
        self.parts.world.lock().kernels[self.parts.host()].lacks_services = &self.missing & &open;
        if !is_busy || self.plants(Plant::LateServicesAlwaysReported) {
            let fails = self.fault == Some(MachineFault::ServicesFail);
            let all =
                state.groups.iter().filter(|(_, group)| fails || self.missing.contains(group));
            let failures = all.map(|(name, _)| (name.clone(), "no scheduler".to_owned())).collect();
            self.report.send(Fact::Services { failures, checked: self.checked_revision(state) });
            self.services_ready
                .send_if_modified(|ready| std::mem::replace(ready, *serial) != *serial);
        }
    }
}
