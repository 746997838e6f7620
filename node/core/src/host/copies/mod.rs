//! Keeps balanced connections alive over a failover.
//!
//! A holder learns its connections from the kernel, and sends them to the other directors, which keep
//! a copy in memory. The next holder writes its copy into its kernel, and tells the clients whose
//! connections it cannot carry on.
//!
//! Nothing here decides on a lease. Call the `handle_*` methods as events arrive, and then do the work
//! that the `take_*` methods return.

mod learning;
mod receiving;
mod reporting;
mod restoring;
mod scans;
mod sending;
#[cfg(test)]
mod tests;
mod time_wait;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_dataplane_core::connection::{
    Origin, Put, Record, Scope, State as RecordState, Store,
};
use leasehold_dataplane_core::service::Key;
use leasehold_dataplane_core::tickle::ClientConnection;
use leasehold_model::{BootNanos, Epoch, GroupId, NodeId, Role};
use leasehold_raft_core::state::State;

use crate::lease::member::BalancedGroups;
use receiving::Received;
use restoring::Restore;
use scans::Scans;
use sending::Standby;
use time_wait::{Log, Position};
use upkeep::Upkeep;

pub use receiving::Answer;
pub use restoring::{Hold, Writes};
pub use sending::{Outcome, Part};
pub use time_wait::TimeWaits;

/// The most connections, flows and templates that a holder learns, with the copies that it has.
pub const RECORDS_MAX: usize = 1 << 20;

/// The most unfinished handshakes. They have room of their own, so a flood displaces no connection.
pub const HANDSHAKES_MAX: usize = 1 << 16;

#[derive(Debug)]
pub struct Copies {
    node: NodeId,
    state: Arc<State>,
    balanced: BalancedGroups,
    scope: Arc<Scope>,
    /// The scope before a lease last closed. Its last events come after IPVS has lost its services.
    former_scope: Arc<Scope>,
    open: BTreeMap<GroupId, Epoch>,
    store: Store,
    /// [`RECORDS_MAX`], except in tests.
    records_max: usize,
    /// The groups whose records are this director's. No group is also in `received`.
    held: BTreeMap<GroupId, Holding>,
    received: BTreeMap<GroupId, Received>,
    standbys: BTreeMap<NodeId, Standby>,
    /// The number of snapshots that this director has begun.
    snapshots: u64,
    scans: Scans,
    upkeep: Upkeep,
    /// The groups in the last hold, and whether each admits new clients.
    held_back: BTreeMap<GroupId, bool>,
    /// When a connection last found no room.
    full_at: Option<BootNanos>,
    /// How often each service's real servers have answered.
    replies: BTreeMap<Key, u64>,
    told: Vec<ClientConnection>,
}

/// A group stays held after its lease has closed, until the log shows another holder.
#[derive(Debug)]
struct Holding {
    epoch: Epoch,
    since: BootNanos,
    had_copy: bool,
    restore: Option<Restore>,
    /// What the standbys have returned since, and is not written yet.
    late: Vec<Record>,
    time_waits: Log,
}

