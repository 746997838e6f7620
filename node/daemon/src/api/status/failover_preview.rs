//! The failover preview: which director would take over each instance. Only the leader computes it.

use std::time::{Duration, Instant};

use leasehold_node_core::lease::leader::PlacementInput;
use leasehold_node_core::placement::FailoverPreview;
use leasehold_node_core::quorum::votes::wanted_voters;
use leasehold_proto::control::OutlookRequest;
use leasehold_raft::clock::boot_now;
use leasehold_raft::state::State;

use super::view::View;

/// After this timeout, the status is shown without the failover preview.
const FETCHED_WITHIN: Duration = Duration::from_millis(300);

/// The same while the renewals show that the leader is alive. TCP may be repeating a lost packet.
const FETCHED_FROM_LIVE_LEADER_WITHIN: Duration = Duration::from_secs(2);

/// A new leader gives no preview for this long if it lacks a report from a member that seems to run.
const FIRST_REPORTS_WITHIN: Duration = Duration::from_millis(500);

impl View {
    /// Gets the preview from the leader. `None` if there is no leader, or it is slow or too old.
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
            // `Outlook` is the old name of `FailoverPreview`, and the only one that older leaders
            // know.
            let answer = leader.await.ok()?.outlook(OutlookRequest {}).await.ok()?;
            serde_json::from_str(&answer.into_inner().json).ok()
        };
        tokio::time::timeout(limit, fetch).await.ok()?
    }

    /// Computes the preview. `None` unless this node is the leader, has a quorum, and has heard its members.
    pub(crate) fn compute_failover_preview(&self) -> Option<FailoverPreview> {
        let leadership = self.raft.leadership().borrow().clone();
        if !leadership.is_leader || !self.raft.has_leader() {
            return None;
        }
        let (state, reports) = (self.state(), self.governor.reports());
        let failed = self.liveness.borrow().failed_members();
        let is_awaited = |node| reports.get(node).is_none() && !failed.contains(&node);
        if boot_now().since(leadership.since) < FIRST_REPORTS_WITHIN
            && state.members.keys().copied().any(is_awaited)
        {
            return None;
        }
        let situation = PlacementInput::new(&state, &reports, |_, _| false);
        let (directors, slots) = (situation.directors(), situation.slots());
        let mut preview = FailoverPreview::of(&state, &directors, &slots, self.raft.node());
        preview.moving |= self.is_vote_moving(&state);
        Some(preview)
    }

    /// Whether a single vote or a spare has yet to move. Only a voter knows which members have failed.
    pub(crate) fn is_vote_moving(&self, state: &State) -> bool {
        let failed = self.raft.liveness().borrow().failed_members();
        has_few_voters(state) && state.voters != [wanted_voters(state, &failed)]
    }
}

/// Whether one member has the only vote, or two vote: while it moves, or beside a spare.
pub(crate) fn has_few_voters(state: &State) -> bool {
    state.dynamic_quorum
        && state
            .voters
            .last()
            .is_some_and(|voters| voters.iter().filter(|voter| !voter.is_spare()).count() <= 2)
}
