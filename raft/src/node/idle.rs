//! Lets Raft rest while the renewals show that all members are well.
//!
//! Renewals detect a failed member within a ttl. Raft's messages only need to detect the faults that
//! renewals pass by, so they are [rare](IDLE_INTERVAL), and the limits on silence allow for that.

use std::time::Duration;

use leasehold_model::BootNanos;
use leasehold_raft_core::lease::{IDLE_INTERVAL, Liveness};
use tokio::sync::watch;

use super::RaftNode;
use crate::clock::boot_now;

#[derive(Debug, Default)]
pub(super) struct RenewalStatus {
    pub(super) liveness: watch::Sender<Liveness>,
    /// Whether `liveness` shows no fault, and since when that is so or not so.
    is_well: watch::Sender<(bool, BootNanos)>,
}

impl RaftNode {
    /// Records what this member's renewals show about the cluster.
    pub fn record_liveness(&self, liveness: Liveness) {
        let status = &self.inner.renewals;
        let is_well =
            liveness.has_quorum && !liveness.has_bad_renewal && liveness.failed.is_empty();
        status.liveness.send_replace(liveness);
        if status.is_well.borrow().0 != is_well {
            status.is_well.send_replace((is_well, boot_now()));
        }
    }

    /// Changes with each [`record_liveness`](Self::record_liveness).
    #[must_use]
    pub fn liveness(&self) -> watch::Receiver<Liveness> {
        self.inner.renewals.liveness.subscribe()
    }

    /// Sleeps between two polls: for `span` or, in an idle cluster, for up to [`IDLE_INTERVAL`] more.
    /// A fault in the renewals ends the longer sleep at once.
    pub fn pause(&self, span: Duration) -> impl Future<Output = ()> + use<> {
        let now = boot_now();
        let mut status = self.inner.renewals.is_well.subscribe();
        let (is_well, since) = *status.borrow();
        let is_idle = is_well && now.since(since) > IDLE_INTERVAL && self.has_leader();
        async move {
            if is_idle && span < IDLE_INTERVAL {
                // All tasks wake at the same instant, which costs the process one wake-up.
                let due = now.after(span).next_multiple_of(IDLE_INTERVAL);
                _ = tokio::time::timeout(due.since(now), status.changed()).await;
            } else {
                tokio::time::sleep(span).await;
            }
        }
    }

    /// How long there may be no contact with the leader, or on the leader with a quorum, before this
    /// node counts as having no leader.
    pub(super) fn leader_silence_limit(&self) -> Duration {
        let leader = self.inner.leadership.borrow().leader;
        let liveness = self.liveness();
        let liveness = liveness.borrow();
        let may_be_idle =
            liveness.has_quorum && leader.is_some_and(|node| !liveness.failed.contains_key(&node));
        self.settings().election_limit() + IDLE_INTERVAL * u32::from(may_be_idle)
    }

    /// Makes heartbeats frequent for [`IDLE_INTERVAL`], so that [`reaches`](Self::reaches) is exact.
    pub fn end_idle(&self) {
        self.inner.renewals.is_well.send_if_modified(|(is_well, since)| {
            *since = if *is_well { boot_now() } else { *since };
            *is_well
        });
    }

    /// How much older than usual the last reply to a heartbeat may be. A fault in the renewals makes
    /// heartbeats frequent, and this is zero before that fault can end a lease.
    pub(super) fn heartbeat_allowance(&self) -> Duration {
        let (is_well, since) = *self.inner.renewals.is_well.borrow();
        let was_idle = is_well || boot_now().since(since) < self.settings().election_limit();
        if was_idle { IDLE_INTERVAL } else { Duration::ZERO }
    }
}
