//! The failover preview: which director would take over each instance. Only the leader computes it.

use std::time::{Duration, Instant};

use leasehold_node_core::placement::FailoverPreview;
use leasehold_node_lease::view;
use leasehold_proto::control::OutlookRequest;

use super::view::View;

/// After this timeout, the status is shown without the failover preview.
const FETCHED_WITHIN: Duration = Duration::from_millis(300);

/// The same while the renewals show that the leader is alive. TCP may be repeating a lost packet.
const FETCHED_FROM_LIVE_LEADER_WITHIN: Duration = Duration::from_secs(2);

impl View {
    /// Gets the preview from the leader. `None` if there is no leader, or it is slow.
    pub(crate) async fn fetch_failover_preview(&self) -> Option<FailoverPreview> {
        let until = Instant::now() + FETCHED_FROM_LIVE_LEADER_WITHIN;
        loop {
            let preview = self.fetch_failover_preview_within(FETCHED_WITHIN).await;
            if preview.is_some() || Instant::now() >= until || !self.is_leader_alive() {
                return preview;
            }
            tokio::time::sleep(self.raft.timing().heartbeat).await;
        }
    }

    fn is_leader_alive(&self) -> bool {
        let leader = self.raft.leadership().borrow().leader;
        let liveness = self.liveness.borrow().clone();
        liveness.has_quorum
            && leader.is_some_and(|node| !liveness.failed.contains_key(&node))
            && self.no_quorum.borrow().is_none()
    }

    pub(crate) async fn fetch_failover_preview_within(
        &self,
        limit: Duration,
    ) -> Option<FailoverPreview> {
        let leadership = self.raft.leadership().borrow().clone();
        if leadership.is_leader || !self.raft.has_leader() {
            return self.compute_failover_preview();
        }
        let fetch = async {
            let leader =
                self.peers.connect(leadership.leader?, leadership.leader_address.as_ref()?);
            let answer = leader.await.ok()?.failover_preview(OutlookRequest {}).await.ok()?;
            serde_json::from_str(&answer.into_inner().json).ok()
        };
        tokio::time::timeout(limit, fetch).await.ok()?
    }

    /// Computes the preview. `None` unless this node is the leader, has a quorum, and has heard its members.
    pub(crate) fn compute_failover_preview(&self) -> Option<FailoverPreview> {
        let liveness = self.liveness.borrow().clone();
        view::failover_preview(&self.raft, &self.governor, &liveness)
    }
}
