//! Shares a member's [`OutageWatch`] between its threads, and exchanges sightings with its peers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_node_core::leader::Leases;
use leasehold_node_core::outages::{
    Daemon, EndedOutages, LocalView, OutageWatch, Sightings, Timestamps, boot_ms, shifted,
};
use leasehold_proto::peer::ServingRequest;
use leasehold_proto::peer::lease_client::LeaseClient;
use leasehold_raft::clock::boot_now;
use leasehold_raft::network::{Channels, Connections, Transport, tuned};
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::{Precision, State};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::lease_name;

/// How long the record of an outage waits for a peer's sightings.
const REPLY_WITHIN: Duration = Duration::from_secs(1);

/// The ages in a slower reply are only estimates, because it may have been delayed on its way back.
const EXACT_WITHIN: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub struct Outages {
    own: Daemon,
    times: watch::Sender<Timestamps>,
    watch: watch::Sender<OutageWatch>,
}

impl Outages {
    /// See [`OutageWatch::new`].
    #[must_use]
    pub fn new(own: Daemon, saved: Sightings) -> Self {
        let watch = watch::Sender::new(OutageWatch::new(own, saved));
        Self { own, times: watch::Sender::default(), watch }
    }

    /// Notes a time. This wakes no thread, and never waits for the watch.
    pub fn note(&self, change: impl FnOnce(&mut Timestamps)) {
        self.times.send_modify(change);
    }

    /// See [`OutageWatch::update`].
    #[must_use]
    pub fn update(&self, local: &LocalView, state: &Arc<State>) -> EndedOutages {
        let (times, mut ended) = (self.times(), EndedOutages::default());
        self.watch.send_modify(|watch| ended = watch.update(local, state, &times, boot_now()));
        ended
    }

    /// See [`OutageWatch::running`].
    #[must_use]
    pub fn running(&self, ttl: Duration) -> Sightings {
        self.watch.borrow().running(&self.times(), ttl, boot_now())
    }

    /// See [`OutageWatch::to_save`].
    #[must_use]
    pub fn to_save(&self, ttl: Duration) -> Sightings {
        self.watch.borrow().to_save(&self.times(), ttl, boot_now())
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
        let (connections, state) =
            (Connections::new(channels, tuned), raft.state().borrow().clone());
        let (mut calls, mut awaited) = (JoinSet::new(), BTreeSet::<NodeId>::new());
        for (&node, member) in state.members.iter().filter(|(node, _)| **node != self.own.0) {
            let Ok(transport) = connections.to(node, &member.address, REPLY_WITHIN) else {
                continue;
            };
            let reply = timeout(REPLY_WITHIN, ask(transport, request.clone()));
            calls.spawn(async move { (node, reply.await.ok().flatten()) });
            awaited.insert(node);
        }
        let silent = raft.liveness().borrow().silent.clone();
        while !(ended.are_dated() && awaited.is_subset(&silent))
            && let Some(Ok((node, sightings))) = calls.join_next().await
        {
            awaited.remove(&node);
            ended.handle_sightings(&sightings.unwrap_or_default());
        }
        calls.detach_all();
    }

    /// The reply to a peer that has begun to serve. Its times count from now.
    pub(crate) fn reply(&self, holder: Daemon, leases: &Leases) -> Sightings {
        let (times, mut sightings) = (self.times(), Sightings::new());
        self.watch.send_modify(|watch| {
            sightings = watch.handle_served(holder, leases, &times, boot_now())
        });
        shifted(sightings, -boot_ms(boot_now()), Precision::Exact)
    }

    fn times(&self) -> Timestamps {
        self.times.borrow().clone()
    }
}

async fn ask(transport: Transport, request: ServingRequest) -> Option<Sightings> {
    let sent = boot_now();
    let reply = LeaseClient::new(transport).serving(request).await.ok()?.into_inner();
    let now = boot_now();
    let limit = if now.since(sent) < EXACT_WITHIN { Precision::Exact } else { Precision::About };
    Some(shifted(serde_json::from_slice(&reply.sightings).ok()?, boot_ms(now), limit))
}
