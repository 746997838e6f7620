//! Lets a new leader ask the voters when they last acknowledged an older leader.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use leasehold_proto::peer::LastAcknowledgedRequest;
use leasehold_proto::peer::lease_client::LeaseClient;
use openraft::type_config::alias::VoteOf;
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::TypeConfig;
use crate::clock::boot_now;
use crate::network::Lane;
use crate::node::members::is_quorum;
use crate::node::{NotLeader, RaftNode};

/// The pause before retrying a voter that could not reply yet.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// Why a voter cannot report when it last acknowledged an older leader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LastAcknowledgedError {
    #[error("this node has not seen term {asked} yet; ask again later")]
    NotYet { asked: u64 },
    #[error("cannot parse the new leader's vote: {0}")]
    Malformed(String),
}

impl From<LastAcknowledgedError> for Status {
    fn from(error: LastAcknowledgedError) -> Self {
        let code = match &error {
            LastAcknowledgedError::NotYet { .. } => Code::Unavailable,
            LastAcknowledgedError::Malformed(_) => Code::InvalidArgument,
        };
        Self::new(code, error.to_string())
    }
}

/// One voter's answer, with the request and reply times on the leader's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub node: NodeId,
    pub asked_at: BootNanos,
    pub received_at: BootNanos,
    /// The time since the voter last acknowledged an older leader, by the voter's clock.
    pub ago: Duration,
}

/// The replies from the nodes that were voters when the leader was elected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    /// The term of the leader who asked.
    pub term: u64,
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    pub answers: Vec<Acknowledgement>,
}

impl Acknowledged {
    /// A majority of every voter set has answered.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        is_quorum(&self.voter_sets, |node| self.answers.iter().any(|answer| answer.node == node))
    }
}

impl RaftNode {
    /// Serves `Lease.LastAcknowledged`: how long ago this node last acknowledged a leader older
    /// than the leader in `vote`. Fails until this node's own durable vote has reached the term of
    /// `vote`. Before that, this node could still acknowledge an older leader.
    pub fn last_acknowledged(&self, vote: &[u8]) -> Result<Duration, LastAcknowledgedError> {
        let vote: VoteOf<TypeConfig> = serde_json::from_slice(vote)
            .map_err(|error| LastAcknowledgedError::Malformed(error.to_string()))?;
        self.acknowledged_before(vote.leader_id.term)
    }

    fn acknowledged_before(&self, asked: u64) -> Result<Duration, LastAcknowledgedError> {
        let engine = self.engine();
        let at_start = engine.vote_at_start.as_ref().map(|vote| vote.leader_id.term);
        let since = engine.raft.watch_vote_progress().get().map(|vote| vote.leader_id.term);
        if at_start.max(since) < Some(asked) {
            return Err(LastAcknowledgedError::NotYet { asked });
        }
        let latest = self.inner.acks.latest_before(asked);
        Ok(boot_now().since(latest))
    }

    /// Asks each voter, including this node, when it last acknowledged an older leader. Uses the
    /// voter sets from this leader's election, because later sets need not intersect an older
    /// leader's quorum.
    ///
    /// Returns as soon as a majority of each voter set has replied. On timeout it returns the
    /// replies so far, so check [`Acknowledged::has_quorum`].
    pub async fn ask_last_acknowledged(&self) -> Result<Acknowledged, NotLeader> {
        let limit = self.settings().election_limit();
        let leadership = self.inner.leadership.borrow().clone();
        if !leadership.is_leader {
            return Err(NotLeader::Follows { leader: leadership.leader });
        }
        let term = leadership.term;
        let voter_sets = leadership.first_voter_sets.to_vec();
        let mut asking = JoinSet::new();
        let members = self.members();
        for (node, peer) in members.voters.into_iter().chain(members.learners) {
            if voter_sets.iter().any(|set| set.contains(&node)) {
                let raft = self.clone();
                asking.spawn(async move { raft.ask(node, &peer.address, term).await });
            }
        }
        let mut collected = Acknowledged { term, voter_sets, answers: Vec::new() };
        let collect = async {
            while !collected.has_quorum() {
                match asking.join_next().await {
                    Some(answer) => collected.answers.extend(answer.ok()),
                    // The remaining voters were removed. Wait for the timeout; otherwise a retrying
                    // caller would spin.
                    None => std::future::pending().await,
                }
            }
        };
        let _ = tokio::time::timeout(limit, collect).await;
        Ok(collected)
    }

    /// Asks one voter, and retries until it replies.
    async fn ask(&self, node: NodeId, address: &str, term: u64) -> Acknowledgement {
        loop {
            let asked_at = boot_now();
            let answer = if node == self.node() {
                self.acknowledged_before(term).map_err(|error| error.to_string())
            } else {
                self.ask_peer(node, address, term).await
            };
            match answer {
                Ok(ago) => {
                    return Acknowledgement { node, asked_at, received_at: boot_now(), ago };
                }
                Err(error) => {
                    tracing::debug!(%node, error, "cannot get the last acknowledgement; retrying");
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn ask_peer(&self, node: NodeId, address: &str, term: u64) -> Result<Duration, String> {
        let channel = self
            .engine()
            .peers
            .channel(node, address, Lane::Lease)
            .map_err(|error| error.to_string())?;
        let vote = VoteOf::<TypeConfig>::new_committed(term, self.node().0);
        let vote = serde_json::to_vec(&vote).expect("a vote has no map keys");
        let mut service = LeaseClient::new(channel);
        let call = service.last_acknowledged(LastAcknowledgedRequest { vote });
        let limit = self.timing().election_min;
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(response)) => Ok(Duration::from_nanos(response.into_inner().ago_nanos)),
            Ok(Err(status)) => Err(status.to_string()),
            Err(_) => Err(format!("no reply within {limit:?}")),
        }
    }
}
