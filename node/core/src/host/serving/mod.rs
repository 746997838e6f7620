//! Decides which VIPs to bind, announce, unbind and forward, as leases open and close. Each group
//! goes through its own [`Step`]s. In a cloud, each of its instances then has an [`attachment`].
//!
//! After each event, the caller asks which groups [give way](Serving::give_way). It then takes a [`Pass`]
//! from [`begin_pass`](Serving::begin_pass), applies it to the kernel, and returns it to
//! [`end_pass`](Serving::end_pass). A pass covers only the groups that have changed. An *audit* is a
//! pass that covers everything, and so repairs outside changes.

pub mod attachment;
mod group;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane_core::plan::Binding;
use leasehold_model::{BootNanos, Epoch, GroupId, MemberReport, Zoned};

use crate::lease::member::{ANNOUNCED_WITHIN, BalancedGroups, Desired, MISSING_SERVICES, yields};
use crate::placement::timers::{SLOW_SERVICES_WAITS, services_within};
use group::Group;

pub use group::{ServicesWait, Step};

/// An audit comes at every tick, and a tick later for each this many VIPs. So audits cost about the
/// same however many VIPs there are. Most outside changes cause an event, and so an audit at once.
const VIPS_PER_TICK: usize = 64;
const TICKS_SKIPPED_MAX: usize = 29;

#[derive(Debug, Default)]
pub struct Serving {
    desired: Desired,
    /// The groups that are open, or may still have addresses.
    groups: BTreeMap<GroupId, Group>,
    /// The VIPs that the passes have left bound.
    bound: BTreeSet<Zoned>,
    /// The VIPs that were just unbound, each with the time from which its packets are forwarded.
    /// See [`ANNOUNCED_WITHIN`].
    just_unbound: BTreeMap<Zoned, BootNanos>,
    /// The last serial whose services are programmed.
    services_ready: u64,
    balanced: BalancedGroups,
    /// What the next pass must cover.
    due_groups: BTreeSet<GroupId>,
    due_vips: BTreeSet<Zoned>,
    needs_audit: bool,
    /// The configuration has changed since the last audit. That alone needs no pass before the next
    /// tick, but any pass is then an audit.
    has_new_config: bool,
    may_yield: bool,
    ticks_until_audit: usize,
}

/// Work for the kernel: of `vips`, exactly `bindings` must be bound.
#[derive(Clone, Debug)]
pub struct Pass {
    /// Whether the kernel's state must be read, and not be taken as earlier passes left it.
    pub is_audit: bool,
    pub groups: BTreeSet<GroupId>,
    /// The caller removes each binding that it withholds or fails to bind.
    pub bindings: Vec<Binding>,
    pub vips: Arc<BTreeSet<Zoned>>,
}

#[derive(Clone, Copy, Debug)]
pub enum PassOutcome<'a> {
    /// `newly_bound` has the VIPs that the kernel lacked.
    Applied { newly_bound: &'a [Zoned] },
    /// Old addresses may still be bound, and any of the pass's bindings may be new.
    Failed,
}

/// What remains to be done after a pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AfterPass {
    pub announce: Vec<Binding>,
    /// The VIPs that were bound before the pass, and are not any more.
    pub unbound: Vec<Zoned>,
    /// The VIPs of the pass whose packets this machine may forward to their holders.
    pub forward: BTreeSet<Zoned>,
}

impl Serving {
    /// The first pass is an audit, because an earlier run of the daemon may have left anything.
    #[must_use]
    pub fn new() -> Self {
        Self { needs_audit: true, ..Self::default() }
    }

