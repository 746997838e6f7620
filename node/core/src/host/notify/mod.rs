//! Turns this director's state into keepalived's notifications, in order and without duplicates.
//!
//! The daemon gives the [`Notifier`] fresh [`Facts`] whenever they may have changed, and polls it
//! for [`Transition`]s. MASTER always follows BACKUP. If a lease was lost and granted again between
//! two snapshots, scripts see BACKUP and then MASTER, so they always learn the current epoch. At
//! each step a sync group is reported after its members.
//!
//! A name comes or goes without FAULT or BACKUP if its lease goes on as before, because the scripts
//! of those states often stop the service behind the VIP. For the same reason, nothing is
//! reported of a unit that is left to keepalived, and its takeover begins with MASTER.

mod facts;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::IpAddr;

use leasehold_model::{Epoch, GroupId};

pub use facts::{Facts, Held, LeftTo, MemberFacts, UnitFacts};

/// What a transition is about. Instances sort first because they are reported before groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Instance,
    Group,
}

/// The state or event of a transition, as keepalived names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Master,
    Backup,
    Fault,
    Stop,
    Deleted,
    /// An event, not a state: an advert of lower priority arrived while this director was MASTER.
    MasterRxLowerPri,
    /// An event, not a state: the effective priority changed.
    MasterPriority,
    BackupPriority,
}

/// One notification for scripts, FIFOs, mail and webhooks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transition {
    pub kind: Kind,
    pub name: String,
    pub state: State,
    /// The director's effective priority for the instance; 0 for a group.
    pub priority: u8,
    /// The epoch of this director's current or last lease; 0 if it has held no lease since startup.
    pub epoch: Epoch,
    /// A human-readable reason.
    pub cause: String,
}

impl Kind {
    /// The word that scripts and FIFOs receive.
    #[must_use]
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Instance => "INSTANCE",
            Self::Group => "GROUP",
        }
    }
}

impl State {
    /// The word that scripts and FIFOs receive.
    #[must_use]
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Master => "MASTER",
            Self::Backup => "BACKUP",
            Self::Fault => "FAULT",
            Self::Stop => "STOP",
            Self::Deleted => "DELETED",
            Self::MasterRxLowerPri => "MASTER_RX_LOWER_PRI",
            Self::MasterPriority => "MASTER_PRIORITY",
            Self::BackupPriority => "BACKUP_PRIORITY",
        }
    }
}

impl fmt::Display for Transition {
    /// The line written to a FIFO, without the newline: `INSTANCE "web" MASTER 100`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, name, state, priority, .. } = self;
        write!(f, "{} \"{name}\" {} {priority}", kind.keyword(), state.keyword())
    }
}

/// The lasting states, as opposed to the events in [`State`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StableState {
    Master,
    Backup,
    Fault,
}

impl StableState {
    fn state(self) -> State {
        match self {
            Self::Master => State::Master,
            Self::Backup => State::Backup,
            Self::Fault => State::Fault,
        }
    }
}

/// The last reported state of an instance or group.
#[derive(Clone, Debug, Default)]
struct LastNotified {
    lease: Option<GroupId>,
    vips: Vec<IpAddr>,
    state: Option<StableState>,
    epoch: Epoch,
    priority: u8,
    notifies_deletion: bool,
}

impl LastNotified {
    /// Whether `unit`, which has the same lease, still covers what this name stood for. An
    /// instance goes on only under one of the `new_names`.
    fn goes_on_in(&self, kind: Kind, unit: &UnitFacts, new_names: &BTreeSet<&String>) -> bool {
        let renamed = unit.members.iter().filter(|member| new_names.contains(&member.name));
        let mut vips = renamed.flat_map(|member| &member.vips);
        match kind {
            Kind::Instance => vips.any(|vip| self.vips.contains(vip)),
            Kind::Group => unit.group.is_some() || !self.notifies_deletion,
        }
    }

    fn is_at(&self, target: &Target) -> bool {
        self.state == Some(target.state)
            && (target.state != StableState::Master || self.epoch == target.epoch)
    }

    fn transition(&self, key: &(Kind, String), state: State, cause: &str) -> Transition {
        let (kind, name) = key.clone();
        let cause = cause.to_owned();
        Transition { kind, name, state, priority: self.priority, epoch: self.epoch, cause }
    }
}

/// The current state of a sync group or lone instance, and its cause.
struct Target {
    state: StableState,
    epoch: Epoch,
    cause: String,
}

