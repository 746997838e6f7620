//! openraft, and the tasks that watch it.

use std::sync::Arc;

use leasehold_model::NodeId;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use openraft::type_config::alias::VoteOf;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::heartbeat::LastRound;
use super::round::Round;
use super::settings::{STORE_LIMIT, config};
use super::{Leadership, Raft, RaftSettings, StartError, compact, election, progress};
use crate::TypeConfig;
use crate::ack::Acks;
use crate::confirm::Confirmer;
use crate::histories::Histories;
use crate::network::{Channels, LogRequest, Network, Peers, Signatures, SpareVoter, serve_log};
use crate::rollback::RollbackCheck;
use crate::store::{LogStore, StateMachine};

pub(crate) struct Engine {
    pub(crate) raft: Raft,
    /// Until this time, this node votes only in a leadership transfer. After a restart, openraft
    /// has forgotten which leader it just acknowledged. A vote could help to depose that leader.
    pub(crate) votes_from: Instant,
    pub(crate) peers: Arc<Peers>,
    pub(crate) log_requests: mpsc::Sender<LogRequest>,
    pub(super) confirmer: Confirmer,
    pub(super) stalled: watch::Receiver<Option<progress::Stall>>,
    /// The vote that was on disk at the start.
    pub(super) vote_at_start: Option<VoteOf<TypeConfig>>,
    tasks: Vec<AbortHandle>,
}

/// What the engine is started with.
pub(super) struct EngineContext {
    pub(super) log: LogStore,
    pub(super) compact: watch::Receiver<u64>,
    pub(super) channels: Arc<dyn Channels>,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) settings: watch::Sender<RaftSettings>,
    pub(super) acks: Arc<Acks>,
    pub(super) signatures: Arc<Signatures>,
    pub(super) rollbacks: Arc<RollbackCheck>,
    pub(super) histories: Arc<Histories>,
    pub(super) last_round: LastRound,
    pub(super) won_spare: watch::Receiver<Option<NodeId>>,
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
    pub(super) async fn start(&mut self, machine: StateMachine) -> Result<Engine, StartError> {
        let settings = self.settings.borrow().clone();
        let config = Arc::new(config().map_err(|error| StartError::Start(error.to_string()))?);
        let timing = settings.timing;
        let vote_at_start = self.log.get_log_reader().await.read_vote().await;
        let vote_at_start = vote_at_start.map_err(StartError::Store)?;
        let votes_from = match &vote_at_start {
            Some(vote) if vote.committed => Instant::now() + timing.election_max,
            Some(_) | None => Instant::now(),
        };
        // openraft would wait for the old leader for its whole election timeout, which lasts seconds.
        // No lease depends on that leader, so `votes_from` is enough.
        self.log.forget_leader();
        let peers = Peers::new(
            Arc::clone(&self.channels),
            self.settings.subscribe(),
            Arc::clone(&self.histories),
        );
        let spare = SpareVoter { won: self.won_spare.clone(), synced: Arc::default() };
        let network = Network {
            me: settings.node,
            peers: Arc::clone(&peers),
            signatures: Arc::clone(&self.signatures),
            rollbacks: Arc::clone(&self.rollbacks),
            spare: spare.clone(),
            append_limit: STORE_LIMIT,
        };
        let raft = Raft::new(settings.node.0, config, network, self.log.clone(), machine)
            .await
            .map_err(|error| StartError::Start(error.to_string()))?;
        spare.synced.get_or_init(|| raft.watch_log_progress());

        let watch_leadership = election::watch(&raft, settings.node, self.leadership.clone());
        let (stalled, watch_progress) = progress::watch(&raft);
        let round = Round {
            raft: raft.clone(),
            acks: Arc::clone(&self.acks),
            stalled: stalled.clone(),
            settings: self.settings.subscribe(),
            last: self.last_round.clone(),
        };
        let (confirmer, serve_confirms) = Confirmer::new(move || {
            let round = round.clone();
            async move { round.run().await }
        });
        let (log_requests, requested) = mpsc::channel(1);
        let tasks = vec![
            tokio::spawn(serve_log(raft.clone(), self.log.clone(), requested)).abort_handle(),
            tokio::spawn(watch_leadership).abort_handle(),
            tokio::spawn(watch_progress).abort_handle(),
            tokio::spawn(compact::run(raft.clone(), self.compact.clone())).abort_handle(),
            tokio::spawn(serve_confirms).abort_handle(),
        ];
        Ok(Engine {
            raft,
            votes_from,
            peers,
            log_requests,
            confirmer,
            stalled,
            vote_at_start,
            tasks,
        })
    }
}
