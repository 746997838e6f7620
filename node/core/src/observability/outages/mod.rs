//! Measures outages as clients see them: from the last moment at which a group is known to have
//! been served, until a director serves it again.
//!
//! Every member keeps a [`Sighting`] of each group, whether or not there is a leader. The director
//! that ends an outage tells the other members, gets their sightings in reply, and records the best
//! one. Only ages pass between the members, so their clocks need not agree.

mod ended;
mod sighting;
mod stale;
#[cfg(test)]
mod tests;
mod timestamps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{AttachmentStatus, BootNanos, Cause, Epoch, GroupId};
use leasehold_raft_core::state::{Lease, Precision, State};

use crate::lease::member::OpenLeases;
use crate::placement::timers::{CLIENT_FAILURES, CLIENT_ROUND};
use ended::EndedOutage;
pub use ended::EndedOutages;
pub use sighting::{Sighting, Sightings, boot_ms, shifted};
pub use stale::outlived;
pub use timestamps::{Daemon, Timestamps};

/// How long a non-voter with a quorum remembers that it has heard another member.
const HEARD_KEPT: Duration = Duration::from_secs(10);

/// What this member's threads have published.
#[derive(Clone, Debug, Default)]
pub struct LocalView {
    pub open: OpenLeases,
    /// The leases under which all VIPs were bound.
    pub taken: BTreeMap<GroupId, Epoch>,
    pub attachments: BTreeMap<String, AttachmentStatus>,
    pub has_quorum: bool,
    /// The groups whose VIPs a router outside the cluster has.
    pub served_by_others: BTreeSet<GroupId>,
}

#[derive(Debug)]
pub struct OutageWatch {
    own: Daemon,
    state: Arc<State>,
    had_quorum: bool,
    groups: BTreeMap<GroupId, History>,
    /// The leases whose move has no outage in the journal yet.
    unrecorded: BTreeSet<(GroupId, Epoch)>,
    /// The count of the timestamps' endings at the last update.
    endings: u64,
    /// The holders, if [`Self::to_save`] has found no outage and nothing has changed since.
    idle_holders: Option<BTreeSet<Daemon>>,
}

#[derive(Clone, Copy, Debug)]
struct History {
    /// The end of the previous tenure.
    last: Sighting,
    tenure: Option<Tenure>,
}

/// A lease that has been served, and is not known to have ended.
#[derive(Clone, Copy, Debug)]
struct Tenure {
    epoch: Epoch,
    holder: Daemon,
    /// Since when this director has served, or would have heard the other holder.
    since: BootNanos,
}

impl History {
    fn unknown(now: BootNanos) -> Self {
        Self { last: Sighting::new(Epoch(0), now, Precision::AtLeast), tenure: None }
    }

    /// The sighting if the tenure is over by `now`.
    fn sighting(
        &self,
        group: GroupId,
        own: Daemon,
        times: &Timestamps,
        now: BootNanos,
    ) -> Sighting {
        let Some(Tenure { epoch, holder, since }) = self.tenure else { return self.last };
        let dated = |at: &BootNanos, precision| Sighting::new(epoch, *at, precision);
        if holder == own {
            let closed = times.closed.get(&group).map(|(_, at)| (at, Precision::Exact));
            let detached = times.detached.get(&group).map(|at| (at, Precision::AtLeast));
            let first = closed.into_iter().chain(detached).filter(|(at, _)| **at > since).min();
            let (at, precision) = first.unwrap_or((&now, Precision::About));
            let is_detached = precision == Precision::AtLeast;
            return Sighting { is_detached, ..dated(at, precision) };
        }
        let released = times.released.get(&group).filter(|(released, _)| *released == epoch);
        let known = [
            released.map(|(_, at)| dated(at, Precision::Exact)),
            times.heard.get(&holder).map(|at| dated(at, Precision::About)),
            Some(dated(&since, Precision::AtLeast)),
        ];
        known.into_iter().flatten().fold(self.last, Sighting::best)
    }

    fn end_tenure(&mut self, group: GroupId, own: Daemon, times: &Timestamps, now: BootNanos) {
        (self.last, self.tenure) = (self.sighting(group, own, times, now), None);
    }
}

impl OutageWatch {
    /// `saved` has the outages that were running when the previous daemon ended.
    #[must_use]
    pub fn new(own: Daemon, saved: Sightings) -> Self {
        let groups = saved.into_iter().map(|(group, last)| (group, History { last, tenure: None }));
        Self {
            own,
            state: Arc::default(),
            had_quorum: false,
            groups: groups.collect(),
            unrecorded: BTreeSet::new(),
            endings: 0,
            idle_holders: None,
        }
    }

