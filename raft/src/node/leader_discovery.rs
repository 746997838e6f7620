//! Finds the leader by asking peers, when this member has no two-way contact with a leader.
//!
//! A firewall may block a member's incoming connections. The member can then reach its peers, but
//! gets no heartbeats from a new leader. If the member was the old leader, it would consider itself
//! leader for ever, and commands run on its machine would find no leader. A removed member is not
//! notified at all. So a member that gets no heartbeats asks its peers.
//!
//! The reply carries an elected leader's vote. The local Raft receives that vote in the form of a
//! delayed heartbeat from that leader, which Raft tolerates. Raft's response is discarded. So no
//! leader counts an acknowledgement, and [`Acks`](crate::ack::Acks) records
//! nothing. Each leader's vote is passed on only once. Otherwise two members could keep reporting a
//! dead leader to each other, and it would seem alive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::VoteOf;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::{Inner, RaftNode, status};
use crate::TypeConfig;
use crate::clock::boot_now;
use crate::leadership::Logs;
use crate::lease::IDLE_INTERVAL;
use crate::network::{LeaderReply, query_leader};
use crate::types::log_end;

/// This member's record of connectivity between the members and the leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderDiscovery {
    /// When each member last asked this node who leads. A member asks when it gets no heartbeats,
    /// or cannot reach its leader.
    queries: Mutex<BTreeMap<NodeId, BootNanos>>,
    /// When a leader last replied to this node, in nanoseconds since boot.
    leader_replied_at: AtomicU64,
    /// The replies to the last query. Queries repeat until the silent peers reply.
    pub(super) logs: watch::Sender<Logs>,
    /// Notified when this node must query its peers immediately.
    query_requested: Notify,
}

impl LeaderDiscovery {
    pub(crate) fn record_query(&self, node: NodeId, now: BootNanos) {
        self.queries().insert(node, now);
    }

    /// Makes this node ask its peers who leads, even while heartbeats arrive. Used when this node
    /// cannot reach the leader: the peers record the query and report it to the leader.
    pub(super) fn request_query(&self) {
        self.query_requested.notify_one();
    }

    fn queries(&self) -> MutexGuard<'_, BTreeMap<NodeId, BootNanos>> {
        self.queries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Queries the peers until Raft stops. Sets `removed` if a peer reports that this node was removed.
pub(super) async fn run(inner: Weak<Inner>) -> Option<()> {
    let discovery = Arc::clone(&inner.upgrade()?.discovery);
    RaftNode { inner: inner.upgrade()? }.ask_for_applied().await;
    loop {
        let pause = {
            let node = RaftNode { inner: inner.upgrade()? };
            node.pause(node.settings().election_limit() / 2)
        };
        let is_requested = tokio::select! {
            biased;
            () = discovery.query_requested.notified() => true,
            () = pause => false,
        };
        let node = RaftNode { inner: inner.upgrade()? };
        let is_led = node.is_led() && node.unsigned_witness().is_none();
        if !is_requested && is_led && discovery.logs.borrow().silent.is_empty() {
            discovery.logs.send_replace(Logs::default());
            continue;
        }
        let committed = node.inner.rollbacks.committed_first_hand();
        let mut newest = log_end(node.engine().raft.data_metrics().borrow_watched().last_log);
        let voters = node.members().voters.into_keys().collect();
        let mut logs = Logs { ends: [(node.node(), newest)].into(), voters, ..Logs::default() };
        let mut asking = node.ask_all();
        while let Some(answer) = asking.join_next().await {
            match answer {
                Ok((peer, Some(LeaderReply::Removed))) if node.believes_removal_by(peer) => {
                    if !node.inner.removed.send_replace(true) {
                        tracing::error!(
                            "this member was removed from the cluster, and holds no VIP and no \
                             vote; stop the daemon and wipe its data directory, which contains \
                             the cluster's keys"
                        );
                    }
                    return None;
                }
                Ok((peer, Some(LeaderReply::Follows { vote, log }))) => {
                    node.inner.rollbacks.record_reply(peer, log.applied, log.committed);
                    logs.ends.insert(peer, log.end);
                    if log.end > newest && !log.voters.is_empty() {
                        (newest, logs.voters) = (log.end, log.voters);
                    }
                    node.follow(peer, vote).await
                }
                Ok((peer, None | Some(LeaderReply::Removed))) => drop(logs.silent.insert(peer)),
                Err(_) => {}
            }
        }
        node.handle_logs(logs, committed);
    }
}

impl RaftNode {
    /// Whether this node leads with a quorum, or has recently received a message from a leader.
    pub(super) fn is_led(&self) -> bool {
        if self.inner.leadership.borrow().is_leader {
            return self.has_leader();
        }
        boot_now().since(self.inner.acks.latest()) < self.leader_silence_limit()
    }

    /// A peer with another history may have removed this node there. A removal in this node's own
    /// history soon ends its renewals.
    fn believes_removal_by(&self, peer: NodeId) -> bool {
        !self.histories().is_forked(peer) && !self.liveness().borrow().has_quorum
    }

    /// The voters, by this node's log or by a peer that has a newer log. The votes may have moved
    /// while this node was down.
    #[must_use]
    pub fn latest_known_voters(&self) -> BTreeSet<NodeId> {
        let own = log_end(self.engine().raft.data_metrics().borrow_watched().last_log);
        let logs = self.logs();
        if logs.ends.values().any(|end| *end > own) {
            return logs.voters;
        }
        self.members().voters.into_keys().collect()
    }