impl Copies {
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            state: Arc::default(),
            balanced: BalancedGroups::default(),
            scope: Arc::default(),
            former_scope: Arc::default(),
            open: BTreeMap::new(),
            store: Store::default(),
            records_max: RECORDS_MAX,
            held: BTreeMap::new(),
            received: BTreeMap::new(),
            standbys: BTreeMap::new(),
            snapshots: 0,
            scans: Scans::default(),
            upkeep: Upkeep::default(),
            held_back: BTreeMap::new(),
            full_at: None,
            replies: BTreeMap::new(),
            told: Vec::new(),
        }
    }

    /// Follows the log. Pass the newest state before any services or parts.
    pub fn handle_applied(&mut self, state: Arc<State>, now: BootNanos) {
        self.state = state.clone();
        let is_passed_on = |group: &&GroupId| {
            let lease = state.leases.get(group);
            lease.is_none_or(|lease| lease.holder.is_some_and(|holder| holder != self.node))
        };
        for group in Vec::from_iter(self.held.keys().filter(is_passed_on).copied()) {
            self.held.remove(&group);
            // Without the group, its VIPs may have passed to another group on this host.
            if state.leases.contains_key(&group) {
                self.erase_later(group, now);
            }
            self.store.inherit(group);
            self.received.insert(group, Received::default());
        }
        let is_unused =
            |group: &GroupId, _: &mut _| !self.balanced.keeps_connections(&state, *group);
        for (group, _) in self.received.extract_if(.., is_unused) {
            self.store.remove_if(group, |_| true);
        }
        for (group, received) in &mut self.received {
            let lease =
                state.leases.get(group).filter(|it| it.holder.is_some_and(|it| it != self.node));
            lease.inspect(|lease| received.handle_holder(lease.epoch));
        }
        let has_other_holder = |group: &GroupId| is_held_elsewhere(&state, *group, self.node);
        if self.scans.undecided.extract_if(.., has_other_holder).count() > 0 {
            self.scans.request();
        }
        self.update_standbys();
    }

    /// Takes the services that are in the kernel, and the leases that were `open` for them.
    pub fn handle_services(
        &mut self,
        scope: Arc<Scope>,
        mut open: BTreeMap<GroupId, Epoch>,
        now: BootNanos,
    ) {
        // The log may have gone on meanwhile.
        open.retain(|group, epoch| self.state.is_held(*group, *epoch, self.node));
        let before = std::mem::replace(&mut self.scope, scope);
        let open_before = std::mem::replace(&mut self.open, open);
        if self.held.keys().any(|it| open_before.contains_key(it) && !self.open.contains_key(it)) {
            self.former_scope = before.clone();
        }
        self.end_stale(&before, now);
        if self.learns_more_than(&before, &open_before) {
            self.scans.request();
        }
        if self.scope.is_obstructed != before.is_obstructed {
            self.standbys.clear();
        }
        let kept = self.scope.groups();
        self.replies.retain(|key, _| self.scope.learns(key));
        self.scans.handle_services(!kept.is_empty());
        for (group, epoch) in self.open.clone() {
            if !kept.contains(&group) {
                self.held.remove(&group);
                self.received.remove(&group);
                self.store.remove_if(group, |_| true);
            } else if self.held.get(&group).is_none_or(|held| held.epoch != epoch) {
                self.take_over(group, epoch, open_before.get(&group) != Some(&epoch), now);
            }
        }
        self.update_standbys();
    }

    /// Whether a service that was served already may have connections which were not learnt.
    fn learns_more_than(&self, before: &Scope, open_before: &BTreeMap<GroupId, Epoch>) -> bool {
        let has_new_source = self.scope.uses_conntrack() && !before.uses_conntrack();
        let mut served = before.table.iter().filter(|(_, it)| open_before.contains_key(&it.group));
        served.any(|(key, _)| self.scope.learns(key) && (has_new_source || !before.learns(key)))
    }

    /// Without `is_new_lease`, the group has only got its first service.
    fn take_over(&mut self, group: GroupId, epoch: Epoch, is_new_lease: bool, now: BootNanos) {
        let Received { is_current: had_copy, mut time_waits, .. } = self.end_receiving(group);
        // The kernel may have entries from an earlier run, or from an earlier group.
        if !had_copy && is_new_lease {
            self.scans.request();
        }
        // Another director may have held the group in between.
        if let Some(earlier) = self.held.remove(&group) {
            time_waits = earlier.time_waits;
            self.store.inherit(group);
            self.upkeep.erase_closed_copies(group, now);
        }
        time_waits.mark_unwritten();
        self.scans.undecided.remove(&group);
        self.standbys.values_mut().for_each(|standby| standby.forget(group));
        let since = self.store.mark(now);
        self.held.insert(
            group,
            Holding {
                epoch,
                since,
                had_copy,
                restore: Some(Restore::all(self.store.others(), now)),
                late: Vec::new(),
                time_waits,
            },
        );
    }

    fn update_standbys(&mut self) {
        // The directors of a shared instance have their own connections.
        let groups = self.held.keys().filter(|group| self.state.owner(**group).is_none());
        let groups = BTreeSet::from_iter(groups.copied());
        let is_standby = |node: &NodeId| {
            !groups.is_empty()
                && *node != self.node
                && self.state.role_of(*node) == Some(Role::Director)
        };
        self.standbys.retain(|node, _| is_standby(node));
        for (node, member) in self.state.members.iter().filter(|(node, _)| is_standby(node)) {
            self.standbys.entry(*node).or_default().follow(member.incarnation, &groups);
        }
    }

    /// Changes a record of a held group, here and on the standbys.
    fn put(&mut self, group: GroupId, record: &Record, origin: Origin, now: BootNanos) {
        if self.store.put(group, record, origin, now) == Put::Changed {
            self.standbys.values_mut().for_each(|standby| standby.queue(group, record));
        }
    }

    fn remove(&mut self, group: GroupId, record: &Record, now: BootNanos) {
        self.put(group, &record.with_state(RecordState::Closed), Origin::Event, now);
    }

    /// The record's entry is gone. It is remembered for a while if its client may wait in vain.
    fn lose(&mut self, group: GroupId, record: &Record, now: BootNanos) {
        match record.waiting_client() {
            Some(_) => self.put(group, &record.with_state(RecordState::Lost), Origin::Event, now),
            None => self.remove(group, record, now),
        }
    }

    /// Has the client tickled, unless the operator has switched that off.
    fn tell(&mut self, record: &Record) {
        if self.state.config.global.tickle.unwrap_or(true) {
            self.told.extend(record.waiting_client());
        }
    }

    /// The clients to tickle. A tickle makes a client find out that its connection is lost, and does
    /// nothing to one that lives.
    pub fn take_told(&mut self) -> Vec<ClientConnection> {
        std::mem::take(&mut self.told)
    }

    #[must_use]
    pub fn scope(&self) -> &Arc<Scope> {
        &self.scope
    }

    /// Whether the kernel's events must be passed on.
    #[must_use]
    pub fn is_learning(&self) -> bool {
        !self.held.is_empty() && !self.scope.is_obstructed
    }

    /// When the `take_*` methods next have work, apart from other events.
    #[must_use]
    pub fn poll_timeout(&self, now: BootNanos) -> Option<BootNanos> {
        let calls = self.standbys.values().filter_map(Standby::next_call);
        let calls = calls.map(|due| due.max(self.busy_until()));
        let erasures = self.erasures().map(|(_, due)| due).filter(|_| !self.is_restoring());
        let time_waits = self.group_with_time_waits().map(|_| self.upkeep.paused_until.max(now));
        let writes = self.next_write(now).into_iter().chain(time_waits);
        calls.chain(writes).chain(erasures).chain(self.next_scan()).min()
    }

    /// The held groups whose leases are open.
    fn served(&self) -> impl Iterator<Item = (GroupId, &Holding)> {
        let open = self.held.iter().filter(|(group, _)| self.open.contains_key(group));
        open.map(|(group, held)| (*group, held))
    }
}

fn is_held_elsewhere(state: &State, group: GroupId, node: NodeId) -> bool {
    state.leases.get(&group).and_then(|lease| lease.holder).is_some_and(|holder| holder != node)
}