    /// Returns the outages that this director has ended since the last call. `state` and `times`
    /// must be no older than `local`.
    pub fn update(
        &mut self,
        local: &LocalView,
        state: &Arc<State>,
        times: &Timestamps,
        now: BootNanos,
    ) -> EndedOutages {
        (self.endings, self.idle_holders) = (times.endings, None);
        let before = std::mem::replace(&mut self.state, state.clone());
        if !Arc::ptr_eq(&before.journal, &state.journal) {
            self.read_journal(now);
        }
        self.groups.retain(|group, _| !timestamps::is_removed(state, *group));
        let attached = attached_groups(state, local);
        let mut ended = EndedOutages::default();
        let votes = before.voters.iter().any(|voters| voters.contains(&self.own.0));
        for (&group, lease) in state.leases.iter() {
            let is_attached = attached.get(&group).copied();
            self.follow_log(group, lease, times, now);
            if lease.holder.is_none() && local.served_by_others.contains(&group) {
                let last = Sighting::new(lease.epoch, now, Precision::AtLeast);
                self.groups.insert(group, History { last, tenure: None });
            }
            let outage = self.follow_own_lease((group, lease), is_attached, local, times, now);
            ended.0.extend(outage.map(|outage| (group, outage)));
        }
        // Renewals go only to the voters, so another member concludes nothing from their absence.
        if std::mem::replace(&mut self.had_quorum, local.has_quorum) && !votes {
            let tenures = self.groups.values_mut().filter_map(|history| history.tenure.as_mut());
            tenures
                .filter(|tenure| tenure.holder != self.own)
                .for_each(|tenure| tenure.since = now);
        }
        ended
    }

    /// Renewals go only to the voters, so what a member heard before its demotion dates no outage.
    pub fn expire_heard(&self, times: &mut Timestamps, now: BootNanos) {
        let own = self.own.0;
        if self.had_quorum && !self.state.voters.iter().any(|voters| voters.contains(&own)) {
            times.heard.retain(|(node, _), at| *node == own || now.since(*at) < HEARD_KEPT);
        }
    }

    /// Records that `holder` has begun to serve `leases`, and returns the sightings before that.
    pub fn handle_served(
        &mut self,
        holder: Daemon,
        leases: &[(GroupId, Epoch)],
        times: &Timestamps,
        now: BootNanos,
    ) -> Sightings {
        self.idle_holders = None;
        let mut sightings = Sightings::new();
        for &(group, epoch) in leases {
            let Some(history) = self.groups.get_mut(&group) else { continue };
            if history.tenure.is_none_or(|tenure| tenure.epoch < epoch) {
                history.end_tenure(group, self.own, times, now);
                history.tenure = Some(Tenure { epoch, holder, since: now });
            }
            sightings.insert(group, history.last);
        }
        sightings
    }

    /// The groups that this member does not know to be served.
    #[must_use]
    pub fn running(&self, times: &Timestamps, ttl: Duration, now: BootNanos) -> Sightings {
        let running = self.groups.iter().filter_map(|(group, history)| {
            let sighting = history.sighting(*group, self.own, times, now);
            let is_running = history.tenure.is_none()
                || sighting.precision == Precision::Exact
                || sighting.at_ms < boot_ms(now.before(ttl));
            let is_yielded = self.state.leases.get(group).is_some_and(is_yielded);
            (is_running && !is_yielded).then_some((*group, sighting))
        });
        running.collect()
    }

    /// The running outages that the next daemon should know of. An outage that another director is
    /// about to end is left out: this member might never learn of that end.
    #[must_use]
    pub fn to_save(&mut self, times: &Timestamps, ttl: Duration, now: BootNanos) -> Sightings {
        let mut running = self.running(times, ttl, now);
        let holders = self.groups.values().filter_map(|history| Some(history.tenure?.holder));
        self.idle_holders = running.is_empty().then(|| holders.collect());
        running.retain(|group, sighting| {
            let lease = self.state.leases.get(group).filter(|lease| lease.epoch > sighting.epoch);
            let successor = lease.and_then(|lease| self.holder_of(lease));
            sighting.precision > Precision::AtLeast
                && successor.is_none_or(|(node, _)| node == self.own.0)
        });
        running
    }

    /// Whether there is nothing to update or save, given the same local view. This visits no group.
    #[must_use]
    pub fn is_idle(
        &self,
        state: &State,
        times: &Timestamps,
        ttl: Duration,
        now: BootNanos,
    ) -> bool {
        let is_heard = |holder: &Daemon| {
            *holder == self.own || times.heard.get(holder).is_some_and(|at| now.since(*at) < ttl)
        };
        (self.state.applied, self.endings) == (state.applied, times.endings)
            && self.idle_holders.as_ref().is_some_and(|holders| holders.iter().all(is_heard))
    }

