//! One member's part in the Raft group: openraft with what Leasehold asks of it.
//!
//! Nothing here decides who may hold a lease. It commits entries, proves leadership, tells what
//! it acknowledged to whom, and moves leadership when it is asked to.

mod acknowledged;
mod compact;
mod disks;
mod election;
mod members;
mod office;
mod progress;
mod propose;
mod reach;
mod revise;
mod settings;
mod status;

#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_raft_core::state::State;
use openraft::error::{InitializeError, LinearizableReadError, RaftError};
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::VoteOf;
use openraft::{LinearizerOption, Raft};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

pub use acknowledged::{Acknowledged, Acknowledgement, LastAcknowledgedError};
pub use election::{ElectionError, Leadership};
pub use members::{Members, MembershipError};
pub use propose::{ProposeError, Proposed};
pub(crate) use reach::Reach;
pub use settings::{GroupSettings, SettingsError};
pub use status::Status;

use crate::TypeConfig;
use crate::ack::Acks;
use crate::clock::boot_now;
use crate::confirm::Confirmer;
use crate::network::{Caller, Channels, Inbox, Network, Pace, Peers, RaftService, Served};
use crate::types::Peer;

/// The stores a group runs on.
#[derive(Debug)]
pub struct Stores<LS, SM> {
    pub log: LS,
    pub state_machine: SM,
    /// Published by the state machine after each batch it applied.
    pub state: watch::Receiver<Arc<State>>,
    /// The index up to which the log has grown too large, and is to give way to a snapshot.
    pub compact: watch::Receiver<u64>,
}

/// A single-node election waits only for the disk, which may be slow on a busy machine.
const FOUNDED_WITHIN: Duration = Duration::from_secs(30);

/// Why a group did not start, or was not founded.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error("the log in the data directory cannot be read: {0}")]
    Store(std::io::Error),
    #[error("consensus did not start on the data directory: {0}")]
    Start(String),
    #[error("this data directory belongs to a cluster already")]
    Founded,
    #[error("the new cluster did not elect its only member within {0:?}")]
    NoLeader(Duration),
}

/// Why this node could not prove that it leads.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotLeader {
    /// This node is a follower. `leader` is its leader, if known.
    #[error("this node does not lead")]
    Follows { leader: Option<NodeId> },
    #[error("this node cannot prove that it leads: {0}")]
    Unproven(String),
}

impl NotLeader {
    pub(crate) fn stopped() -> Self {
        Self::Unproven("consensus has stopped on this node".to_owned())
    }

    pub(crate) fn no_quorum(limit: Duration) -> Self {
        Self::Unproven(format!("no quorum answered within {} ms", limit.as_millis()))
    }
}

/// A handle on the group; clones share it.
pub struct Group<SM: RaftStateMachine<TypeConfig>> {
    inner: Arc<Inner<SM>>,
}

impl<SM: RaftStateMachine<TypeConfig>> Clone for Group<SM> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner) }
    }
}

impl<SM: RaftStateMachine<TypeConfig>> std::fmt::Debug for Group<SM> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Group").field("settings", &self.inner.settings).finish_non_exhaustive()
    }
}

struct Inner<SM: RaftStateMachine<TypeConfig>> {
    settings: GroupSettings,
    raft: Raft<TypeConfig, SM>,
    state: watch::Receiver<Arc<State>>,
    leadership: watch::Receiver<Leadership>,
    removed: watch::Receiver<bool>,
    reach: Arc<Reach>,
    acks: Arc<Acks>,
    confirmer: Confirmer,
    peers: Arc<Peers>,
    inbox: Arc<Inbox>,
    /// The vote that was on disk when this process started.
    vote_at_start: Option<VoteOf<TypeConfig>>,
    votes_from: Instant,
    tasks: Mutex<Vec<AbortHandle>>,
}

impl<SM: RaftStateMachine<TypeConfig>> Drop for Inner<SM> {
    fn drop(&mut self) {
        self.end_tasks();
    }
}

impl<SM: RaftStateMachine<TypeConfig>> Inner<SM> {
    fn end_tasks(&self) {
        for task in self.tasks.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            task.abort();
        }
    }
}

