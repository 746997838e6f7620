//! Keeps members with [different histories](crate::state::Lineage) from exchanging entries, votes and
//! promises. Raft would take equal log ids for equal entries, and would overwrite committed entries.
//!
//! Every message has its sender's position, and the member that is ahead compares. If that is the
//! sender, the receiver first replies with its own position and the id of its run. The sender compares,
//! and repeats the request with that id. This takes at most one more round trip in each term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use leasehold_model::NodeId;
use leasehold_proto::peer::{HistoryPosition, RaftMessage};
use tokio::sync::watch;

use crate::state::{Comparison, Position, State};

/// What this member knows of its peers' histories.
#[derive(Debug)]
pub struct Histories {
    node: NodeId,
    state: watch::Receiver<Arc<State>>,
    /// Identifies this run of Raft. Never 0.
    run: u64,
    /// For each peer: the term in which it was last compared, and its run.
    compared: Mutex<BTreeMap<NodeId, (u64, u64)>>,
    forked: watch::Sender<BTreeSet<NodeId>>,
}

impl Histories {
    pub(crate) fn new(node: NodeId, state: watch::Receiver<Arc<State>>) -> Self {
        let (compared, forked) = Default::default();
        Self { node, state, run: rand::random_range(1..=u64::MAX), compared, forked }
    }

    #[must_use]
    pub fn own_position(&self) -> HistoryPosition {
        encode_position(self.state.borrow().position(self.node))
    }

    /// The peers that are known to have another history.
    #[must_use]
    pub fn forked(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.forked.subscribe()
    }

    #[must_use]
    pub fn is_forked(&self, peer: NodeId) -> bool {
        self.forked.borrow().contains(&peer)
    }

    /// Records the result of a comparison with `peer`.
    pub fn record(&self, peer: NodeId, is_forked: bool) {
        self.forked
            .send_if_modified(|all| if is_forked { all.insert(peer) } else { all.remove(&peer) });
    }

    /// Compares the position in a message of `peer`, and remembers a fork. Earlier versions send none.
    pub fn compare(&self, peer: NodeId, theirs: Option<HistoryPosition>) -> Comparison {
        let Some(theirs) = theirs else { return Comparison::Unknown };
        let comparison = self.state.borrow().compare(peer, decode_position(theirs));
        match comparison {
            Comparison::Forked => self.record(peer, true),
            Comparison::Same => self.record(peer, false),
            Comparison::Ahead | Comparison::Unknown => {}
        }
        comparison
    }

    /// Completes a request to `peer` in `term`.
    pub(crate) fn request(&self, peer: NodeId, term: u64, message: RaftMessage) -> RaftMessage {
        let compared = self.compared().get(&peer).copied().filter(|(of, _)| *of == term);
        let run = compared.map_or(0, |(_, run)| run);
        RaftMessage { to: peer.0, history: Some(self.own_position()), run, ..message }
    }

    pub(crate) fn reply(&self, payload: Vec<u8>) -> RaftMessage {
        let history = Some(self.own_position());
        RaftMessage { payload, history, run: self.run, ..RaftMessage::default() }
    }

    /// The reply to a request of `peer` that must not reach Raft. A request that `changes_nothing`
    /// need not wait for the sender's comparison.
    pub(crate) fn refusal(
        &self,
        peer: NodeId,
        request: &RaftMessage,
        changes_nothing: bool,
    ) -> Option<RaftMessage> {
        let is_forked = match self.compare(peer, request.history) {
            Comparison::Forked => true,
            Comparison::Ahead if request.run == self.run => {
                self.record(peer, false);
                return None;
            }
            Comparison::Ahead if !changes_nothing => false,
            Comparison::Ahead | Comparison::Same | Comparison::Unknown => return None,
        };
        Some(RaftMessage { is_forked, ..self.reply(Vec::new()) })
    }

    /// Whether the reply of `peer` to a request in `term` may reach Raft. Queries have term 0.
    pub(crate) fn accepts_reply(&self, peer: NodeId, term: u64, reply: &RaftMessage) -> bool {
        let is_forked = reply.is_forked || self.compare(peer, reply.history) == Comparison::Forked;
        self.record(peer, is_forked);
        if is_forked {
            self.compared().remove(&peer);
        } else if term > 0 {
            self.compared().insert(peer, (term, reply.run));
        }
        !is_forked
    }

    fn compared(&self) -> MutexGuard<'_, BTreeMap<NodeId, (u64, u64)>> {
        self.compared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[must_use]
pub fn encode_position(Position { applied, digest, incarnation }: Position) -> HistoryPosition {
    HistoryPosition { applied, digest, incarnation }
}

#[must_use]
pub fn decode_position(position: HistoryPosition) -> Position {
    let HistoryPosition { applied, digest, incarnation } = position;
    Position { applied, digest, incarnation }
}