    fn holder_of(&self, lease: &Lease) -> Option<Daemon> {
        lease.holder.and_then(|node| Some((node, self.state.members.get(&node)?.incarnation)))
    }

    /// Finds the moves that lack their outage, and the tenures that this member has missed.
    fn read_journal(&mut self, now: BootNanos) {
        self.unrecorded.clear();
        let mut done = BTreeSet::new();
        for (event, moved) in self.state.journal.moves().filter(|(_, moved)| moved.to.is_some()) {
            if done.len() == self.state.leases.len() {
                break;
            }
            for &group in moved.instances.iter().filter_map(|name| self.state.groups.get(name)) {
                if event.lacks_outage() {
                    self.unrecorded.insert((group, moved.epoch));
                    continue;
                }
                let is_over =
                    || self.state.leases.get(&group).is_some_and(|lease| lease.epoch > moved.epoch);
                if done.insert(group) && is_over() {
                    let history = self.groups.entry(group).or_insert(History::unknown(now));
                    history.tenure.take_if(|tenure| tenure.epoch < moved.epoch);
                    history.last =
                        history.last.best(Sighting::new(moved.epoch, now, Precision::AtLeast));
                }
            }
        }
    }

    fn follow_log(&mut self, group: GroupId, lease: &Lease, times: &Timestamps, now: BootNanos) {
        let epoch = lease.epoch;
        let holder = self.holder_of(lease);
        let history = self.groups.entry(group).or_insert(History::unknown(now));
        if history.tenure.is_some_and(|tenure| tenure.epoch < epoch) {
            history.end_tenure(group, self.own, times, now);
        }
        if history.tenure.is_none() && !self.unrecorded.contains(&(group, epoch)) {
            let other = holder.filter(|holder| *holder != self.own);
            history.tenure = other.map(|holder| Tenure { epoch, holder, since: now });
        }
    }

    /// `is_attached` is `None` outside a cloud.
    fn follow_own_lease(
        &mut self,
        (group, lease): (GroupId, &Lease),
        is_attached: Option<bool>,
        local: &LocalView,
        times: &Timestamps,
        now: BootNanos,
    ) -> Option<EndedOutage> {
        let epoch = lease.epoch;
        let history = self.groups.get_mut(&group)?;
        let closed = times.closed.get(&group);
        let is_open = local.open.get(&group).is_some_and(|open| {
            open.epoch == epoch
                && closed
                    .is_none_or(|(closed, _)| closed.until < open.until || closed.epoch < epoch)
        });
        let is_bound = is_open && local.taken.get(&group) == Some(&epoch);
        if let Some(Tenure { holder, since, .. }) = history.tenure {
            let is_detached =
                is_attached == Some(false) && times.detached.get(&group) > Some(&since);
            let has_closed = closed.is_some_and(|(_, at)| *at > since);
            if holder != self.own || (is_bound && !has_closed && !is_detached) {
                return None;
            }
            history.end_tenure(group, self.own, times, now);
        }
        if !is_bound || is_attached == Some(false) {
            return None;
        }
        let end = times.ready.get(&group).copied().unwrap_or(now);
        history.tenure = Some(Tenure { epoch, holder: self.own, since: end });
        let limit = if is_attached.is_some() { Precision::About } else { Precision::Exact };
        let start = history.last;
        let earlier = Duration::ZERO;
        let mut ended = EndedOutage { start, end, epoch, limit, earlier };
        if history.last.epoch == epoch {
            return Some(ended);
        }
        // Clients may have been refused before the fault was found.
        if matches!(lease.cause, Cause::Unserviceable | Cause::ClientCheckFailed) {
            ended.limit = Precision::AtLeast;
        }
        if lease.cause == Cause::ClientCheckFailed {
            ended.earlier = CLIENT_ROUND * (CLIENT_FAILURES - 1);
        }
        // A router outside the cluster has served since the last lease, until an unknown time.
        if lease.cause == Cause::Yielded {
            ended.start = Sighting::new(Epoch(epoch.0 - 1), end, Precision::AtLeast);
        }
        self.unrecorded.contains(&(group, epoch)).then_some(ended)
    }
}

fn is_yielded(lease: &Lease) -> bool {
    lease.holder.is_none() && lease.cause == Cause::Yielded
}

/// For each group in a cloud: whether this director has all its addresses under the current lease.
fn attached_groups(state: &State, local: &LocalView) -> BTreeMap<GroupId, bool> {
    let mut groups = BTreeMap::new();
    for (name, group, _, lease) in
        state.instances().filter(|(_, _, instance, _)| instance.cloud.is_some())
    {
        *groups.entry(group).or_insert(true) &=
            local.attachments.get(name).is_some_and(|status| status.confirms(lease.epoch));
    }
    groups
}