/// Compares each snapshot with the last reported states and queues the differences.
#[derive(Debug, Default)]
pub struct Notifier {
    notified: BTreeMap<(Kind, String), LastNotified>,
    /// The instances and groups that were reported as STOP, which is final.
    stopped: BTreeSet<(Kind, String)>,
    /// The instances and groups that are left to another router, and so have no state.
    left: BTreeMap<(Kind, String), LeftTo>,
    queue: VecDeque<Transition>,
}

impl Notifier {
    /// Queues the transitions that lead to `facts`. An unchanged snapshot queues nothing.
    pub fn handle_facts(&mut self, facts: &Facts) {
        self.follow_leases(facts);
        self.notify_deletions(facts);
        self.handle_some_facts(facts);
    }

    /// Like [`handle_facts`](Self::handle_facts), but the units that `facts` lacks are unchanged.
    pub fn handle_some_facts(&mut self, facts: &Facts) {
        for unit in &facts.units {
            match unit.left {
                Some(to) => self.leave_unit(unit, to, facts.stopping),
                None => {
                    self.resume_unit(unit);
                    self.notify_unit(unit, facts.stopping);
                }
            }
        }
    }

    /// The instances of which nothing is reported, because they are left to another router.
    pub fn left_instances(&self) -> impl Iterator<Item = &str> {
        self.left.keys().filter(|(kind, _)| *kind == Kind::Instance).map(|(_, name)| name.as_str())
    }

    /// Whether every unit is left to another router, and no last transition is waiting.
    #[must_use]
    pub fn has_left_all(&self) -> bool {
        !self.left.is_empty() && self.is_stopped()
    }

    fn leave_unit(&mut self, unit: &UnitFacts, to: LeftTo, stopping: bool) {
        let keys: Vec<_> = unit.keys().map(|(kind, name)| (kind, name.to_owned())).collect();
        match (to, keys.iter().find_map(|key| self.notified.get(key)?.state)) {
            (LeftTo::Unknown, Some(_)) => return self.notify_unit(unit, stopping),
            // What MASTER has started must not go on beside the other host's service.
            (LeftTo::OtherHost, Some(StableState::Master)) => self.notify_unit(unit, stopping),
            (_, _) => {}
        }
        for key in keys {
            self.notified.remove(&key);
            let known = self.left.entry(key).or_insert(to);
            *known = to.max(*known);
        }
    }

    /// Lets a unit that this director has taken over from another router skip BACKUP.
    fn resume_unit(&mut self, unit: &UnitFacts) {
        for (kind, name) in unit.keys() {
            let key = (kind, name.to_owned());
            if self.left.remove(&key) > Some(LeftTo::Unknown) && unit.held.is_some() {
                self.notified.entry(key).or_default().state = Some(StableState::Backup);
            }
        }
    }

    /// Handles an advert from outside the cluster whose priority is lower than this director's.
    pub fn handle_lower_advert(&mut self, instance: &str) {
        let key = (Kind::Instance, instance.to_owned());
        // This director may have lost the lease before the advert was handled.
        if let Some(notified) = self.notified.get(&key)
            && notified.state == Some(StableState::Master)
        {
            let cause = "an advert of lower priority came from outside the cluster";
            self.queue.push_back(notified.transition(&key, State::MasterRxLowerPri, cause));
        }
    }

    /// The next notification to deliver.
    pub fn poll_transition(&mut self) -> Option<Transition> {
        self.queue.pop_front()
    }

