//! Raft's voters and learners. Only the leader changes them, one step at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::{ClientWriteResponse, Precondition};
use openraft::{ChangeMembers, EntryPayload, Membership};

use super::propose::WriteError;
use super::{Leadership, RaftNode};
use crate::TypeConfig;
use crate::lease::spare_among;
use crate::state::State;
use crate::types::{Peer, voter_sets};

/// How long a change of the membership may take.
const CHANGE_LIMIT: Duration = Duration::from_secs(30);

/// How long a learner may take to catch up before its promotion. Other changes wait meanwhile.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

/// A member that lags by at most this many entries has nearly caught up.
const MAX_LAG: u64 = 100;

/// The latest membership in this node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    pub voters: BTreeMap<NodeId, Peer>,
    pub learners: BTreeMap<NodeId, Peer>,
    /// A quorum is a majority of each of these sets: two during a change, otherwise one. Only they
    /// can have a spare vote.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
}

/// Why the membership did not change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("this member is not the leader")]
    NotLeader { leader: Option<NodeId> },
    #[error("member {0} is the leader; transfer the leadership first")]
    Leads(NodeId),
    #[error("the membership change was refused: {0}")]
    Refused(String),
    #[error("the outcome is unknown, and the membership change may still take effect: {0}")]
    Unknown(String),
}

impl RaftNode {
    #[must_use]
    pub fn members(&self) -> Members {
        let metrics = self.engine().raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voting: BTreeSet<u64> = membership.voter_ids().collect();
        let (voters, learners) = membership
            .nodes()
            .map(|(id, peer)| (NodeId(*id), peer.clone()))
            .filter(|(id, _)| !id.is_spare())
            .partition(|(id, _)| voting.contains(&id.0));
        Members { voters, learners, voter_sets: voter_sets(membership) }
    }

