//! Shares a member's [`OutageWatch`] between its threads, and exchanges sightings with its peers.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use leasehold_node_core::lease::leader::Leases;
use leasehold_node_core::observability::outages::{
    Daemon, EndedOutages, LocalView, OutageWatch, Sightings, Timestamps, boot_ms, outlived, shifted,
};
use leasehold_proto::peer::ServingRequest;
use leasehold_proto::peer::lease_client::LeaseClient;
use leasehold_raft::clock::{boot_now, unix_ms};
use leasehold_raft::network::{Channels, Connections, Transport, tuned};
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::{Precision, State};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::lease_name;

/// How long the record of an outage waits for a peer's sightings.
const REPLY_WITHIN: Duration = Duration::from_secs(3);

/// The ages in a slower reply are only estimates, because it may have been delayed on its way back.
const EXACT_WITHIN: Duration = Duration::from_millis(200);

/// The most notes that wait for a reader. The daemon reads them four times in a ttl.
const NOTES_MAX: usize = 1 << 16;

type Note = Box<dyn FnOnce(&mut Timestamps) + Send>;

#[derive(Clone)]
pub struct Outages {
    own: Daemon,
    notes: mpsc::Sender<Note>,
    shared: Arc<Mutex<Shared>>,
}

/// Threads of low priority lock this, so the lease, kernel and Raft threads must not.
struct Shared {
    notes: mpsc::Receiver<Note>,
    times: Timestamps,
    watch: OutageWatch,
}

impl Outages {
    /// See [`OutageWatch::new`].
    #[must_use]
    pub fn new(own: Daemon, saved: Sightings) -> Self {
        let (sender, notes) = mpsc::channel(NOTES_MAX);
        let shared =
            Shared { notes, times: Timestamps::default(), watch: OutageWatch::new(own, saved) };
        Self { own, notes: sender, shared: Arc::new(Mutex::new(shared)) }
    }

    /// Queues `change`, which gets the time of this call. This never waits: a full queue drops it.
    pub fn note(&self, change: impl FnOnce(&mut Timestamps, BootNanos) + Send + 'static) {
        let now = boot_now();
        let note: Note = Box::new(move |times: &mut Timestamps| change(times, now));
        let _ = self.notes.try_send(note);
    }

    /// See [`OutageWatch::update`].
    #[must_use]
    pub fn update(&self, local: &LocalView, state: &Arc<State>) -> EndedOutages {
        self.with_watch(|watch, times| watch.update(local, state, times, boot_now()))
    }

    /// See [`Timestamps::prune`].
    pub fn prune(&self, state: &State) {
        self.with_watch(|_, times| times.prune(state));
    }

    /// See [`Timestamps::has_heard`].
    #[must_use]
    pub fn has_heard(&self, daemon: Daemon) -> bool {
        self.with_watch(|_, times| times.has_heard(daemon))
    }

    /// See [`OutageWatch::running`].
    #[must_use]
    pub fn running(&self, ttl: Duration) -> Sightings {
        self.with_watch(|watch, times| watch.running(times, ttl, boot_now()))
    }

    /// See [`OutageWatch::to_save`].
    #[must_use]
    pub fn to_save(&self, ttl: Duration) -> Sightings {
        self.with_watch(|watch, times| watch.to_save(times, ttl, boot_now()))
    }

    /// See [`OutageWatch::is_idle`].
    #[must_use]
    pub fn is_idle(&self, state: &State, ttl: Duration) -> bool {
        self.with_watch(|watch, times| watch.is_idle(state, times, ttl, boot_now()))
    }

    /// Tells every peer that this director serves, and adds the replies to `ended`.
    pub async fn ask_peers(
        &self,
        ended: &mut EndedOutages,
        raft: &RaftNode,
        channels: Arc<dyn Channels>,
    ) {
        let request = ServingRequest {
            incarnation: self.own.1,
            leases: ended.new_leases().into_iter().map(lease_name).collect(),
            history: Some(raft.histories().own_position()),
        };
        if request.leases.is_empty() {
            return;
        }
        // These connections end with their calls, since idle ones would exchange pings.
        let connections = Connections::new(channels, tuned);
        let state = raft.state().borrow().clone();
        let mut calls = JoinSet::new();
        let mut awaited = BTreeSet::<NodeId>::new();
        for (&node, member) in state.members.iter().filter(|(node, _)| **node != self.own.0) {
            let Ok(transport) = connections.to(node, &member.address, REPLY_WITHIN) else {
                continue;
            };
            let reply = timeout(REPLY_WITHIN, ask(transport, request.clone()));
            calls.spawn(async move { (node, reply.await.ok().flatten()) });
            awaited.insert(node);
        }
        let find_outlived = |node: NodeId, sightings: &Sightings| {
            outlived(sightings, &state.name_of(node), &state, boot_now(), unix_ms())
        };
        let stale = find_outlived(self.own.0, &ended.starts());
        ended.forget_starts(&stale);
        let mut liveness = raft.liveness();
        while !(ended.are_dated() && awaited.is_subset(&liveness.borrow_and_update().silent)) {
            let joined = tokio::select! {
                joined = calls.join_next() => joined,
                Ok(()) = liveness.changed() => continue,
            };
            let Some(Ok((node, reply))) = joined else { break };
            awaited.remove(&node);
            if let Some((mut sightings, limit)) = reply {
                let stale = find_outlived(node, &sightings);
                sightings.retain(|group, _| !stale.contains(group));
                ended.handle_sightings(&sightings, limit);
            }
        }
        calls.detach_all();
    }

    /// The reply to a peer that has begun to serve. Its times count from now. This may block.
    pub(crate) fn reply(&self, holder: Daemon, leases: &Leases) -> Sightings {
        let sightings =
            self.with_watch(|watch, times| watch.handle_served(holder, leases, times, boot_now()));
        shifted(sightings, -boot_ms(boot_now()), Precision::Exact)
    }

    /// Applies the queued notes first.
    fn with_watch<T>(&self, read: impl FnOnce(&mut OutageWatch, &mut Timestamps) -> T) -> T {
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let Shared { notes, times, watch } = &mut *shared;
        while let Ok(note) = notes.try_recv() {
            note(&mut *times);
        }
        watch.expire_heard(times, boot_now());
        read(watch, times)
    }
}

/// The sightings of a peer, and the best precision that their delivery allows.
async fn ask(transport: Transport, request: ServingRequest) -> Option<(Sightings, Precision)> {
    let sent = boot_now();
    let reply = LeaseClient::new(transport).serving(request).await.ok()?.into_inner();
    let now = boot_now();
    let limit = if now.since(sent) < EXACT_WITHIN { Precision::Exact } else { Precision::About };
    Some((
        shifted(serde_json::from_slice(&reply.sightings).ok()?, boot_ms(now), Precision::Exact),
        limit,
    ))
}
