//! Raft status, for operators and metrics.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;

use super::{Raft, RaftNode};
use crate::clock::boot_now;

/// The term and log indices of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub term: u64,
    pub last_log: Option<u64>,
    /// The last entry that this node knows to be committed.
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    pub snapshot: Option<u64>,
    /// On the leader: the age of the latest messages that a quorum acknowledged.
    pub millis_since_quorum_ack: Option<u64>,
}

impl RaftNode {
    #[must_use]
    pub fn status(&self) -> Status {
        let metrics = self.engine().raft.metrics();
        let metrics = metrics.borrow_watched();
        Status {
            term: metrics.current_term,
            last_log: metrics.last_log_index,
            committed: metrics.cluster_committed.as_ref().map(|id| id.index),
            applied: metrics.last_applied.as_ref().map(|id| id.index),
            snapshot: metrics.snapshot.as_ref().map(|id| id.index),
            millis_since_quorum_ack: metrics
                .last_quorum_acked
                .map(|at| u64::try_from(at.into_inner().elapsed().as_millis()).unwrap_or(u64::MAX)),
        }
    }

    /// On a follower, whether there was recent contact with the leader. On the leader, whether
    /// there was recent contact with a quorum. "Recent" means within the time needed to detect a
    /// failed leader. In contrast, [`leadership`](Self::leadership) keeps naming an unreachable
    /// leader until another is elected.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.since_leader_contact().is_some_and(|ago| ago < self.leader_silence_limit())
    }

    /// On the leader: whether it was elected, or a quorum has replied to it, within the
    /// [`reply_limit`](Self::reply_limit) of its last heartbeat.
    #[must_use]
    pub fn is_acknowledged(&self) -> bool {
        let elected = boot_now().since(self.inner.leadership.borrow().since);
        let silence = self.since_leader_contact().map_or(elected, |ago| ago.min(elected));
        silence < self.reply_limit() + self.heartbeat_allowance()
    }

    /// On a follower, the time since the last contact with the leader. On the leader, the time
    /// since the last acknowledgement by a quorum; zero for a sole voter. `None` if no leader is
    /// known, or if this node has only just been elected.
    #[must_use]
    pub fn since_leader_contact(&self) -> Option<Duration> {
        let leadership = self.inner.leadership.borrow().clone();
        if leadership.is_leader && votes_alone(&self.engine().raft) {
            return Some(Duration::ZERO);
        }
        if leadership.is_leader {
            return self.status().millis_since_quorum_ack.map(Duration::from_millis);
        }
        // A leader that cannot connect to this node may still reply to this node's requests.
        let last_contact = self.inner.acks.latest().max(self.last_leader_reply());
        leadership.leader.map(|_| boot_now().since(last_contact))
    }
}

/// Whether this node is a quorum by itself.
pub(super) fn votes_alone(raft: &Raft) -> bool {
    raft.voter_ids().all(|voter| voter == *raft.node_id())
}

pub(super) fn term(raft: &Raft) -> u64 {
    raft.server_metrics().borrow_watched().vote.leader_id.term
}

pub(super) async fn wait_for_fatal(raft: &Raft) -> String {
    let mut metrics = raft.metrics();
    loop {
        if let Err(fatal) = &metrics.borrow_watched().running_state {
            return fatal.to_string();
        }
        if metrics.changed().await.is_err() {
            return "Raft stopped without reporting a reason".to_owned();
        }
    }
}
