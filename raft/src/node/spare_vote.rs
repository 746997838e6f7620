//! Keeps the [spare vote](StandIn) that this run of the daemon has won.

use leasehold_model::NodeId;
use tokio::sync::watch;

use super::RaftNode;
use super::progress::Stall;
use crate::lease::StandIn;

#[derive(Debug, Default)]
pub(super) struct SpareVoteStatus {
    pub(super) won: watch::Sender<Option<NodeId>>,
    deaths: watch::Sender<()>,
}

impl RaftNode {
    /// Plays `spare` from now on. Call this only once the arbiter has named this node.
    pub async fn record_win(&self, spare: NodeId) {
        self.inner.spare_vote.won.send_replace(Some(spare));
        // If Raft has stopped, the process exits anyway.
        let raft = &self.engine().raft;
        _ = raft.trigger().reset_backoff([spare.0]).await;
        _ = raft.trigger().heartbeat().await;
    }

    /// The latest spare that this node has won. It may have left the voters since.
    #[must_use]
    pub fn won_spare(&self) -> watch::Receiver<Option<NodeId>> {
        self.inner.spare_vote.won.subscribe()
    }

    /// Whether this node has won the spare among its voters, and is a quorum with it.
    #[must_use]
    pub fn uses_spare_vote(&self) -> bool {
        let won = *self.inner.spare_vote.won.borrow();
        let host = self.node();
        won.is_some_and(|spare| StandIn { spare, host }.is_in_use(&self.voter_sets()))
    }

    /// Whether this node leads or gets heartbeats, and no entry has waited too long for the peers.
    #[must_use]
    pub fn can_commit(&self) -> bool {
        self.has_leader() && self.is_led() && *self.engine().stalled.borrow() != Some(Stall::Peers)
    }

    /// Records that a peer's guard has reported the death of its daemon.
    pub fn record_death(&self) {
        self.inner.spare_vote.deaths.send_replace(());
    }

    /// Changes with each [`record_death`](Self::record_death).
    #[must_use]
    pub fn deaths(&self) -> watch::Receiver<()> {
        self.inner.spare_vote.deaths.subscribe()
    }
}