    /// Whether every instance and group has stopped or been deleted, and the queue is empty.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.notified.is_empty() && self.queue.is_empty()
    }

    /// Forgets the former names of each lease, and lets the new names of a held lease skip BACKUP.
    fn follow_leases(&mut self, facts: &Facts) {
        let masters = self.notified.values().filter(|last| last.state == Some(StableState::Master));
        let served: BTreeSet<_> =
            masters.filter_map(|last| Some((last.lease?, last.epoch))).collect();
        let units: BTreeMap<_, _> =
            facts.units.iter().filter_map(|unit| Some((unit.lease?, unit))).collect();
        let names = facts.units.iter().flat_map(|unit| &unit.members).map(|member| &member.name);
        let new_names: BTreeSet<_> = names
            .filter(|&name| !self.notified.contains_key(&(Kind::Instance, name.clone())))
            .collect();
        self.notified.retain(|(kind, name), last| {
            last.lease.and_then(|lease| units.get(&lease)).is_none_or(|unit| {
                unit.keys().any(|key| key == (*kind, name))
                    || !last.goes_on_in(*kind, unit, &new_names)
            })
        });
        for (lease, unit) in units {
            if unit.held.as_ref().is_some_and(|held| served.contains(&(lease, held.epoch))) {
                for (kind, name) in unit.keys() {
                    let last = self.notified.entry((kind, name.to_owned())).or_default();
                    last.state.get_or_insert(StableState::Backup);
                }
            }
        }
    }

    fn notify_deletions(&mut self, facts: &Facts) {
        let present: BTreeSet<(Kind, &str)> =
            facts.units.iter().flat_map(UnitFacts::keys).collect();
        let is_gone = |key: &(Kind, String)| !present.contains(&(key.0, key.1.as_str()));
        self.stopped.retain(|key| !is_gone(key));
        self.left.retain(|key, _| !is_gone(key));
        let gone: Vec<_> = self.notified.extract_if(.., |key, _| is_gone(key)).collect();
        for (key, notified) in gone {
            if !notified.notifies_deletion && notified.state == Some(StableState::Fault) {
                // FAULT was reported already.
                continue;
            }
            let state = if notified.notifies_deletion { State::Deleted } else { State::Fault };
            self.queue.push_back(notified.transition(
                &key,
                state,
                "removed from the configuration",
            ));
        }
    }

    fn notify_unit(&mut self, unit: &UnitFacts, stopping: bool) {
        let keys = unit.entries();
        if stopping && unit.held.is_none() {
            for (key, member) in keys {
                if let Some(mut notified) = self.notified.remove(&key) {
                    notified.priority = member.priority;
                    self.queue.push_back(notified.transition(
                        &key,
                        State::Stop,
                        "the daemon is stopping",
                    ));
                }
                self.stopped.insert(key);
            }
            return;
        }
        let target = target(unit);
        self.notify_priorities(unit.lease, &keys, &target);
        // A missing result neither begins a fault nor ends it.
        let is_in_fault = |(key, _): &(_, _)| {
            self.notified.get(key).is_some_and(|last| last.state == Some(StableState::Fault))
        };
        let is_pending = unit.members.iter().any(|member| member.is_pending);
        if target.state == StableState::Backup && is_pending && keys.iter().any(is_in_fault) {
            return;
        }
        // MASTER is reached through BACKUP; the other states directly.
        let steps: &[StableState] = match target.state {
            StableState::Master => &[StableState::Backup, StableState::Master],
            StableState::Backup => &[StableState::Backup],
            StableState::Fault => &[StableState::Fault],
        };
        for step in steps {
            for (key, _) in &keys {
                self.step(key, *step, &target);
            }
        }
    }

    /// Updates the stored priorities. A priority change gets its own notification only if the state
    /// stays the same. The notification of a state change already includes the priority.
    fn notify_priorities(
        &mut self,
        lease: Option<GroupId>,
        keys: &[((Kind, String), MemberFacts)],
        target: &Target,
    ) {
        for (key, member) in keys {
            if self.stopped.contains(key) {
                continue;
            }
            let notified = self.notified.entry(key.clone()).or_default();
            notified.lease = lease;
            notified.vips.clone_from(&member.vips);
            notified.notifies_deletion = member.notifies_deletion;
            let changed =
                std::mem::replace(&mut notified.priority, member.priority) != member.priority;
            if !(changed && notified.is_at(target) && member.notifies_priority) {
                continue;
            }
            let state = match target.state {
                StableState::Master => State::MasterPriority,
                StableState::Backup => State::BackupPriority,
                StableState::Fault => continue,
            };
            self.queue.push_back(notified.transition(key, state, "the priority changed"));
        }
    }

    fn step(&mut self, key: &(Kind, String), step: StableState, target: &Target) {
        let Some(notified) = self.notified.get_mut(key) else { return };
        if notified.is_at(target) || notified.state == Some(step) && step != StableState::Master {
            return;
        }
        let first = notified.state.is_none();
        notified.state = Some(step);
        if step == StableState::Master {
            notified.epoch = target.epoch;
        }
        let cause = match step {
            StableState::Backup if first => "initial state on this director",
            StableState::Backup => "this director does not hold the lease",
            StableState::Master | StableState::Fault => &target.cause,
        };
        self.queue.push_back(notified.transition(key, step.state(), cause));
    }
}

/// The state to report for a sync group or lone instance. It is MASTER as long as the lease is
/// held, even with a fault, and becomes FAULT only after the director has released the lease.
fn target(unit: &UnitFacts) -> Target {
    if let Some(held) = &unit.held {
        return Target { state: StableState::Master, epoch: held.epoch, cause: held.cause.clone() };
    }
    let fault = unit.members.iter().find_map(|member| member.fault.clone());
    let standing = if fault.is_some() { StableState::Fault } else { StableState::Backup };
    Target { state: standing, epoch: Epoch(0), cause: fault.unwrap_or_default() }
}
