//! Tracks the current leader, and transfers leadership on request.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::watch;

use super::{Raft, RaftNode};
use crate::clock::boot_now;
use crate::types::voter_sets;

/// One node's view of the current leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub leader: Option<NodeId>,
    pub term: u64,
    /// This node leads, as far as it knows.
    pub is_leader: bool,
    pub leader_address: Option<String>,
    /// When this node first saw this leader and term; never earlier than the election.
    pub since: BootNanos,
    /// The voter sets at the time `since`. On the leader, these are the sets of its election: a
    /// leader changes no voter before it has observed its own leadership.
    pub first_voter_sets: Arc<[BTreeSet<NodeId>]>,
}

impl Leadership {
    /// The current term, if this node is the leader.
    #[must_use]
    pub fn own_term(&self) -> Option<u64> {
        self.is_leader.then_some(self.term)
    }

    fn is_of(&self, other: &Self) -> bool {
        (self.leader, self.term, self.is_leader) == (other.leader, other.term, other.is_leader)
    }
}

/// Why leadership did not move.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ElectionError {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("node {0} is not a voter")]
    NotVoter(NodeId),
    #[error("no leader was elected within {0:?}")]
    Undecided(Duration),
    #[error("this node cannot start an election: {0}")]
    Refused(String),
    #[error("Raft has stopped on this node")]
    Stopped,
}

/// Publishes the current leader, and returns a task that publishes every change.
pub(super) fn watch(
    raft: &Raft,
    me: NodeId,
    send: watch::Sender<Leadership>,
) -> impl Future<Output = ()> + Send + 'static + use<> {
    send.send_replace(observe(raft, me));
    follow(raft.clone(), me, send)
}

fn observe(raft: &Raft, me: NodeId) -> Leadership {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader;
    let address = leader
        .and_then(|id| metrics.membership_config.get_node(&id).map(|peer| peer.address.clone()));
    Leadership {
        leader: leader.map(NodeId),
        term: metrics.vote.leader_id.term,
        is_leader: metrics.state == ServerState::Leader && leader == Some(me.0),
        leader_address: address,
        // Read the clock after the metrics, so that `since` is later than the leader change.
        since: boot_now(),
        first_voter_sets: voter_sets(metrics.membership_config.membership()).into(),
    }
}

async fn follow(raft: Raft, me: NodeId, send: watch::Sender<Leadership>) {
    let mut metrics = raft.server_metrics();
    loop {
        metrics.borrow_and_update();
        let seen = observe(&raft, me);
        send.send_if_modified(|now| {
            let first = if now.is_of(&seen) { &*now } else { &seen };
            let (since, first_voter_sets) = (first.since, Arc::clone(&first.first_voter_sets));
            let next = Leadership { since, first_voter_sets, ..seen };
            let changed = *now != next;
            *now = next;
            changed
        });
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

impl RaftNode {
    /// Starts an election immediately. As in a leadership transfer, the voters do not wait for
    /// their election timeout. Used when the leader's guard reports that the leader's daemon is
    /// dead. This node needs an up-to-date log to win. If this node loses, the caller may try
    /// another node.
    pub async fn stand_for_election(&self) -> Result<(), ElectionError> {
        let raft = &self.engine().raft;
        let me = self.node();
        let vote = raft
            .with_raft_state(|state| *state.vote_ref())
            .await
            .map_err(|_| ElectionError::Stopped)?;
        let last = raft.data_metrics().borrow_watched().last_log;
        if vote.committed && vote.leader_id.voted_for == me.0 {
            return Ok(());
        }
        if !raft.voter_ids().any(|id| id == me.0) {
            return Err(ElectionError::NotVoter(me));
        }
        raft.handle_transfer_leader(TransferLeaderRequest::new(vote, me.0, last))
            .await
            .map_err(|_| ElectionError::Stopped)?
            .map_err(|refusal| ElectionError::Refused(refusal.to_string()))?;
        let term = vote.leader_id.term;
        self.elected(|leadership| leadership.term > term && leadership.leader.is_some()).await
    }

    /// Waits as long as this many `elections` may take, and returns whether the term is still `term`.
    pub async fn is_still_in(&self, term: u64, elections: u32) -> bool {
        let engine = self.engine();
        if elections > 0 {
            let each = self.timing().election_max + self.settings().time_for_syncs(3);
            tokio::time::sleep(each * elections).await;
        }
        // This call queues behind a vote that is still being synced.
        engine.raft.with_raft_state(|state| state.vote_ref().leader_id.term).await == Ok(term)
    }

    /// The best target for a leadership transfer: the voter that replied most recently, excluding
    /// voters that are being demoted.
    #[must_use]
    pub fn successor(&self) -> Option<NodeId> {
        let me = self.node();
        let metrics = self.engine().raft.metrics();
        let metrics = metrics.borrow_watched();
        let last_reply = |id: &NodeId| {
            let all = metrics.heartbeat.as_ref()?;
            all.get(&id.0)?.as_ref().map(|at| **at)
        };
        let state = self.inner.state.borrow();
        let stays = |id: &NodeId| state.members.get(id).is_none_or(|member| member.votes);
        let others = self.members().voters.into_keys().filter(|id| *id != me && stays(id));
        others.max_by_key(|id| {
            let is_preferred = !state.leads_as_last_resort(*id);
            (!self.is_silent(*id), !state.stopped.contains_key(id), is_preferred, last_reply(id))
        })
    }

    /// Transfers leadership to `to` and waits for a new leader. From this call on, this node
    /// confirms no leadership and accepts no proposal, even if the transfer fails.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), ElectionError> {
        let raft = &self.engine().raft;
        let before = self.inner.leadership.borrow().clone();
        if !before.is_leader {
            return Err(ElectionError::NotLeader);
        }
        if to == self.node() {
            return Ok(());
        }
        if !raft.voter_ids().any(|id| id == to.0) {
            return Err(ElectionError::NotVoter(to));
        }
        raft.trigger().transfer_leader(to.0).await.map_err(|_| ElectionError::Stopped)?;
        self.elected(|leadership| leadership.term > before.term && leadership.leader.is_some())
            .await
    }

    async fn elected(&self, wanted: impl Fn(&Leadership) -> bool) -> Result<(), ElectionError> {
        let settings = self.settings();
        let limit =
            settings.election_limit() + settings.time_for_syncs(3).min(settings.store_limit());
        let mut leadership = self.leadership();
        match tokio::time::timeout(limit, leadership.wait_for(|current| wanted(current))).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ElectionError::Stopped),
            Err(_) => Err(ElectionError::Undecided(limit)),
        }
    }
}