    pub fn handle_desired(&mut self, desired: Desired, ttl: Duration, now: BootNanos) {
        let before = std::mem::replace(&mut self.desired, desired);
        let Desired { serial, open, owned, state, awaited } = &self.desired;
        self.needs_audit |= *owned != before.owned || *awaited > before.serial;
        if !Arc::ptr_eq(&state.config, &before.state.config) {
            self.has_new_config = true;
            self.may_yield = state.config.instances.values().any(yields);
        }
        let lacks_services =
            !state.config.virtual_servers.is_empty() && self.services_ready < *serial;
        let [until, at_last] =
            [1, SLOW_SERVICES_WAITS].map(|waits| now.after(services_within(ttl) * waits));
        let wait = ServicesWait { serial: *serial, until, at_last };
        for (&group, _, plan) in open.since(&before.open) {
            let mut has_new_vip = false;
            for vip in plan.into_iter().flat_map(|plan| plan.vips()) {
                has_new_vip |= !self.bound.contains(&vip);
                self.just_unbound.remove(&vip);
            }
            let waits = has_new_vip && lacks_services && self.balanced.contains(state, group);
            let wait = waits.then_some(wait);
            self.groups.entry(group).or_default().handle_plan(plan, wait);
            self.due_groups.insert(group);
        }
    }

    /// Records that programming the services of the desired state `serial` has succeeded or failed.
    pub fn handle_services_ready(&mut self, serial: u64) {
        self.services_ready = serial;
        for (id, group) in &mut self.groups {
            if group.wait().is_some_and(|wait| wait.serial <= serial) {
                group.step = Step::Binding;
                self.due_groups.insert(*id);
            }
        }
    }

