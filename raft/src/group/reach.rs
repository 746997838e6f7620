//! A member that its leader does not reach, or that does not reach its leader.
//!
//! Where a firewall on its machine lets nobody in, a member never hears who leads now, though it
//! reaches the others: a leader that was replaced would take itself for one for ever, and whoever
//! logs in there could ask nobody. And a member that was removed is told nothing at all. So whoever
//! hears no leader asks its peers.
//!
//! What it learns, the vote of a leader that was elected, goes to its consensus as the heartbeat
//! that this leader has sent it and that did not arrive. Any protocol that bears late messages bears
//! that. No answer to it leaves this node, so no leader counts it as an acknowledgement, no lease
//! rests on it, and [`Acks`] has nothing to note. It is done once for each leader, or two members
//! that hear nobody could keep a dead one in office by telling each other of it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::RaftStateMachine;
use openraft::type_config::alias::VoteOf;
use openraft::{Instant as _, Raft, ServerState};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::{Group, GroupSettings};
use crate::TypeConfig;
use crate::ack::Acks;
use crate::clock::boot_now;
use crate::network::{Peers, Place, whom_do_you_follow};

/// What a member notes of who reaches whom.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// Members that asked this one whom it follows, and when: they do not hear their leader, or do
    /// not reach it.
    askers: Mutex<BTreeMap<NodeId, BootNanos>>,
    /// Members whose renewals got here, when the last one did, and who had asked them.
    calls: Mutex<BTreeMap<NodeId, Call>>,
    /// When a leader last answered this node, in nanoseconds since boot.
    answered: AtomicU64,
    /// In nanoseconds since boot.
    pub(super) avoids_leading_until: AtomicU64,
    /// Peers that did not answer the last question. They are asked on until they do.
    silent: watch::Sender<BTreeSet<NodeId>>,
    /// Told where this node hears its leader and does not reach it.
    unreached: Notify,
}

type Call = (BootNanos, BTreeSet<NodeId>);

impl Reach {
    pub(crate) fn note_asker(&self, node: NodeId, now: BootNanos) {
        self.askers().insert(node, now);
    }

    fn note_answer(&self) {
        self.answered.store(boot_now().0, Ordering::Relaxed);
    }

    /// Has this node ask the others whom they follow, as it does by itself where it hears no leader.
    /// For when it hears one that it does not reach: they remember who asked.
    pub(super) fn ask(&self) {
        self.unreached.notify_one();
    }

    pub(super) fn calls(&self) -> MutexGuard<'_, BTreeMap<NodeId, Call>> {
        // Nothing panics while it is locked.
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn askers(&self) -> MutexGuard<'_, BTreeMap<NodeId, BootNanos>> {
        self.askers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the others say that this node was removed, and the task that finds out.
pub(super) fn watch<SM: RaftStateMachine<TypeConfig>>(
    raft: &Raft<TypeConfig, SM>,
    settings: &GroupSettings,
    peers: &Arc<Peers>,
    acks: &Arc<Acks>,
    reach: &Arc<Reach>,
) -> (watch::Receiver<bool>, impl Future<Output = ()> + Send + 'static + use<SM>) {
    let (removed, seen) = watch::channel(false);
    let asker = Asker {
        raft: raft.clone(),
        me: settings.node,
        peers: Arc::clone(peers),
        acks: Arc::clone(acks),
        reach: Arc::clone(reach),
        patience: settings.election_limit(),
    };
    (seen, async move {
        asker.run().await;
        tracing::error!(
            "this node was removed from the cluster: it holds nothing and has no vote; stop it, and \
             wipe its data directory, which holds keys of the cluster"
        );
        removed.send_replace(true);
    })
}

struct Asker<SM: RaftStateMachine<TypeConfig>> {
    raft: Raft<TypeConfig, SM>,
    me: NodeId,
    peers: Arc<Peers>,
    acks: Arc<Acks>,
    reach: Arc<Reach>,
    /// After so long without a leader's word a member asks, and twice as often from then on.
    patience: Duration,
}

impl<SM: RaftStateMachine<TypeConfig>> Asker<SM> {
    /// Ends when this node has been removed.
    async fn run(&self) {
        loop {
            let told = tokio::time::timeout(self.patience / 2, self.reach.unreached.notified());
            if told.await.is_err() && self.is_led() && self.reach.silent.borrow().is_empty() {
                continue;
            }
            let (mut asking, mut silent) = (self.ask_all(), BTreeSet::new());
            while let Some(answer) = asking.join_next().await {
                match answer {
                    Ok((_, Some(Place::Removed))) => return,
                    Ok((peer, Some(Place::Follows(vote)))) => self.follow(peer, vote).await,
                    Ok((peer, None)) => drop(silent.insert(peer)),
                    Err(_) => {}
                }
            }
            self.reach.silent.send_replace(silent);
        }
    }

