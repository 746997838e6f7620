//! Answers openraft's requests to the [spare vote](crate::lease::StandIn), once this node has won it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_model::NodeId;
use openraft::error::{RPCError, Unreachable};
use openraft::raft::{FlushPoint, LogProgress, VoteRequest, VoteResponse};
use tokio::sync::watch;
use tonic::Status;

use crate::{LogId, TypeConfig, Vote};

#[derive(Clone)]
pub(crate) struct SpareVoter {
    pub(crate) won: watch::Receiver<Option<NodeId>>,
    /// What this node has synced. Set once openraft runs.
    pub(crate) synced: Arc<OnceLock<LogProgress<TypeConfig>>>,
}

impl SpareVoter {
    /// The host was part of every quorum so far, so it has every committed entry.
    pub(super) fn vote(
        &self,
        spare: NodeId,
        rpc: &VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let is_won = *self.won.borrow() == Some(spare);
        is_won.then(|| VoteResponse::new(rpc.vote, rpc.last_log_id, true)).ok_or_else(silent)
    }

    /// Like [`store`](Self::store). An append must end, because openraft keeps its entries meanwhile.
    pub(super) async fn store_within(
        &self,
        limit: Duration,
        spare: NodeId,
        leader: Vote,
        last: Option<LogId>,
    ) -> Result<(), RPCError<TypeConfig>> {
        tokio::time::timeout(limit, self.store(spare, leader, last)).await.map_err(|_| silent())?
    }

    /// Waits for the win, and for the host's own sync of `last`: a leader sends entries before that.
    pub(super) async fn store(
        &self,
        spare: NodeId,
        leader: Vote,
        last: Option<LogId>,
    ) -> Result<(), RPCError<TypeConfig>> {
        let mut won = self.won.clone();
        won.wait_for(|won| *won == Some(spare)).await.map(drop).map_err(|_| silent())?;
        let mut synced = self.synced.get().ok_or_else(silent)?.clone();
        match synced.wait_until_ge(&Some(FlushPoint::new(leader, last))).await {
            // A later vote ends the wait too.
            Ok(Some(point)) if point.vote == leader => Ok(()),
            Ok(_) | Err(_) => Err(silent()),
        }
    }
}

pub(super) fn silent() -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&Status::unavailable("the spare vote is silent")))
}
