//! Tracks whether members keep up with the log, from the log index in their reports.
//!
//! A director may apply entries too slowly, or its link may drop full-sized packets. Heartbeats and
//! renewals are small and still get through. Such a director stays eligible, but never learns of a
//! grant in time. If it has the highest priority, the lease expires and is granted to the same
//! director again and again, and the VIP stays down.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use leasehold_model::{BootNanos, Epoch, NodeId};
use leasehold_raft_core::state::State;

use super::GRACE_TTLS;
use crate::placement::Lag;
use crate::placement::timers::{CAUGHT_UP_WITHIN, PROBATION_TTLS};

/// The replication progress of each member. Followers also record when they apply each index, so a
/// new leader knows at once which members lag. Probations are not passed on to a new leader.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    ttl: Duration,
    /// The applied indices that are not due yet, and the start of the timer of each.
    recent: VecDeque<(u64, BootNanos)>,
    /// The index that this node had applied one ttl ago, not counting pauses. A grant to a member
    /// that is further behind would expire before the member sees it.
    due: u64,
    members: BTreeMap<NodeId, MemberProgress>,
}

#[derive(Clone, Copy, Debug, Default)]
struct MemberProgress {
    /// Set while the member is behind: its log index, and when that index was first seen.
    behind: Option<(u64, BootNanos)>,
    /// The member has missed a grant since it fell behind.
    missed: bool,
    /// The index of the last grant that the member did not act on in time.
    overdue_grant: u64,
    /// The length and the end time of the member's last probation.
    probation: (Duration, BootNanos),
}

impl MemberProgress {
    /// Records that the member is behind, at the index `programmed`. Returns for how long it has
    /// been there.
    fn time_at(&mut self, programmed: u64, now: BootNanos) -> Duration {
        let unmoved = self.behind.filter(|(index, _)| *index == programmed);
        let (_, since) = *self.behind.insert(unmoved.unwrap_or((programmed, now)));
        now.since(since)
    }
}

impl Progress {
    pub(super) fn new(ttl: Duration) -> Self {
        Self { ttl, recent: VecDeque::new(), due: 0, members: BTreeMap::new() }
    }

    pub(super) fn handle_ttl(&mut self, ttl: Duration) {
        self.ttl = ttl;
    }

    pub(super) fn handle_applied(&mut self, state: &State, now: BootNanos) {
        self.recent.push_back((state.applied, now));
        self.members.retain(|node, _| state.members.contains_key(node));
    }

    /// Restarts the timers after this node stalled: the latest entries may not have been sent yet.
    pub(super) fn handle_stall(&mut self, now: BootNanos) {
        self.recent.iter_mut().for_each(|(_, start)| *start = now);
    }

    /// Leaves out time in which an uncleared revocation kept all members from acting. If it restarted
    /// the timers, the revocations of a stuck director's grants could hide its lag for ever.
    pub(super) fn pause_timers(&mut self, pause: Duration, now: BootNanos) {
        self.recent.iter_mut().for_each(|(_, start)| *start = start.after(pause).min(now));
    }

    pub(super) fn handle_timeout(&mut self, now: BootNanos) {
        while let Some((index, _)) = self.recent.pop_front_if(|(_, at)| now.since(*at) >= self.ttl)
        {
            self.due = self.due.max(index);
        }
    }

    /// Makes a grant due at its holder, even if the timers are paused. Otherwise a holder that loses
    /// the grant for not acting on it would show no lag, and would get the next grant too.
    pub(super) fn handle_overdue_grant(&mut self, holder: NodeId, epoch: Epoch) {
        let member = self.members.entry(holder).or_default();
        member.overdue_grant = member.overdue_grant.max(epoch.0);
    }

    /// Whether a member could still fall behind without another entry.
    pub(super) fn has_recent_entries(&self) -> bool {
        !self.recent.is_empty()
    }

    /// Restarts the member's progress timer, so that time without contact does not count as being
    /// stuck.
    pub(super) fn handle_return(&mut self, node: NodeId) {
        self.members.entry(node).or_default().behind = None;
    }

    /// How far `node` lags, given the log index `programmed` that it last reported.
    pub(super) fn lag_of(
        &mut self,
        node: NodeId,
        programmed: u64,
        state: &State,
        now: BootNanos,
    ) -> Lag {
        let trail = self.members.entry(node).or_default();
        let grace = self.ttl * GRACE_TTLS;
        // A member reports 0 until it has applied the log entry that records its start.
        if programmed == 0 {
            let is_stuck = trail.time_at(0, now) > grace.max(CAUGHT_UP_WITHIN);
            return if is_stuck { Lag::Stuck } else { Lag::Starting };
        }
        if programmed >= self.due.max(trail.overdue_grant) {
            trail.behind = None;
            if std::mem::take(&mut trail.missed) {
                let (last, ended) = trail.probation;
                let shortest = self.ttl * PROBATION_TTLS.0;
                let longest = self.ttl * PROBATION_TTLS.1;
                let doubled = if now.since(ended) < longest { last * 2 } else { Duration::ZERO };
                let length = doubled.clamp(shortest, longest);
                trail.probation = (length, now.after(length));
            }
            return if now < trail.probation.1 { Lag::Probation } else { Lag::None };
        }
        let mut held = state.leases.values().filter(|lease| lease.holder == Some(node));
        trail.missed |= held.any(|lease| lease.epoch.0 > programmed);
        if trail.time_at(programmed, now) > grace { Lag::Stuck } else { Lag::Behind }
    }
}