    /// This node leads with a quorum behind it, or hears from who does.
    fn is_led(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state == ServerState::Leader {
            let alone = metrics.membership_config.voter_ids().all(|voter| voter == self.me.0);
            let acked = metrics.last_quorum_acked;
            return alone || acked.is_some_and(|at| at.into_inner().elapsed() < self.patience);
        }
        boot_now().since(self.acks.latest_before(u64::MAX)) < self.patience
    }

    fn ask_all(&self) -> JoinSet<(NodeId, Option<Place>)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let mut asking = JoinSet::new();
        for (id, peer) in metrics.membership_config.membership().nodes() {
            let (peers, me, node, limit) =
                (Arc::clone(&self.peers), self.me, NodeId(*id), self.patience);
            if node != me {
                let address = peer.address.clone();
                asking.spawn(async move {
                    (node, whom_do_you_follow(&peers, me, node, &address, limit).await)
                });
            }
        }
        asking
    }

    async fn follow(&self, peer: NodeId, vote: VoteOf<TypeConfig>) {
        let leader = NodeId(vote.leader_id.voted_for);
        if !vote.committed || leader == self.me {
            return;
        }
        // Others may remember one that is dead.
        if peer == leader {
            self.reach.note_answer();
        }
        let known = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        if known.is_ok_and(|known| vote <= known) {
            return;
        }
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let name = members.membership().get_node(&leader.0).map(|one| one.name.as_str());
        tracing::info!(leader = name, "another member told this one who leads");
        let heartbeat = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        // A consensus that has stopped ends the process by itself.
        let _ = self.raft.append_entries(heartbeat).await;
    }
}

impl<SM: RaftStateMachine<TypeConfig>> Group<SM> {
    /// Becomes true where the other members say that this node is none any more. It is final: no
    /// id is given twice.
    #[must_use]
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.inner.removed.clone()
    }

    /// Members that have not answered this node since it last looked for a leader.
    #[must_use]
    pub fn silent_peers(&self) -> BTreeSet<NodeId> {
        self.inner.reach.silent.borrow().clone()
    }

    /// The leader has answered a renewal of this node's.
    pub fn note_answer(&self) {
        self.inner.reach.note_answer();
    }

    /// When a leader last answered this node.
    pub(super) fn leader_answered(&self) -> BootNanos {
        BootNanos(self.inner.reach.answered.load(Ordering::Relaxed))
    }

    /// Whether `node` has answered this leader `within` that time.
    #[must_use]
    pub fn reaches(&self, node: NodeId, within: Duration) -> bool {
        let answered = || self.answered().get(&node).copied();
        node == self.node() || answered().is_some_and(|at| boot_now().since(at) < within)
    }

    /// Whether the leader of `term` has sent this node something `within` that time.
    #[must_use]
    pub fn is_told(&self, term: u64, within: Duration) -> bool {
        let told = self.inner.acks.latest_of(term);
        told.is_some_and(|at| boot_now().since(at) < within)
    }

    /// The members that asked this one for a leader since `from`.
    #[must_use]
    pub fn asked_for_leader(&self, from: BootNanos) -> BTreeSet<NodeId> {
        let mut asked = self.inner.reach.askers();
        asked.retain(|_, at| *at >= from);
        asked.keys().copied().collect()
    }

    /// Where this node leads: when the last message was sent that each other member answered.
    pub(super) fn answered(&self) -> BTreeMap<NodeId, BootNanos> {
        let metrics = self.inner.raft.metrics();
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
