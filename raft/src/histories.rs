//! Keeps members with [different histories](crate::state::Lineage) from exchanging entries, votes and
//! promises. Raft would take equal log ids for equal entries, and would overwrite committed entries.
//!
//! Every message has its sender's position, and the member that is ahead compares. If that is the
//! sender, the receiver first replies with its own position and the id of its run. The sender compares,
//! and repeats the request with that id. This takes at most one more round trip in each term.
//!
//! A fork that is known stays known when a later comparison is inconclusive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use leasehold_model::NodeId;
use leasehold_proto::peer::{HistoryPosition, RaftMessage};
use tokio::sync::watch;

use crate::state::{Comparison, DIGESTS_KEPT, Position, State};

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
    /// For each of those peers: the position at which the fork was found.
    forked_at: Mutex<BTreeMap<NodeId, Position>>,
}

impl Histories {
    pub(crate) fn new(node: NodeId, state: watch::Receiver<Arc<State>>) -> Self {
        let (compared, forked, forked_at) = Default::default();
        Self { node, state, run: rand::random_range(1..=u64::MAX), compared, forked, forked_at }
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

    /// Records the position at which `peer` has another history, or that it has none.
    fn record(&self, peer: NodeId, forked_at: Option<Position>) {
        let mut positions = self.forked_at();
        self.forked.send_if_modified(|all| match forked_at {
            Some(position) => positions.insert(peer, position).is_none() && all.insert(peer),
            None => positions.remove(&peer).is_some() && all.remove(&peer),
        });
    }

    /// Records that `peer` has compared and found no fork. That proves nothing if it has no
    /// checkpoints, and is further ahead than its digests reach.
    fn record_agreement(&self, peer: NodeId, theirs: Option<HistoryPosition>) {
        let theirs = theirs.unwrap_or_default();
        let applied = self.state.borrow().applied;
        let lead = theirs.applied.saturating_sub(applied);
        if theirs.checkpoint.is_some() || lead < DIGESTS_KEPT as u64 {
            self.record(peer, None);
        }
    }

    /// Compares the position in a message of `peer`, and remembers a fork. Earlier versions send none.
    pub fn compare(&self, peer: NodeId, theirs: Option<HistoryPosition>) -> Comparison {
        let Some(theirs) = theirs.map(decode_position) else { return Comparison::Unknown };
        let is_known = self.forked_at().get(&peer).is_some_and(|known| theirs.continues(*known));
        let found = self.state.borrow().compare(peer, theirs);
        let comparison =
            if found == Comparison::Unknown && is_known { Comparison::Forked } else { found };
        match comparison {
            Comparison::Forked if !is_known => self.record(peer, Some(theirs)),
            Comparison::Same => self.record(peer, None),
            Comparison::Forked | Comparison::Ahead | Comparison::Unknown => {}
        }
        comparison
    }

    /// Waits until this member has applied as much as `theirs`, and so can compare.
    pub async fn catch_up_with(&self, theirs: Option<HistoryPosition>) {
        let mut states = self.state.clone();
        let applied = theirs.unwrap_or_default().applied;
        drop(states.wait_for(|state| state.applied >= applied).await);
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
                self.record_agreement(peer, request.history);
                if !self.is_forked(peer) {
                    return None;
                }
                true
            }
            Comparison::Ahead if !changes_nothing => false,
            Comparison::Ahead | Comparison::Same | Comparison::Unknown => return None,
        };
        Some(RaftMessage { is_forked, ..self.reply(Vec::new()) })
    }

    /// Whether the reply of `peer` to a request in `term` may reach Raft. Queries have term 0.
    pub(crate) fn accepts_reply(&self, peer: NodeId, term: u64, reply: &RaftMessage) -> bool {
        if reply.is_forked {
            self.record(peer, Some(decode_position(reply.history.unwrap_or_default())));
        } else if self.compare(peer, reply.history) != Comparison::Forked {
            self.record_agreement(peer, reply.history);
        }
        let is_forked = self.is_forked(peer);
        if is_forked {
            self.compared().remove(&peer);
        } else if term > 0 {
            self.compared().insert(peer, (term, reply.run));
        }
        !is_forked
    }

    fn forked_at(&self) -> MutexGuard<'_, BTreeMap<NodeId, Position>> {
        self.forked_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn compared(&self) -> MutexGuard<'_, BTreeMap<NodeId, (u64, u64)>> {
        self.compared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[must_use]
pub fn encode_position(position: Position) -> HistoryPosition {
    let Position { applied, digest, checkpoint, incarnation } = position;
    HistoryPosition { applied, digest, incarnation, checkpoint }
}

#[must_use]
pub fn decode_position(position: HistoryPosition) -> Position {
    let HistoryPosition { applied, digest, incarnation, checkpoint } = position;
    Position { applied, digest, checkpoint, incarnation }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Command, Entry};

    const PEER: NodeId = NodeId(2);

    fn grow(state: &mut State, count: usize, at_unix_ms: u64) {
        for _ in 0..count {
            state.apply(state.applied + 1, &Entry { at_unix_ms, command: Command::Discard });
        }
    }

    /// Without checkpoints, as beside a member of format 9.
    #[test]
    fn a_known_fork_outlasts_the_digests_and_ends_when_the_peer_is_restored() {
        let (cluster, name, address) = ("c".to_owned(), "a".to_owned(), "a:1".to_owned());
        let mut common = State::default();
        let caught_up = Command::CaughtUp { node: NodeId(1), key: None };
        for command in [Command::Found { cluster, name, address }, caught_up] {
            common.apply(common.applied + 1, &Entry { at_unix_ms: 0, command });
        }
        let (mut winner, mut loser) = (common.clone(), common.clone());
        grow(&mut winner, 2, 1);
        grow(&mut loser, 1, 2);
        let states = [winner, loser, common].map(|state| watch::Sender::new(Arc::new(state)));
        let [ahead, behind, restored] =
            states.each_ref().map(|state| Histories::new(PEER, state.subscribe()));
        let asks = |sender: &Histories, receiver: &Histories| {
            let request = sender.request(PEER, 1, RaftMessage::default());
            let refusal = receiver.refusal(PEER, &request, false);
            sender.accepts_reply(PEER, 1, &refusal.unwrap_or_else(|| receiver.reply(vec![1])))
        };
        assert!(!asks(&behind, &ahead));
        states[0].send_modify(|state| grow(Arc::make_mut(state), 2 * DIGESTS_KEPT, 1));
        assert_eq!([asks(&behind, &ahead), asks(&ahead, &behind)], [false, false]);
        let forgetful = Histories::new(PEER, states[0].subscribe());
        assert!(!asks(&behind, &forgetful));
        assert!(asks(&ahead, &restored) && !ahead.is_forked(PEER));
    }
}