    /// Returns the instances whose services have just turned out to be late. Report them before
    /// [`give_way`](Self::give_way).
    pub fn handle_timeout(&mut self, now: BootNanos) -> BTreeSet<String> {
        let forwarded = self.just_unbound.extract_if(.., |_, from| *from <= now);
        self.due_vips.extend(forwarded.map(|(vip, _)| vip));
        let mut late = BTreeSet::new();
        for (id, group) in &mut self.groups {
            let Some(wait) = group.wait().filter(|wait| wait.until <= now) else { continue };
            let waits_on =
                now < wait.at_last && group.may_give_way(self.desired.open.get(id), &self.bound);
            group.step = match waits_on {
                true => Step::AwaitingServices(ServicesWait { until: wait.at_last, ..wait }),
                false => Step::Binding,
            };
            late.insert(*id);
        }
        if late.is_empty() {
            return BTreeSet::new();
        }
        self.due_groups.extend(&late);
        let late = self.desired.state.groups.iter().filter(|(_, group)| late.contains(group));
        late.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the groups whose leases must be given up, because this director's `report` says that
    /// their services are missing. Their VIPs stay unbound, so clients wait and are not refused. A
    /// failure must be in the report before its serial is [ready](Self::handle_services_ready).
    pub fn give_way(&mut self, report: &MemberReport) -> BTreeSet<GroupId> {
        let Desired { state, open, .. } = &self.desired;
        let all = report.conditions.iter();
        let missing = all.filter(|(_, condition)| MISSING_SERVICES.contains(&condition.code));
        for id in missing.filter_map(|(instance, _)| state.groups.get(instance?)) {
            let group = self.groups.get_mut(id);
            if let Some(group) = group.filter(|it| it.may_give_way(open.get(id), &self.bound)) {
                group.step = Step::GivingWay;
            }
        }
        let leaving = self.groups.iter().filter(|(_, group)| group.step == Step::GivingWay);
        leaving.map(|(id, _)| *id).collect()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        let waits = self.groups.values().filter_map(Group::wait).map(|wait| wait.until);
        waits.chain(self.just_unbound.values().copied()).min()
    }

    /// Call this once a second. Returns whether an audit is due, as it is until all groups are served.
    pub fn handle_tick(&mut self) -> bool {
        let is_served = self.groups.values().all(|group| group.step == Step::Serving);
        self.needs_audit |= self.ticks_until_audit == 0 || self.has_new_config || !is_served;
        self.ticks_until_audit = self.ticks_until_audit.saturating_sub(1);
        self.needs_audit
    }

    /// Makes the next pass an audit.
    pub fn request_audit(&mut self) {
        self.needs_audit = true;
    }

    /// Whether the kernel may differ from the desired state in a way that a pass would change.
    #[must_use]
    pub fn needs_pass(&self) -> bool {
        self.needs_audit || !self.due_groups.is_empty() || !self.due_vips.is_empty()
    }

    /// The next pass. If it is not returned to [`end_pass`](Self::end_pass), its work stays due.
    #[must_use]
    pub fn begin_pass(&self) -> Pass {
        let is_audit = self.needs_audit || self.has_new_config;
        let (groups, vips) = if is_audit {
            (self.groups.keys().copied().collect(), self.desired.owned.clone())
        } else {
            let vips = self.due_groups.iter().flat_map(|group| &self.groups[group].vips);
            let still_owned = self.due_vips.intersection(&self.desired.owned);
            (self.due_groups.clone(), Arc::new(vips.chain(still_owned).copied().collect()))
        };
        let bindings = self.planned(&groups).filter(|binding| {
            !self.groups[&binding.group].holds_back() || self.bound.contains(&binding.vip())
        });
        let bindings = bindings.cloned().collect();
        Pass { is_audit, groups, bindings, vips }
    }

    /// Records the result of the pass that was begun last. No event may lie in between.
    pub fn end_pass(&mut self, pass: &Pass, outcome: PassOutcome<'_>, now: BootNanos) -> AfterPass {
        let bound: BTreeSet<Zoned> = pass.bindings.iter().map(Binding::vip).collect();
        let wanted: BTreeSet<Zoned> = self.planned(&pass.groups).map(Binding::vip).collect();
        let (has_failed, newly_bound) = match outcome {
            PassOutcome::Applied { newly_bound } => (false, newly_bound.iter().copied().collect()),
            PassOutcome::Failed => (true, bound.clone()),
        };
        let announce = pass.bindings.iter().filter(|binding| {
            newly_bound.contains(&binding.vip())
                || !self.bound.contains(&binding.vip())
                || self.groups[&binding.group].announced != self.desired.epoch(binding.group)
        });
        let announce = announce.cloned().collect();
        let mut unbound = Vec::new();
        for id in &pass.groups {
            let Some(group) = self.groups.get_mut(id) else { continue };
            for vip in group.vips.iter().filter(|vip| !bound.contains(vip)) {
                if !self.bound.remove(vip) {
                    continue;
                }
                unbound.push(*vip);
                if !wanted.contains(vip) {
                    self.just_unbound.insert(*vip, now.after(ANNOUNCED_WITHIN));
                }
            }
            match self.desired.open.get(id) {
                Some(plan) => group.handle_pass(plan, |vip| bound.contains(vip)),
                None if has_failed => {}
                None => drop(self.groups.remove(id)),
            }
        }
        self.bound.extend(bound);
        (self.due_groups, self.due_vips) = Default::default();
        (self.needs_audit, self.has_new_config) = (has_failed, false);
        if pass.is_audit {
            self.ticks_until_audit = (pass.vips.len() / VIPS_PER_TICK).min(TICKS_SKIPPED_MAX);
        }
        let is_elsewhere =
            |vip: &&Zoned| !wanted.contains(vip) && !self.just_unbound.contains_key(vip);
        AfterPass {
            announce,
            unbound,
            forward: pass.vips.iter().filter(is_elsewhere).copied().collect(),
        }
    }

    #[must_use]
    pub fn desired(&self) -> &Desired {
        &self.desired
    }

    /// Whether any instance has `foreign_master = yield`.
    #[must_use]
    pub fn may_yield(&self) -> bool {
        self.may_yield
    }

    /// The VIPs that the passes have left bound.
    #[must_use]
    pub fn bound(&self) -> &BTreeSet<Zoned> {
        &self.bound
    }

    /// `None` if the group is closed, and has no address here.
    #[must_use]
    pub fn step(&self, group: GroupId) -> Option<Step> {
        self.groups.get(&group).map(|group| group.step)
    }

    /// The epoch of the group's open lease, once all its VIPs have been bound under that lease.
    #[must_use]
    pub fn taken_epoch(&self, group: GroupId) -> Option<Epoch> {
        self.groups.get(&group)?.taken
    }

    fn planned<'a>(&'a self, groups: &'a BTreeSet<GroupId>) -> impl Iterator<Item = &'a Binding> {
        let plans = groups.iter().filter_map(|group| self.desired.open.get(group));
        plans.flat_map(|plan| &plan.bindings)
    }
}
