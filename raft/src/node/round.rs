//! One round in which a quorum confirms that this node leads.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::NodeId;
use openraft::LinearizerOption;
use openraft::error::{LinearizableReadError, RaftError};
use tokio::sync::watch;

use super::heartbeat::LastRound;
use super::{NotLeader, Raft, progress, status};
use crate::ack::Acks;
use crate::clock::boot_now;

/// One proof of leadership.
#[derive(Clone)]
pub(super) struct Round {
    pub(super) raft: Raft,
    pub(super) acks: Arc<Acks>,
    pub(super) stalled: watch::Receiver<Option<progress::Stall>>,
    pub(super) limit: Duration,
    pub(super) last: LastRound,
}

impl Round {
    pub(super) async fn run(&self) -> Result<(), NotLeader> {
        self.check_progress()?;
        // A leader counts itself in its quorum: that is an acknowledgement too. The term may lag
        // behind the real one, which only makes the record more cautious.
        let ack = self.acks.begin(status::term(&self.raft), boot_now());
        match tokio::time::timeout(self.limit, self.prove()).await {
            Ok(Ok(())) => {
                drop(ack);
                self.check_progress()
            }
            Ok(Err(refusal)) => {
                ack.refused();
                Err(refusal)
            }
            Err(_) => {
                ack.refused();
                Err(NotLeader::no_quorum(self.limit))
            }
        }
    }

    async fn prove(&self) -> Result<(), NotLeader> {
        // An only voter confirms itself without a message, but its learners need heartbeats.
        if !status::votes_alone(&self.raft) {
            self.last.note();
        }
        let read_index =
            LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(self.limit);
        let linearizer =
            self.raft.get_read_linearizer(read_index).await.map_err(|error| match error {
                RaftError::APIError(LinearizableReadError::ForwardToLeader(other)) => {
                    NotLeader::Follows { leader: other.leader_id.map(NodeId) }
                }
                RaftError::APIError(_) => NotLeader::no_quorum(self.limit),
                RaftError::Fatal(_) => NotLeader::stopped(),
            })?;
        // The state must hold what earlier leaders committed: an approval judged by an older
        // state could approve a lease that was given away since.
        linearizer.await_ready(&self.raft).await.map_err(|_| NotLeader::stopped())?;
        Ok(())
    }

    fn check_progress(&self) -> Result<(), NotLeader> {
        self.stalled.borrow().map_or(Ok(()), |why| Err(NotLeader::Unproven(why.to_string())))
    }
}
