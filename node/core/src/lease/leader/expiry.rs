//! Decides when the leader may revoke a lease.
//!
//! The voters wait out a revocation themselves, so these rules only avoid needless moves.

use std::collections::BTreeMap;

use leasehold_model::{BootNanos, Epoch, GroupId, NodeId};
use leasehold_raft_core::lease::IDLE_INTERVAL;

use super::{GRACE_TTLS, Leader};
use crate::lease::holdings::Holdings;
use crate::lease::renewals::Liveness;

/// The members that have failed, and the recent grants.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    pub(super) liveness: Liveness,
    /// When each failed member was first seen in `liveness`.
    since: BTreeMap<NodeId, BootNanos>,
    /// When each node was last granted a lease while it counted as failed. It may have just come
    /// back, so it gets a ttl to renew.
    granted: BTreeMap<NodeId, BootNanos>,
}

impl Failures {
    pub(super) fn handle_liveness(&mut self, liveness: Liveness, now: BootNanos) {
        let since = |node: &NodeId| (*node, self.since.get(node).copied().unwrap_or(now));
        self.since = liveness.failed.keys().map(since).collect();
        self.granted.retain(|node, _| liveness.failed.contains_key(node));
        self.liveness = liveness;
    }

    /// Handles the grants that come after the index `before`.
    pub(super) fn handle_applied(&mut self, holdings: &Holdings, before: u64, now: BootNanos) {
        let new = holdings.latest().filter(|(_, epoch)| epoch.0 > before);
        let failed = new.map(|(node, _)| node).filter(|node| self.since.contains_key(node));
        self.granted.extend(failed.map(|node| (node, now)));
    }

    pub(super) fn has_failed(&self, node: NodeId) -> bool {
        self.since.contains_key(&node)
    }
}

impl Leader {
    /// From when the lease of `holder` may be revoked. `None` if there is no such time yet.
    pub(super) fn over_at(&self, lease: (GroupId, Epoch), holder: NodeId) -> Option<BootNanos> {
        if !self.state.members.contains_key(&holder) {
            return Some(BootNanos::default());
        }
        let granted = self.failures.granted.get(&holder).map(|at| at.after(self.timing.ttl));
        let failed = self.failures.since.get(&holder).map(|at| granted.unwrap_or(*at));
        let overdue = self.overdue.since(lease).map(|at| at.after(self.timing.ttl * GRACE_TTLS));
        failed.into_iter().chain(overdue).min()
    }

    /// [`over_at`](Self::over_at) for the current lease of `group`. `None` if the group is free.
    pub(super) fn group_over_at(&self, group: GroupId) -> Option<BootNanos> {
        let lease = self.state.leases.get(&group)?;
        self.over_at((group, lease.epoch), lease.holder?)
    }

    /// Whether the voters still wait out the last revocation of a lease.
    pub(super) fn has_uncleared_revocation(&self) -> bool {
        self.state.revokes_lease_after(self.failures.liveness.cleared)
    }

    /// Until when the leader waits for reports before it decides anything. A new leader may find
    /// leases over at once, and would grant them to whichever director reports first. A leader that
    /// was cut off would revoke the leases of members that could not report to it. The winner of a
    /// spare vote was cut off, but only from a peer that it outvotes.
    pub(super) fn awaits_reports(&self, now: BootNanos) -> Option<BootNanos> {
        let is_incomplete = self.reports.lack_running_member(&self.state, &self.failures.liveness);
        let first = is_incomplete.then(|| self.elected.after(self.timing.heartbeat));
        let was_cut_off = (!self.failures.liveness.uses_spare_vote)
            .then(|| self.unacknowledged_at.after(self.timing.ttl));
        let until = first.max(was_cut_off).unwrap_or_default();
        (now < until).then_some(until)
    }

    /// Whether `node` kept its leases through a cut, and has only just begun to report again. Raft's
    /// own connections may take a moment longer.
    pub(super) fn is_returning_holder(&self, node: NodeId, now: BootNanos) -> bool {
        self.reports.get(node).is_none_or(|report| now.since(report.since) < self.timing.ttl)
            && self.holdings.count(node) > 0
    }

    /// Drops the reports of members that have gone silent. Returns whether any were dropped.
    ///
    /// Stopped renewals show that within a ttl. Otherwise a member may miss two rare reports, so a
    /// leader that is cut off notices its own isolation first.
    pub(super) fn expire_reports(&mut self, now: BootNanos) -> bool {
        let ttl = self.timing.ttl;
        let Liveness { failed, silent, .. } = &self.failures.liveness;
        self.reports.expire(|node, received_at| match failed.get(&node) {
            Some(renewed) if silent.contains(&node) => now.since(received_at.max(*renewed)) > ttl,
            Some(_) | None => now.since(received_at) > ttl + IDLE_INTERVAL * 2,
        })
    }

    pub(super) fn is_over(&self, group: GroupId, now: BootNanos) -> bool {
        self.group_over_at(group).is_some_and(|over| over <= now)
    }
}
