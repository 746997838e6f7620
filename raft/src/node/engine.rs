//! One run of openraft, and the tasks that watch it.
//!
//! openraft reads its timeouts only at startup. So when the log changes the timing, or makes an
//! upgraded cluster patient, each member stops its engine and starts another on the same stores. For Raft this is a restart of a few
//! milliseconds. Leases, the applied state and the record of acknowledgements survive it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use leasehold_raft_core::state::State;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::Fatal;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use openraft::type_config::alias::VoteOf;
use tokio::sync::{oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::heartbeat::{self, LastRound};
use super::lent::LentStateMachine;
use super::round::Round;
use super::{
    Inner, LeaderDiscovery, Leadership, Raft, RaftNode, RaftSettings, StartError, compact,
    election, leader_discovery, progress,
};
use crate::TypeConfig;
use crate::ack::Acks;
use crate::confirm::Confirmer;
use crate::network::{Channels, Network, Pace, Peers};
use crate::store::{LogStore, StateMachine};

pub(crate) struct Engine {
    pub(crate) raft: Raft,
    /// Until this time, this node votes only in a leadership transfer. After a restart, openraft
    /// has forgotten which leader it just acknowledged. A vote could help to depose that leader.
    pub(crate) votes_from: Instant,
    pub(super) settings: RaftSettings,
    pub(super) peers: Arc<Peers>,
    pub(super) confirmer: Confirmer,
    /// The vote that was on disk when this engine started.
    pub(super) vote_at_start: Option<VoteOf<TypeConfig>>,
    /// Set when this engine is stopped in order to start another. Such a stop is not a failure.
    pub(super) is_replaced: AtomicBool,
    tasks: Vec<AbortHandle>,
}

/// The state that the successive engines of a Raft node share.
pub(super) struct EngineContext {
    pub(super) log: LogStore,
    pub(super) compact: watch::Receiver<u64>,
    pub(super) channels: Arc<dyn Channels>,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) removed: watch::Sender<bool>,
    pub(super) acks: Arc<Acks>,
    pub(super) discovery: Arc<LeaderDiscovery>,
}

impl Engine {
    pub(super) fn end_tasks(&self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }

    pub(super) async fn stop(&self) {
        self.end_tasks();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }
}

impl EngineContext {
    /// Starts an engine. The returned receiver gets `machine` back when the engine has stopped.
    pub(super) async fn start(
        &mut self,
        settings: RaftSettings,
        machine: StateMachine,
    ) -> Result<(Arc<Engine>, oneshot::Receiver<StateMachine>), StartError> {
        let (config, timing) = (Arc::new(settings.config()?), settings.timing);
        let vote_at_start = self.vote().await?;
        let votes_from = match &vote_at_start {
            Some(vote) if vote.committed => Instant::now() + timing.election_max,
            Some(_) | None => Instant::now(),
        };
        let peers = Peers::new(Arc::clone(&self.channels), settings.connection_timeout());
        let network = Network {
            me: settings.node,
            peers: Arc::clone(&peers),
            append_limit: settings.store_limit(),
            pace: Pace::new(timing.heartbeat),
        };
        let (machine, returned) = LentStateMachine::new(machine);
        let raft = Raft::new(settings.node.0, config, network, self.log.clone(), machine)
            .await
            .map_err(|error| StartError::Start(error.to_string()))?;

        let watch_leadership = election::watch(&raft, settings.node, self.leadership.clone());
        let (stalled, watch_progress) = progress::watch(&raft, &settings);
        let (acks, removed) = (Arc::clone(&self.acks), self.removed.clone());
        let discover_leader =
            leader_discovery::watch(&raft, &settings, &peers, &acks, &self.discovery, removed);
        let (last, leadership) = (LastRound::new(), self.leadership.subscribe());
        let beat = heartbeat::run(raft.clone(), leadership, last.clone(), timing.round_interval());
        let limit = settings.confirm_limit();
        let round = Round { raft: raft.clone(), acks, stalled, limit, last };
        let (confirmer, serve_confirms) = Confirmer::new(move || {
            let round = round.clone();
            async move { round.run().await }
        });
        let tasks = vec![
            tokio::spawn(watch_leadership).abort_handle(),
            tokio::spawn(watch_progress).abort_handle(),
            tokio::spawn(discover_leader).abort_handle(),
            tokio::spawn(beat).abort_handle(),
            tokio::spawn(compact::run(raft.clone(), self.compact.clone())).abort_handle(),
            tokio::spawn(serve_confirms).abort_handle(),
        ];
        let is_replaced = AtomicBool::new(false);
        let engine = Engine {
            raft,
            votes_from,
            settings,
            peers,
            confirmer,
            vote_at_start,
            is_replaced,
            tasks,
        };
        Ok((Arc::new(engine), returned))
    }