    /// [`Members::voter_sets`], without a copy of each member's address.
    #[must_use]
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.engine().raft.server_metrics();
        voter_sets(metrics.borrow_watched().membership_config.membership())
    }

    /// Adds a learner, which receives the log but does not vote. The node need not be running yet.
    pub async fn add_learner(&self, node: NodeId, peer: Peer) -> Result<(), MembershipError> {
        let engine = self.engine();
        let added = engine.raft.add_learner(node.0, peer, false);
        self.await_change(added).await
    }

    /// Makes a learner a voter, once it has caught up with the log.
    pub async fn promote(&self, node: NodeId) -> Result<(), MembershipError> {
        self.caught_up(node).await?;
        self.add_voter(node).await
    }

    /// Makes a learner a voter, however far behind it is.
    pub async fn add_voter(&self, node: NodeId) -> Result<(), MembershipError> {
        let is_stopping = |state: &State| state.dynamic_quorum && state.stopped.contains_key(&node);
        if is_stopping(&self.inner.state.borrow()) {
            return Err(MembershipError::Refused(format!("member {node} is stopping")));
        }
        self.change_voters(ChangeMembers::AddVoterIds(BTreeSet::from([node.0])), true).await
    }

    /// Whether a member lags by at most `MAX_LAG` entries.
    #[must_use]
    pub fn is_nearly_caught_up(&self, node: NodeId) -> bool {
        let last = self.engine().raft.metrics().borrow_watched().last_log_index;
        self.stored_by(node).is_some_and(|index| index + MAX_LAG >= last.unwrap_or_default())
    }

    /// On the leader: the last log index that a member has stored.
    pub(super) fn stored_by(&self, node: NodeId) -> Option<u64> {
        let metrics = self.engine().raft.metrics();
        let metrics = metrics.borrow_watched();
        Some(metrics.replication.as_ref()?.get(&node.0)?.as_ref()?.index)
    }

    /// Makes a voter a learner.
    pub async fn demote(&self, node: NodeId) -> Result<(), MembershipError> {
        self.not_the_leader(node)?;
        self.change_voters(ChangeMembers::RemoveVoters(BTreeSet::from([node.0])), true).await
    }

    /// Removes a voter or learner from Raft's membership.
    pub async fn remove(&self, node: NodeId) -> Result<(), MembershipError> {
        self.not_the_leader(node)?;
        let ids = BTreeSet::from([node.0]);
        let members = self.members();
        if members.voters.contains_key(&node) {
            self.change_voters(ChangeMembers::RemoveVoters(ids), false).await?;
        } else if members.learners.contains_key(&node) {
            let change = ChangeMembers::RemoveNodes(ids);
            self.await_change(self.engine().raft.change_membership(change, false)).await?;
        }
        self.engine().peers.forget(node);
        Ok(())
    }

    /// Finishes a change that was interrupted between its two steps.
    pub async fn finish_membership_change(&self) -> Result<(), MembershipError> {
        self.has_no_spare()?;
        let nobody = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.await_change(self.engine().raft.change_membership(nobody, true)).await
    }

    /// Whether the voters may change. That is so once no lease rests on the voters before the last
    /// change; the [lease protocol](crate::lease) has the reason.
    #[must_use]
    pub fn voters_are_settled(&self) -> bool {
        let state = self.inner.state.borrow().clone();
        state.voters == self.voter_sets()
            && state.rules_are_settled(self.liveness().borrow().cleared)
    }

    /// Replaces the voter sets `from` in a single entry, so a joint set stays until the next call. A
    /// member that loses its vote becomes a learner.
    pub async fn replace_voters(
        &self,
        from: &[BTreeSet<NodeId>],
        to: &[BTreeSet<NodeId>],
    ) -> Result<(), MembershipError> {
        let unchanged = self.settled_voters()?;
        let Members { voters, learners, voter_sets } = self.members();
        if voter_sets != from {
            return Err(MembershipError::Refused("the voters have changed meanwhile".to_owned()));
        }
        let spare = spare_among(to).map(|spare| (spare, Peer::default()));
        let nodes = voters.into_iter().chain(learners).chain(spare).map(|(id, peer)| (id.0, peer));
        let sets = to.iter().map(|set| set.iter().map(|id| id.0).collect()).collect();
        let next = Membership::new(sets, BTreeMap::from_iter(nodes))
            .map_err(|error| MembershipError::Refused(error.to_string()))?;
        let engine = self.engine();
        self.await_change(engine.raft.append_membership(next, EntryPayload::Blank, [unchanged]))
            .await
    }

    async fn change_voters(
        &self,
        change: ChangeMembers<u64, Peer>,
        retain: bool,
    ) -> Result<(), MembershipError> {
        let unchanged = [self.settled_voters()?];
        self.has_no_spare()?;
        self.await_change(self.engine().raft.change_membership_if(change, retain, unchanged)).await
    }

    /// openraft ends its own joint sets at once, which is too early for the leases of an armed pair.
    fn has_no_spare(&self) -> Result<(), MembershipError> {
        match spare_among(&self.voter_sets()) {
            Some(_) => Err(MembershipError::Refused("the spare vote must leave first".to_owned())),
            None => Ok(()),
        }
    }

    /// If this node may change the voters now: the condition that they are still the same.
    fn settled_voters(&self) -> Result<Precondition<TypeConfig>, MembershipError> {
        let Leadership { leader, is_leader, .. } = *self.inner.leadership.borrow();
        if !is_leader {
            return Err(MembershipError::NotLeader { leader });
        }
        let metrics = self.engine().raft.server_metrics();
        let last_membership_log_id = *metrics.borrow_watched().membership_config.log_id();
        let applied = self.inner.state.borrow().applied;
        if last_membership_log_id.is_some_and(|id| id.index > applied) || !self.voters_are_settled()
        {
            let why = "leases from before the last change may still be open";
            return Err(MembershipError::Refused(why.to_owned()));
        }
        Ok(Precondition::LastMembershipLogId { last_membership_log_id })
    }

    fn not_the_leader(&self, node: NodeId) -> Result<(), MembershipError> {
        if node == self.node() { Err(MembershipError::Leads(node)) } else { Ok(()) }
    }

    /// On the leader: waits until `node` has stored the log up to `index`.
    pub async fn wait_until_stored(&self, node: NodeId, index: u64) -> Result<(), MembershipError> {
        let mut metrics = self.engine().raft.metrics();
        loop {
            let stored = metrics.borrow_and_update().replication.as_ref().map(|all| {
                all.get(&node.0).copied().flatten().is_some_and(|last| last.index >= index)
            });
            let Some(is_stored) = stored else {
                let leader = self.inner.leadership.borrow().leader;
                return Err(MembershipError::NotLeader { leader });
            };
            if is_stored {
                return Ok(());
            }
            if metrics.changed().await.is_err() {
                return Err(MembershipError::Unknown("Raft has stopped".to_owned()));
            }
        }
    }

    /// Waits until `node` has the log up to its current end. A voter that lags would raise the
    /// quorum size without helping to commit.
    async fn caught_up(&self, node: NodeId) -> Result<(), MembershipError> {
        let wait = self.wait_until_stored(node, self.status().last_log.unwrap_or_default());
        tokio::time::timeout(CATCH_UP_LIMIT, wait).await.unwrap_or_else(|_| {
            Err(MembershipError::Refused(format!(
                "member {node} did not catch up with the log within {CATCH_UP_LIMIT:?}; check that \
                 it is running"
            )))
        })
    }

    async fn await_change(
        &self,
        change: impl Future<Output = Result<ClientWriteResponse<TypeConfig>, WriteError>>,
    ) -> Result<(), MembershipError> {
        let mut metrics = self.engine().raft.server_metrics();
        let shown = async {
            let done = Some(change.await?.log_id);
            // openraft replies before it updates the metrics that `members` reads, so wait for
            // them.
            while *metrics.borrow_and_update().membership_config.log_id() < done
                && metrics.changed().await.is_ok()
            {}
            Ok(())
        };
        match tokio::time::timeout(CHANGE_LIMIT, shown).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(MembershipError::NotLeader { leader: forward.leader_id.map(NodeId) })
            }
            Ok(Err(RaftError::APIError(
                error @ (ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_)),
            ))) => Err(MembershipError::Refused(error.to_string())),
            Ok(Err(RaftError::APIError(error @ ClientWriteError::LogEntryDiscarded(_)))) => {
                Err(MembershipError::Unknown(error.to_string()))
            }
            Ok(Err(RaftError::Fatal(error))) => Err(MembershipError::Unknown(error.to_string())),
            Err(_) => Err(MembershipError::Unknown(format!("timed out after {CHANGE_LIMIT:?}"))),
        }
    }
}
