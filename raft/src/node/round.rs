//! One round in which a quorum confirms that this node leads.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::NodeId;
use openraft::LinearizerOption;
use openraft::error::{LinearizableReadError, RaftError};
use tokio::sync::watch;

use super::heartbeat::LastRound;
use super::{NotLeader, Raft, RaftSettings, progress, status};
use crate::ack::Acks;
use crate::clock::boot_now;

/// What a confirmation round needs to run.
#[derive(Clone)]
pub(super) struct Round {
    pub(super) raft: Raft,
    pub(super) acks: Arc<Acks>,
    pub(super) stalled: watch::Receiver<Option<progress::Stall>>,
    pub(super) settings: watch::Receiver<RaftSettings>,
    pub(super) last: LastRound,
}

impl Round {
    pub(super) async fn run(&self) -> Result<(), NotLeader> {
        self.check_progress()?;
        let limit = self.settings.borrow().confirm_limit();
        // A leader counts itself in its quorum, so record that as an acknowledgement.
        let ack = self.acks.begin(status::term(&self.raft), boot_now());
        let proof = tokio::time::timeout(limit, self.prove(limit)).await;
        if let Err(refusal) = proof.unwrap_or_else(|_| Err(NotLeader::no_quorum(limit))) {
            ack.refused();
            return Err(refusal);
        }
        drop(ack);
        self.check_progress()
    }

    async fn prove(&self, limit: Duration) -> Result<(), NotLeader> {
        // A sole voter confirms itself without sending a message. Its round does not count as a
        // heartbeat, because the learners receive nothing.
        if !status::votes_alone(&self.raft) {
            self.last.record();
        }
        let read_index = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(limit);
        let linearizer =
            self.raft.get_read_linearizer(read_index).await.map_err(|error| match error {
                RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
                    NotLeader::Follows { leader: forward.leader_id.map(NodeId) }
                }
                RaftError::APIError(_) => NotLeader::no_quorum(limit),
                RaftError::Fatal(_) => NotLeader::stopped(),
            })?;
        // Wait until the entries of earlier leaders are applied. A read must see them.
        linearizer.await_ready(&self.raft).await.map_err(|_| NotLeader::stopped())?;
        Ok(())
    }

    fn check_progress(&self) -> Result<(), NotLeader> {
        self.stalled.borrow().map_or(Ok(()), |why| Err(NotLeader::Unproven(why.to_string())))
    }
}
