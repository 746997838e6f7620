//! The simulated kernels, and the invariant check that runs after every change to a kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use leasehold_model::{BootNanos, Epoch, GroupId};
use leasehold_node_core::lease::member::CLOSED;
use serde_json::{Value, json};

use crate::arbiter::Store;
use crate::clock::Clock;
use crate::cloud::Provider;
use crate::keepalived::Routers;
use crate::plant::Plant;
use crate::receiver::Receiver;
use crate::trace::Trace;

/// A healthy kernel binds addresses instantly. A delay would hide overlaps shorter than the delay.
pub(crate) const QUICK: Duration = Duration::ZERO;

/// A clock's reading when the daemon starts after a reboot, in nanoseconds.
const BOOTED: u64 = 10_000_000_000;
const CLOCKS_APART: u64 = 1_000_000_000_000;

/// A fault of a director's machine. The daemon keeps running, and has to report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MachineFault {
    /// The link to the clients is down. The members' network works.
    LinkDown,
    BindFails,
    ScriptFails(&'static str),
    ScriptCannotStart,
    ServicesFail,
    /// The services of a new lease are programmed late.
    ServicesSlow,
    /// The kernel refuses the services of a new lease, which no probe foresees.
    ServicesRefused,
    /// A firewall drops the service, which only the other members can see.
    DropsClients,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MachineState {
    pub(crate) fault: Option<MachineFault>,
    /// The number of the configuration change that brings `fault`, and the fault until then.
    pub(crate) from_change: u64,
    pub(crate) before: Option<MachineFault>,
    /// How long the daemon needs to check a new configuration.
    pub(crate) checks_take: Duration,
}

/// The state of one host's kernel.
#[derive(Debug)]
pub(crate) struct Kernel {
    pub(crate) clock: Clock,
    /// The addresses behind the fence. Each address maps to its group, and has that group's
    /// deadline.
    pub(crate) vips: BTreeMap<IpAddr, GroupId>,
    /// Each group's deadline, on the host's own clock, and the epoch of its lease.
    deadlines: BTreeMap<GroupId, (BootNanos, Epoch)>,
    bound: BTreeSet<IpAddr>,
    pub(crate) binds_in: Duration,
    /// Whether the host's daemon believes that it is the leader.
    pub(crate) leads: bool,
    pub(crate) machine: MachineState,
    /// The groups with an open lease whose services are slow or refused.
    pub(crate) lacks_services: BTreeSet<GroupId>,
    /// The script that tracks a service which has died.
    pub(crate) dead_service: Option<&'static str>,
}

impl Kernel {
    /// The clocks start far apart, so that no two hosts have similar readings.
    pub(crate) fn new(host: usize) -> Self {
        Self {
            clock: Clock::new((host as u64 + 1) * CLOCKS_APART),
            vips: BTreeMap::new(),
            deadlines: BTreeMap::new(),
            bound: BTreeSet::new(),
            binds_in: QUICK,
            leads: false,
            machine: MachineState::default(),
            lacks_services: BTreeSet::new(),
            dead_service: None,
        }
    }
}

/// A violated guarantee.
#[derive(Clone, Debug)]
pub struct Violation {
    /// When the violation happened, in nanoseconds of simulation time.
    pub at: u64,
    pub what: String,
}

pub(crate) struct World {
    /// The simulation time, in nanoseconds.
    pub(crate) now: u64,
    pub(crate) kernels: Vec<Kernel>,
    pub(crate) trace: Trace,
    pub(crate) violation: Option<Violation>,
    plant: Option<Plant>,
    /// The run injects faults of machines instead of faults of daemons and the network.
    pub(crate) tests_placement: bool,
    pub(crate) cloud: Option<Provider>,
    pub(crate) arbiter: Option<Store>,
    pub(crate) receiver: Option<Receiver>,
    pub(crate) keepalived: Option<Routers>,
    /// For each group: the latest epoch under which a host opened its fence, and that host.
    pub(crate) opened: BTreeMap<GroupId, (Epoch, usize)>,
    /// Every group that is or was a director's share of a shared instance.
    pub(crate) shares: BTreeSet<GroupId>,
    /// The pairs of hosts whose histories differ, the lower index first. `None` unless the operator
    /// has done something that can make a fork.
    pub(crate) forks: Option<BTreeSet<(usize, usize)>>,
    pub(crate) events: u64,
    pub(crate) tally: BTreeMap<&'static str, u64>,
}

/// A handle on the world that all hosts share. All hosts run on one thread.
#[derive(Clone)]
pub(crate) struct Shared(Arc<Mutex<World>>);

impl Shared {
    pub(crate) fn new(hosts: usize, plant: Option<Plant>, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(World {
            now: 0,
            kernels: (0..hosts).map(Kernel::new).collect(),
            trace,
            violation: None,
            plant,
            tests_placement: false,
            cloud: None,
            arbiter: None,
            receiver: None,
            keepalived: None,
            opened: BTreeMap::new(),
            shares: BTreeSet::new(),
            forks: None,
            events: 0,
            tally: BTreeMap::new(),
        })))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl World {
    pub(crate) fn note(&mut self, host: usize, what: &'static str, more: &Value) {
        *self.tally.entry(what).or_default() += 1;
        let now = self.now;
        self.trace.note(now, host, what, more);
    }

    pub(crate) fn routers(&mut self) -> &mut Routers {
        self.keepalived.as_mut().expect("the run tests the migration")
    }

    pub(crate) fn report_violation(&mut self, what: String) {
        self.note(0, "violation", &json!(what));
        let at = self.now;
        self.violation.get_or_insert(Violation { at, what });
    }

    /// Replaces the addresses behind `host`'s fence with `vips`.
    pub(crate) fn set_vips(&mut self, host: usize, vips: BTreeMap<IpAddr, GroupId>) {
        if self.kernels[host].vips != vips {
            self.note(host, "vips", &json!(vips));
            self.kernels[host].vips = vips;
            self.check_invariants();
        }
    }

    pub(crate) fn open_until(
        &mut self,
        host: usize,
        (group, epoch): (GroupId, Epoch),
        deadline: BootNanos,
    ) {
        let kernel = &mut self.kernels[host];
        let first = kernel.deadlines.insert(group, (deadline, epoch)).is_none();
        let (now, until) = (self.now, kernel.clock.when(deadline.0));
        let data = json!({"group": group, "epoch": epoch, "until_us": until / 1000});
        self.note(host, if first { "open" } else { "renew" }, &data);
        // A restore takes the epochs back with the log.
        if until > now && self.forks.is_none() {
            let latest = self.opened.get(&group).copied();
            if latest.is_some_and(|(last, by)| epoch < last || (epoch == last && by != host)) {
                self.report_violation(format!(
                    "host {host} opened the fence of group {group} with stale epoch {epoch}; \
                     latest (epoch, host): {latest:?}"
                ));
            }
            self.opened.insert(group, (epoch, host));
        }
        self.check_invariants();
    }

    pub(crate) fn close(&mut self, host: usize, group: GroupId, why: &str) {
        self.kernels[host].deadlines.remove(&group);
        self.note(host, "close", &json!({"group": group, "why": why}));
    }

    pub(crate) fn close_all(&mut self, host: usize, why: &str) {
        self.kernels[host].deadlines.clear();
        self.kernels[host].bound.clear();
        self.note(host, "close_all", &json!(why));
    }

    /// Binds `wanted`, and unbinds the other addresses of `scope`.
    pub(crate) fn bind(
        &mut self,
        host: usize,
        scope: impl Iterator<Item = IpAddr>,
        wanted: impl Iterator<Item = IpAddr>,
    ) {
        let mut bound = &self.kernels[host].bound - &scope.collect();
        bound.extend(wanted);
        if self.kernels[host].bound != bound {
            self.note(host, "bound", &json!(bound));
            self.kernels[host].bound = bound;
            self.check_invariants();
        }
    }

    /// Powers a host off, which clears its fence and addresses and resets its clock.
    pub(crate) fn power_off(&mut self, host: usize) {
        let kernel = &mut self.kernels[host];
        kernel.vips.clear();
        kernel.deadlines.clear();
        kernel.bound.clear();
        kernel.clock.restart(self.now, BOOTED);
        if let Some(unit) = self.keepalived.as_mut().and_then(|all| all.units.get_mut(host)) {
            unit.power_off();
        }
    }

    /// The leases that `host`'s fence has a deadline for.
    pub(crate) fn leases_of(&self, host: usize) -> Vec<(GroupId, Epoch)> {
        self.kernels[host].deadlines.iter().map(|(group, (_, epoch))| (*group, *epoch)).collect()
    }

    pub(crate) fn are_forked(&self, first: usize, second: usize) -> bool {
        let pair = (first.min(second), first.max(second));
        self.forks.as_ref().is_some_and(|forks| forks.contains(&pair))
    }

    /// An address for which both hosts answer.
    pub(crate) fn duplicate(&self, first: usize, second: usize) -> Option<IpAddr> {
        let mut bound = self.kernels[first].bound.iter().copied();
        bound.find(|address| self.answers(first, *address) && self.answers(second, *address))
    }

    /// Whether the clients of `address` get their service from `host`.
    pub(crate) fn serves(&self, host: usize, address: IpAddr) -> bool {
        let master = self.keepalived.as_ref().and_then(|all| all.masters.get(&address));
        let by_keepalived =
            master == Some(&host) && !self.kernels[host].vips.contains_key(&address);
        (by_keepalived || self.answers(host, address))
            && self.kernels[host].machine.fault != Some(MachineFault::DropsClients)
    }

    pub(crate) fn answers(&self, host: usize, address: IpAddr) -> bool {
        let kernel = &self.kernels[host];
        let is_cut =
            matches!(kernel.machine.fault, Some(MachineFault::LinkDown | MachineFault::BindFails));
        if is_cut || !kernel.bound.contains(&address) {
            return false;
        }
        match kernel.vips.get(&address) {
            None => true,
            Some(&CLOSED) => false,
            Some(group) => {
                let skipped = self.plant == Some(Plant::FenceSkipped);
                let now = kernel.clock.at(self.now);
                kernel.deadlines.get(group).is_some_and(|(until, _)| skipped || until.0 > now)
            }
        }
    }

    /// The hosts that currently answer for `address`.
    pub(crate) fn answerers(&self, address: IpAddr) -> Vec<usize> {
        (0..self.kernels.len()).filter(|host| self.answers(*host, address)).collect()
    }

    fn check_invariants(&mut self) {
        self.events += 1;
        let bound: BTreeSet<IpAddr> =
            self.kernels.iter().flat_map(|kernel| kernel.bound.iter().copied()).collect();
        for address in bound {
            let answerers = self.answerers(address);
            let unfenced = |host: &&usize| !self.kernels[**host].vips.contains_key(&address);
            if let Some(host) = answerers.iter().find(unfenced) {
                self.report_violation(format!(
                    "host {host} has bound {address}, which its fence does not cover"
                ));
            }
            let shares = |host: &usize| {
                self.kernels[*host]
                    .vips
                    .get(&address)
                    .is_some_and(|group| self.shares.contains(group))
            };
            // `histories.rs` judges the hosts of different histories.
            let has_rival = |host: &usize| {
                answerers.iter().any(|other| other != host && !self.are_forked(*host, *other))
            };
            if answerers.len() > 1 && answerers.iter().all(shares) {
                *self.tally.entry("shared").or_default() += 1;
            } else if answerers.iter().any(|host| !shares(host) && has_rival(host)) {
                self.report_violation(format!(
                    "hosts {answerers:?} answer for {address} at the same time"
                ));
            }
        }
    }
}