    /// Replaces the engine whenever the log changes the timing. If that fails, `engines` is
    /// dropped, and [`RaftNode::fatal`] resolves.
    pub(super) async fn follow_timing(
        mut self,
        inner: Weak<Inner>,
        engines: watch::Sender<Arc<Engine>>,
        mut returned: oneshot::Receiver<StateMachine>,
    ) -> Option<()> {
        let mut state = inner.upgrade()?.state.clone();
        loop {
            let old = engines.borrow().clone();
            let running = old.settings.timing;
            let settings_of = |state: &State| RaftSettings {
                timing: state.timing(running).for_control(),
                is_patient: old.settings.is_patient || state.renews_with_voters(),
                ..old.settings.clone()
            };
            let wanted = state.wait_for(|state| settings_of(state) != old.settings).await;
            let wanted = wanted.map(|state| settings_of(&state).timing).ok()?;
            // Give holders time to renew with the new ttl, so that their leases survive the
            // restarts.
            let pause = running.election_max.max(wanted.election_max);
            tokio::time::sleep(pause).await;
            RaftNode { inner: inner.upgrade()? }.hand_over_before_restart(pause).await;
            let settings = settings_of(&state.borrow());
            if settings == old.settings {
                continue;
            }
            tracing::info!("restarting Raft with the timing {}", settings.timing);
            old.is_replaced.store(true, Ordering::SeqCst);
            old.stop().await;
            if old.raft.metrics().borrow_watched().running_state != Err(Fatal::Stopped) {
                return None;
            }
            // Clear the leadership only on the leader. A follower keeps renewing with its leader
            // during the restart.
            self.leadership.send_if_modified(|now| {
                let led = now.is_leader;
                if led {
                    *now = Leadership { term: now.term, since: now.since, ..Leadership::default() };
                }
                led
            });
            let started = self.restart(settings, returned.await.ok()?).await;
            let (engine, lent) = started.inspect_err(|error| tracing::error!("{error}")).ok()?;
            returned = lent;
            engines.send_replace(engine);
        }
    }

    async fn restart(
        &mut self,
        settings: RaftSettings,
        machine: StateMachine,
    ) -> Result<(Arc<Engine>, oneshot::Receiver<StateMachine>), StartError> {
        // openraft assumes that the log is durable at startup, but the old engine may have left
        // appends in the queue. Writes complete in order, so saving the vote again waits for those
        // appends.
        if let Some(vote) = self.vote().await? {
            self.log.save_vote(&vote).await.map_err(StartError::Store)?;
        }
        self.start(settings, machine).await
    }

    async fn vote(&mut self) -> Result<Option<VoteOf<TypeConfig>>, StartError> {
        self.log.get_log_reader().await.read_vote().await.map_err(StartError::Store)
    }
}

impl RaftNode {
    /// On the leader, waits for the followers to restart, and then transfers the leadership to one
    /// of them.
    async fn hand_over_before_restart(&self, pause: Duration) {
        if !self.leadership().borrow().is_leader {
            return;
        }
        tokio::time::sleep(pause).await;
        if let Some(to) = self.successor()
            && let Err(error) = self.transfer_leadership(to).await
        {
            tracing::info!(%error, "cannot transfer the leadership before restarting Raft");
        }
    }
}
