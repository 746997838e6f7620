//! Feeds this member's outage watch, records the outages that it ends, and saves the running ones.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Epoch, GroupId, MemberReport};
use leasehold_node_core::lease::member::OpenLeases;
use leasehold_node_core::observability::outages::{LocalView, Sightings};
use leasehold_node_lease::Outages;
use leasehold_raft::clock::unix_ms;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tokio::sync::{Mutex, watch};

use super::dial::Dialer;
use super::events::Reporter;
use super::saved_outages;

/// How long a shutdown waits for the disk.
const STOP_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Clone)]
pub(crate) struct OutageRecorder {
    pub(crate) outages: Outages,
    pub(crate) raft: RaftNode,
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) reporter: Reporter,
    pub(crate) open: watch::Receiver<OpenLeases>,
    pub(crate) taken: watch::Receiver<BTreeMap<GroupId, Epoch>>,
    pub(crate) own_report: watch::Receiver<MemberReport>,
    pub(crate) data_dir: PathBuf,
    /// What this daemon has saved last.
    pub(crate) saved: Arc<Mutex<Option<Sightings>>>,
}

impl OutageRecorder {
    /// Runs for as long as the daemon does.
    pub(crate) fn run(self) -> impl Future<Output = ()> {
        // Read the previous daemon's leases before this daemon's start ends them.
        self.update();
        async move {
            tokio::join!(self.follow(), self.poll());
        }
    }

    /// Call this once the leases are closed.
    pub(crate) async fn stop(&self) {
        self.update();
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.save()).await;
    }

    async fn follow(&self) {
        let Self { mut open, mut taken, mut own_report, .. } = self.clone();
        let mut states = self.raft.state();
        let mut liveness = self.raft.liveness();
        let mut pruned = None;
        loop {
            let (local, state) = self.update();
            if pruned.replace(state.applied) != Some(state.applied) {
                self.outages.prune(&state);
            }
            let has_moves = |newer: &Arc<State>| {
                !Arc::ptr_eq(&newer.journal, &state.journal) || newer.next_group != state.next_group
            };
            let has_attached = |report: &MemberReport| report.attachments != local.attachments;
            tokio::select! {
                Ok(()) = open.changed() => {}
                Ok(()) = taken.changed() => {}
                Ok(()) = liveness.changed() => {}
                true = async { states.wait_for(has_moves).await.is_ok() } => {}
                true = async { own_report.wait_for(has_attached).await.is_ok() } => {}
                else => return,
            }
        }
    }

    /// Returns what the watch has seen.
    fn update(&self) -> (LocalView, Arc<State>) {
        let open = self.open.borrow().clone();
        let taken = self.taken.borrow().clone();
        let attachments = self.own_report.borrow().attachments.clone();
        let has_quorum = self.raft.liveness().borrow().has_quorum;
        let routers = self.own_report.borrow().foreigners.clone();
        let state = self.raft.state().borrow().clone();
        let in_use = routers.iter().filter(|(_, router)| router.in_use);
        let served_by_others =
            in_use.filter_map(|(name, _)| state.groups.get(name)).copied().collect();
        let local = LocalView { open, taken, attachments, has_quorum, served_by_others };
        let mut ended = self.outages.update(&local, &state);
        if !ended.is_empty() {
            let Self { outages, raft, dialer, reporter, .. } = self.clone();
            let state = state.clone();
            let at_unix_ms = unix_ms();
            tokio::spawn(async move {
                outages.ask_peers(&mut ended, &raft, dialer).await;
                let records = ended.records(&state.name_of(raft.node()), &state, at_unix_ms);
                records.into_iter().for_each(|record| reporter.push(record));
            });
        }
        (local, state)
    }

    /// Polls, because no event signals a holder's silence, or a lease that closes and reopens in one
    /// step. An idle daemon's polls share one wake-up.
    async fn poll(&self) {
        loop {
            self.raft.pause(self.raft.timing().ttl / 4).await;
            let state = self.raft.state().borrow().clone();
            if !self.outages.is_idle(&state, self.raft.timing().ttl) {
                self.update();
                self.save().await;
            }
        }
    }

    async fn save(&self) {
        let mut saved = self.saved.lock().await;
        let running = self.outages.to_save(self.raft.timing().ttl);
        if saved.as_ref() != Some(&running) {
            *saved = Some(running.clone());
            let data_dir = self.data_dir.clone();
            let save = move || saved_outages::save_running(&data_dir, running);
            let _ = tokio::task::spawn_blocking(save).await;
        }
    }
}
