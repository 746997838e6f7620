//! Lets Raft rest while the renewals show that all members are well.
//!
//! Renewals detect a failed member within a ttl. Raft's messages only need to detect the faults that
//! renewals pass by, so they are [rare](IDLE_INTERVAL), and the limits on silence allow for that.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use leasehold_raft_core::lease::{IDLE_INTERVAL, Liveness};
use tokio::sync::watch;

use super::RaftNode;
use crate::clock::boot_now;

/// The last [`Liveness`], and since when it has shown no fault.
#[derive(Debug, Default)]
pub(super) struct RenewalStatus {
    pub(super) liveness: watch::Sender<Liveness>,
    well_since: watch::Sender<Option<BootNanos>>,
    /// The voters have answered a renewal, so the cluster does not renew with the leader.
    has_renewed: AtomicBool,
}

impl RaftNode {
    /// Records what this member's renewals show about the cluster.
    pub fn record_liveness(&self, liveness: Liveness) {
        let RenewalStatus { liveness: known, well_since, has_renewed } = &self.inner.renewals;
        let is_well = liveness.has_quorum && liveness.failed.is_empty();
        has_renewed.fetch_or(liveness.has_quorum, Ordering::Relaxed);
        known.send_replace(liveness);
        if well_since.borrow().is_some() != is_well {
            well_since.send_replace(is_well.then(boot_now));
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
        let (now, mut well_since) = (boot_now(), self.inner.renewals.well_since.subscribe());
        let is_idle = self.has_leader()
            && well_since.borrow().is_some_and(|since| now.since(since) > IDLE_INTERVAL);
        async move {
            if is_idle && span < IDLE_INTERVAL {
                // All tasks wake at the same instant, which costs the process one wake-up.
                let due = now.after(span).next_multiple_of(IDLE_INTERVAL);
                _ = tokio::time::timeout(due.since(now), well_since.changed()).await;
            } else {
                tokio::time::sleep(span).await;
            }
        }
    }

    /// How long there may be no contact with the leader, or on the leader with a quorum, before this
    /// node counts as having no leader.
    pub(super) fn leader_silence_limit(&self) -> Duration {
        let (leader, liveness) = (self.inner.leadership.borrow().leader, self.liveness());
        let liveness = liveness.borrow();
        let may_be_idle =
            liveness.has_quorum && leader.is_some_and(|node| !liveness.failed.contains_key(&node));
        self.settings().election_limit() + IDLE_INTERVAL * u32::from(may_be_idle)
    }

    /// Whether the renewals of `node` have stopped.
    pub(super) fn is_silent(&self, node: NodeId) -> bool {
        self.inner.renewals.liveness.borrow().silent.contains(&node)
    }

    /// Makes heartbeats frequent for [`IDLE_INTERVAL`], so that [`reaches`](Self::reaches) is exact.
    pub fn end_idle(&self) {
        let restart = |since: &mut BootNanos| *since = boot_now();
        self.inner
            .renewals
            .well_since
            .send_if_modified(|since| since.as_mut().map(restart).is_some());
    }

    /// How much longer heartbeats and reports may pause because the cluster is idle. Zero while
    /// renewals depend on them.
    #[must_use]
    pub fn idle_interval(&self) -> Duration {
        let may_idle = self.inner.settings.borrow().is_patient
            || self.inner.renewals.has_renewed.load(Ordering::Relaxed);
        IDLE_INTERVAL * u32::from(may_idle)
    }
}
