//! One member's Raft node: a wrapper around openraft.
//!
//! It commits entries, confirms leadership, and transfers leadership on request. It does not decide
//! who may hold a lease.

mod compact;
mod election;
mod engine;
mod heartbeat;
mod idle;
mod leader_discovery;
mod members;
mod policy;
mod progress;
mod propose;
mod restored;
mod revise;
mod round;
mod settings;
mod spare_vote;
mod status;
mod witness;

#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use leasehold_model::NodeId;
use leasehold_raft_core::lease::Timing;
use leasehold_raft_core::state::State;
use openraft::error::{InitializeError, RaftError};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;

pub use election::{ElectionError, Leadership};
pub(crate) use engine::Engine;
pub(crate) use leader_discovery::LeaderDiscovery;
pub use members::{Members, MembershipError};
pub use propose::{ProposeError, Proposed};
pub use settings::RaftSettings;
pub use status::Status;

use crate::TypeConfig;
use crate::ack::Acks;
use crate::clock::boot_now;
use crate::histories::Histories;
use crate::network::{CallerLookup, Channels, Inbox, RaftHandler, RaftService, Signatures};
use crate::rollback::RollbackCheck;
use crate::store::{Opened, StateMachine};
use crate::types::Peer;
use engine::EngineContext;

/// openraft on Leasehold's store. The type is not generic, so that only this crate compiles
/// openraft's code.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// A single-node election waits only for the disk, which may be slow on a busy machine.
const FOUNDED_WITHIN: Duration = Duration::from_secs(30);

/// Why Raft did not start, or a cluster could not be founded.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot read the Raft log: {0}")]
    Store(std::io::Error),
    #[error("cannot start Raft: {0}")]
    Start(String),
    #[error("this data directory already belongs to a cluster")]
    Founded,
    #[error("the first member of the new cluster did not become leader within {0:?}")]
    NoLeader(Duration),
}

/// Why this node could not prove that it leads.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotLeader {
    /// This node is a follower. `leader` is its leader, if known.
    #[error("this member is not the leader")]
    Follows { leader: Option<NodeId> },
    #[error("this member cannot confirm that it is the leader: {0}")]
    Unproven(String),
}

impl NotLeader {
    pub(crate) fn stopped() -> Self {
        Self::Unproven("Raft has stopped on this member".to_owned())
    }

    pub(crate) fn no_quorum(limit: Duration) -> Self {
        Self::Unproven(format!("no quorum replied within {} ms", limit.as_millis()))
    }
}

/// A handle on this member's Raft node. Clones share the same node.
#[derive(Clone)]
pub struct RaftNode {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeId,
    engine: Arc<Engine>,
    state: watch::Receiver<Arc<State>>,
    leadership: watch::Receiver<Leadership>,
    removed: watch::Sender<bool>,
    settings: watch::Receiver<RaftSettings>,
    renewals: idle::RenewalStatus,
    last_round: heartbeat::LastRound,
    discovery: Arc<LeaderDiscovery>,
    policy: policy::PolicyState,
    spare_vote: spare_vote::SpareVoteStatus,
    acks: Arc<Acks>,
    inbox: Arc<Inbox>,
    signatures: Arc<Signatures>,
    rollbacks: Arc<RollbackCheck>,
    histories: Arc<Histories>,
    tasks: OnceLock<[AbortHandle; 5]>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.end_tasks();
    }
}

impl Inner {
    fn end_tasks(&self) {
        self.tasks.get().into_iter().flatten().for_each(AbortHandle::abort);
        self.engine.end_tasks();
    }
}

impl RaftNode {
    /// Starts Raft on an opened store.
    pub fn start(
        settings: RaftSettings,
        store: Opened,
        channels: Arc<dyn Channels>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed, because otherwise every calling crate would compile the body of the `async fn`
        // again, including all of openraft.
        Box::pin(Self::start_on(settings, store, channels))
    }

    async fn start_on(
        settings: RaftSettings,
        Opened { log, mut state_machine, state }: Opened,
        channels: Arc<dyn Channels>,
    ) -> Result<Self, StartError> {
        let compact = state_machine.compactions();
        let node = settings.node;
        let settings = RaftSettings { timing: settings.timing.for_control(), ..settings };
        let signatures = Arc::new(Signatures::new(Arc::clone(&channels), state.clone()));
        let (copies, copy_requests) = mpsc::channel(1);
        if signatures.is_restricted() {
            state_machine.copy_snapshots_from(copies);
        }
        let spare_vote = spare_vote::SpareVoteStatus::default();
        let mut context = EngineContext {
            settings: watch::Sender::new(settings),
            last_round: heartbeat::LastRound::new(),
            won_spare: spare_vote.won.subscribe(),
            log,
            compact,
            channels,
            signatures: Arc::clone(&signatures),
            rollbacks: Arc::default(),
            histories: Arc::new(Histories::new(node, state.clone())),
            leadership: watch::Sender::default(),
            acks: Acks::new(boot_now()),
        };
        let engine = Arc::new(context.start(state_machine).await?);
        let inner = Arc::new(Inner {
            node,
            engine,
            state,
            leadership: context.leadership.subscribe(),
            removed: watch::Sender::default(),
            settings: context.settings.subscribe(),
            renewals: idle::RenewalStatus::default(),
            last_round: context.last_round.clone(),
            discovery: Arc::default(),
            policy: policy::PolicyState::default(),
            spare_vote,
            acks: Arc::clone(&context.acks),
            inbox: Arc::default(),
            signatures,
            rollbacks: Arc::clone(&context.rollbacks),
            histories: Arc::clone(&context.histories),
            tasks: OnceLock::new(),
        });
        let tasks = [
            tokio::spawn(follow_timing(inner.state.clone(), context.settings)),
            tokio::spawn(policy::run(Arc::downgrade(&inner))),
            tokio::spawn(heartbeat::run(Arc::downgrade(&inner))),
            tokio::spawn(leader_discovery::run(Arc::downgrade(&inner))),
            tokio::spawn(witness::copy_snapshots(Arc::downgrade(&inner), copy_requests)),
        ];
        inner.tasks.get_or_init(|| tasks.map(|task| task.abort_handle()));
        Ok(Self { inner })
    }