    fn ask_all(&self) -> JoinSet<(NodeId, Option<LeaderReply>)> {
        let engine = self.engine();
        let limit = self.settings().election_limit();
        let metrics = engine.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let mut asking = JoinSet::new();
        for (id, peer) in metrics.membership_config.membership().nodes() {
            let peers = Arc::clone(&engine.peers);
            let me = self.node();
            let node = NodeId(*id);
            if node != me && !node.is_spare() {
                let address = peer.address.clone();
                asking.spawn(async move {
                    (node, query_leader(&peers, me, node, &address, limit).await)
                });
            }
        }
        asking
    }

    /// For the only voter: whether another member has applied an entry that this node lacks. Every
    /// committed entry is in the only voter's log, so that log was rolled back. Then this node must not
    /// elect itself. The member with the newest log [leads instead](super::restored), and repairs it.
    ///
    /// If no peer replies, the members may all have joined after the snapshot. Their leader then gets
    /// the time to reach this node.
    pub(super) async fn may_be_rolled_back(&self) -> bool {
        let has_replies = self.ask_for_applied().await;
        let silence = boot_now().since(self.inner.acks.latest());
        (!has_replies && silence < IDLE_INTERVAL + self.settings().connection_timeout())
            || self.lacks_committed_entries().await
            || *self.inner.removed.borrow()
    }

    /// Learns from the peers how far the log is committed. Returns whether any replied.
    async fn ask_for_applied(&self) -> bool {
        let raft = &self.engine().raft;
        let rollbacks = &self.inner.rollbacks;
        // openraft has published its membership by the time that it answers this.
        _ = raft.with_raft_state(|_| ()).await;
        let mut has_replies = false;
        for (peer, reply) in self.ask_all().join_all().await {
            let Some(LeaderReply::Follows { vote, log }) = reply else { continue };
            has_replies = true;
            let is_news = log.applied > rollbacks.committed_first_hand();
            rollbacks.record_reply(peer, log.applied, log.committed);
            if !status::votes_alone(raft) {
                continue;
            }
            self.follow(peer, vote).await;
            if is_news && Some(log.applied) > self.status().last_log {
                tracing::error!(
                    "this member was rolled back to a snapshot, and {} has entries that it lacks; \
                     it catches up once every member answers, see `leasehold status`",
                    self.state().borrow().name_of(peer)
                );
            }
        }
        rollbacks.end_wait();
        has_replies
    }

    async fn follow(&self, peer: NodeId, vote: VoteOf<TypeConfig>) {
        let leader = NodeId(vote.leader_id.voted_for);
        if !vote.committed || leader == self.node() {
            return;
        }
        // Only the leader's own reply counts: other peers may still name a dead leader.
        if peer == leader {
            self.record_leader_reply();
        }
        let raft = &self.engine().raft;
        let was_known = peer != leader && self.engine().vote_at_start == Some(vote);
        if was_known || self.vote().await.is_ok_and(|known| vote <= known) {
            return;
        }
        let members = raft.server_metrics().borrow_watched().membership_config.clone();
        let name = members.membership().get_node(&leader.0).map(|member| member.name.as_str());
        tracing::info!(leader = name, "found the leader by asking another member");
        let heartbeat = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        // The error can be ignored: if Raft has stopped, the process exits anyway.
        let _ = raft.append_entries(heartbeat).await;
    }

    /// Becomes true when a peer reports that this node was removed. That is final, because ids are
    /// never reused.
    #[must_use]
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.inner.removed.subscribe()
    }

    /// Records that the leader has removed this node at its own request. The log may never say so.
    pub fn record_removal(&self) {
        self.inner.removed.send_replace(true);
    }

    /// The members that did not reply to this node's latest leader query.
    #[must_use]
    pub fn unreachable_peers(&self) -> BTreeSet<NodeId> {
        self.inner.discovery.logs.borrow().silent.clone()
    }

    /// Records that the leader has replied to a report from this node.
    pub fn record_leader_reply(&self) {
        self.inner.discovery.leader_replied_at.store(boot_now().0, Ordering::Relaxed);
    }

    /// When a leader last replied to this node.
    pub(super) fn last_leader_reply(&self) -> BootNanos {
        BootNanos(self.inner.discovery.leader_replied_at.load(Ordering::Relaxed))
    }

    /// On the leader: whether `node` has replied during the last `within`. An idle leader sends too
    /// few messages for a short `within`; see [`end_idle`](Self::end_idle).
    #[must_use]
    pub fn reaches(&self, node: NodeId, within: Duration) -> bool {
        let answered = || self.last_replies().get(&node).copied();
        node == self.node() || answered().is_some_and(|at| boot_now().since(at) < within)
    }

    /// Whether the leader of `term` has sent this node a message during the last `within`, allowing
    /// for [rare](IDLE_INTERVAL) heartbeats.
    #[must_use]
    pub fn leader_sent_within(&self, term: u64, within: Duration) -> bool {
        let last_message = self.inner.acks.latest_of(term);
        last_message.is_some_and(|at| boot_now().since(at) < within + IDLE_INTERVAL)
    }

    /// The members that have recently asked this node who leads.
    #[must_use]
    pub fn asked_for_leader(&self) -> BTreeSet<NodeId> {
        let from = boot_now().before(self.limits().report_gap());
        let mut asked = self.inner.discovery.queries();
        asked.retain(|_, at| *at >= from);
        asked.keys().copied().collect()
    }

    /// On the leader: for each other member, when the leader sent the latest message that the
    /// member replied to.
    pub(super) fn last_replies(&self) -> BTreeMap<NodeId, BootNanos> {
        let metrics = self.engine().raft.metrics();
        let metrics = metrics.borrow_watched();
        let now = boot_now();
        let others = metrics.heartbeat.iter().flatten().filter(|(id, _)| **id != self.node().0);
        others
            .filter_map(|(id, at)| {
                at.map(|at| (NodeId(*id), now.before(at.into_inner().elapsed())))
            })
            .collect()
    }
}