impl<SM> Group<SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = Vec<u8>>,
{
    /// Starts Raft from the stores in the data directory.
    pub async fn start<LS: RaftLogStorage<TypeConfig>>(
        settings: GroupSettings,
        stores: impl Into<Stores<LS, SM>>,
        channels: Arc<dyn Channels>,
    ) -> Result<Self, GroupError> {
        let config = Arc::new(settings.config()?);
        let Stores { mut log, state_machine, state, compact } = stores.into();
        let vote_at_start =
            log.get_log_reader().await.read_vote().await.map_err(GroupError::Store)?;
        // Whatever was acknowledged before now counts as acknowledged now, and nothing is
        // acknowledged before openraft runs.
        let acks = Acks::new(boot_now());
        let votes_from = match &vote_at_start {
            Some(vote) if vote.committed => Instant::now() + settings.election_max,
            Some(_) | None => Instant::now(),
        };
        let peers = Peers::new(channels, settings.silence());
        let network = Network {
            me: settings.node,
            peers: Arc::clone(&peers),
            append_limit: settings.election_max,
            pace: Pace::new(settings.heartbeat),
        };
        let raft = Raft::new(settings.node.0, config, network, log, state_machine)
            .await
            .map_err(|error| GroupError::Start(error.to_string()))?;

        let (leadership, watch_leadership) = election::watch(&raft, settings.node);
        let (stalled, watch_progress) = progress::watch(&raft, &settings);
        let reach = Arc::default();
        let (removed, watch_reach) = reach::watch(&raft, &settings, &peers, &acks, &reach);
        let round = Round {
            raft: raft.clone(),
            acks: Arc::clone(&acks),
            stalled,
            limit: settings.confirm_limit(),
        };
        let (confirmer, serve_confirms) = Confirmer::new(move || {
            let round = round.clone();
            async move { round.run().await }
        });
        let tasks = vec![
            tokio::spawn(watch_leadership).abort_handle(),
            tokio::spawn(watch_progress).abort_handle(),
            tokio::spawn(watch_reach).abort_handle(),
            tokio::spawn(compact::run(raft.clone(), compact)).abort_handle(),
            tokio::spawn(serve_confirms).abort_handle(),
        ];
        Ok(Self {
            inner: Arc::new(Inner {
                settings,
                raft,
                state,
                leadership,
                removed,
                reach,
                acks,
                confirmer,
                peers,
                inbox: Arc::default(),
                vote_at_start,
                votes_from,
                tasks: Mutex::new(tasks),
            }),
        })
    }

    /// The gRPC service for the peers' openraft. `caller` identifies the member behind a
    /// connection. Without it senders are not verified, which is only for tests.
    #[must_use]
    pub fn raft_service(&self, caller: Option<Caller>) -> RaftService<SM> {
        let inner = &self.inner;
        Served {
            me: inner.settings.node,
            raft: inner.raft.clone(),
            acks: Arc::clone(&inner.acks),
            inbox: Arc::clone(&inner.inbox),
            reach: Arc::clone(&inner.reach),
            votes_from: inner.votes_from,
            caller,
        }
        .into_service()
    }
}

impl<SM: RaftStateMachine<TypeConfig>> Group<SM> {
    /// Makes this node the only voter of a new cluster, and waits until it leads it.
    pub async fn found(&self) -> Result<(), GroupError> {
        let settings = &self.inner.settings;
        let me = Peer { name: settings.name.clone(), address: settings.address.clone() };
        let members = std::collections::BTreeMap::from([(settings.node.0, me)]);
        match self.inner.raft.initialize(members).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                return Err(GroupError::Founded);
            }
            Err(RaftError::APIError(InitializeError::NotInMembers(error))) => {
                return Err(GroupError::Start(error.to_string()));
            }
            Err(RaftError::Fatal(error)) => return Err(GroupError::Start(error.to_string())),
        }
        let mut leadership = self.leadership();
        let elected = leadership.wait_for(|one| one.is_leader);
        let no_leader = GroupError::NoLeader(FOUNDED_WITHIN);
        if !matches!(tokio::time::timeout(FOUNDED_WITHIN, elected).await, Ok(Ok(_))) {
            return Err(no_leader);
        }
        // Until the first entry, which names the members, is committed, no other may be added.
        let first = self.inner.raft.wait(Some(FOUNDED_WITHIN));
        match first.applied_index_at_least(Some(0), "the first entry").await {
            Ok(_) => Ok(()),
            Err(_) => Err(no_leader),
        }
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.inner.settings.node
    }

    /// How long a connection between members may be silent before it is given up.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.inner.settings.silence()
    }

    /// The replicated state as far as this node has applied the log.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.inner.state.clone()
    }

    /// The leader, as far as this node knows. Only [`confirm`](Self::confirm) proves leadership.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Proves, by a round of answers from a quorum that began after this call, that this node
    /// leads, and that its state holds everything committed before.
    pub async fn confirm(&self) -> Result<(), NotLeader> {
        let limit = self.inner.settings.confirm_limit();
        // Twice: a call may have to wait for the round under way before its own begins.
        self.inner.confirmer.confirm(limit * 2).await
    }

    /// Resolves when consensus has died in this process, with the reason. The process must end
    /// then: it would look alive and do nothing.
    pub async fn fatal(&self) -> String {
        status::died(&self.inner.raft).await
    }

    /// Stops consensus. A leader that has peers should have transferred its leadership before.
    pub async fn shutdown(&self) {
        self.inner.end_tasks();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(%error, "consensus did not end as it should");
        }
    }
}

/// One proof of leadership.
struct Round<SM: RaftStateMachine<TypeConfig>> {
    raft: Raft<TypeConfig, SM>,
    acks: Arc<Acks>,
    stalled: watch::Receiver<Option<progress::Stall>>,
    limit: Duration,
}

impl<SM: RaftStateMachine<TypeConfig>> Clone for Round<SM> {
    fn clone(&self) -> Self {
        Self {
            raft: self.raft.clone(),
            acks: Arc::clone(&self.acks),
            stalled: self.stalled.clone(),
            limit: self.limit,
        }
    }
}

impl<SM: RaftStateMachine<TypeConfig>> Round<SM> {
    async fn run(&self) -> Result<(), NotLeader> {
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