    /// The gRPC service that openraft on the peers calls. `caller` identifies the member behind a
    /// connection. If `caller` is `None`, senders are not verified; use that only in tests.
    #[must_use]
    pub fn raft_service(&self, caller: Option<CallerLookup>) -> RaftService {
        let inner = &self.inner;
        RaftHandler {
            me: inner.node,
            engine: Arc::clone(&inner.engine),
            acks: Arc::clone(&inner.acks),
            inbox: Arc::clone(&inner.inbox),
            discovery: Arc::clone(&inner.discovery),
            signatures: Arc::clone(&inner.signatures),
            rollbacks: Arc::clone(&inner.rollbacks),
            histories: Arc::clone(&inner.histories),
            caller,
        }
        .into_service()
    }

    /// Makes this node the only voter of a new cluster, and waits until this node is the leader.
    pub async fn found(&self) -> Result<(), StartError> {
        let engine = self.engine();
        let settings = self.settings();
        let me = Peer { name: settings.name.clone(), address: settings.address.clone() };
        let members = std::collections::BTreeMap::from([(settings.node.0, me)]);
        match engine.raft.initialize(members).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                return Err(StartError::Founded);
            }
            Err(error) => return Err(StartError::Start(error.to_string())),
        }
        let mut leadership = self.leadership();
        let elected = leadership.wait_for(|leadership| leadership.is_leader);
        let no_leader = StartError::NoLeader(FOUNDED_WITHIN);
        if !matches!(tokio::time::timeout(FOUNDED_WITHIN, elected).await, Ok(Ok(_))) {
            return Err(no_leader);
        }
        // No other entry may be added until the first one, the initial membership, is committed.
        let first = engine.raft.wait(Some(FOUNDED_WITHIN));
        match first.applied_index_at_least(Some(0), "the first entry").await {
            Ok(_) => Ok(()),
            Err(_) => Err(no_leader),
        }
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.inner.node
    }

    /// The [control timing](Timing::for_control) that Raft is running with. A timing change in the
    /// log takes effect here after a short delay.
    #[must_use]
    pub fn timing(&self) -> Timing {
        self.inner.settings.borrow().timing
    }

    fn settings(&self) -> RaftSettings {
        self.inner.settings.borrow().clone()
    }

    fn engine(&self) -> &Engine {
        &self.inner.engine
    }

    /// How long a member may leave the leader's messages unanswered before it counts as unreachable.
    /// A member replies to nothing while it stores an entry.
    #[must_use]
    pub fn reply_limit(&self) -> Duration {
        self.timing().ttl + settings::time_for_syncs(3)
    }

    /// How long a connection between members may go without a response before it is closed.
    #[must_use]
    pub fn connection_timeout(&self) -> Duration {
        self.settings().connection_timeout()
    }

    /// The replicated state as far as this node has applied the log.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<Arc<State>> {
        self.inner.state.clone()
    }

    #[must_use]
    pub fn histories(&self) -> &Histories {
        &self.inner.histories
    }

    /// The leader, as far as this node knows. Only [`confirm`](Self::confirm) proves leadership.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Confirms that this node leads, with a quorum round that begins after this call. On success,
    /// the applied state includes every entry committed before the call.
    pub async fn confirm(&self) -> Result<(), NotLeader> {
        // Twice the limit, because the call may have to wait for the current round before its own
        // begins.
        self.engine().confirmer.confirm(self.settings().confirm_limit() * 2).await
    }

    /// Resolves with the reason when Raft has failed fatally. The process must then exit. Otherwise
    /// the process would appear healthy while doing nothing.
    pub async fn fatal(&self) -> String {
        status::wait_for_fatal(&self.engine().raft).await
    }

    /// Stops Raft. A leader with peers should transfer its leadership first.
    pub async fn shutdown(&self) {
        self.inner.end_tasks();
        self.engine().stop().await;
    }
}

/// Keeps the settings in step with the timing in the log.
async fn follow_timing(
    mut states: watch::Receiver<Arc<State>>,
    settings: watch::Sender<RaftSettings>,
) -> Option<()> {
    loop {
        let state = states.borrow_and_update().clone();
        settings.send_modify(|own| own.timing = state.timing(own.timing).for_control());
        states.changed().await.ok()?;
    }
}
