//! Which members run with this member's history, as their renewals and promises show.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use leasehold_raft_core::state::{Comparison, Position, State};

#[derive(Clone, Debug, Default)]
pub struct Contacts(BTreeMap<NodeId, Contact>);

#[derive(Clone, Copy, Debug)]
struct Contact {
    /// The last message's position, and when it arrived.
    position: Position,
    heard_at: BootNanos,
    /// The arrival of the last message whose position this member could check.
    agreed_at: Option<BootNanos>,
}

impl Contact {
    /// A peer that is ahead may have another history, so it counts only once this member has caught up.
    fn agreed_at(&self, node: NodeId, state: &State) -> Option<BootNanos> {
        match state.compare(node, self.position) {
            Comparison::Same | Comparison::Unknown => Some(self.heard_at),
            Comparison::Ahead => self.agreed_at,
            Comparison::Forked => None,
        }
    }
}

impl Contacts {
    pub fn handle_message(
        &mut self,
        from: NodeId,
        position: Position,
        state: &State,
        now: BootNanos,
    ) {
        let agreed_at = self.0.get(&from).and_then(|earlier| earlier.agreed_at(from, state));
        self.0.insert(from, Contact { position, heard_at: now, agreed_at });
    }

    /// Whether `node` has shown the history of `state` during the last `within`.
    pub(super) fn agrees(
        &self,
        node: NodeId,
        state: &State,
        within: Duration,
        now: BootNanos,
    ) -> bool {
        let at = self.0.get(&node).and_then(|contact| contact.agreed_at(node, state));
        at.is_some_and(|at| now.since(at) < within)
    }

    /// The index that `node` had applied when it was last heard.
    pub(super) fn last_applied(&self, node: NodeId) -> u64 {
        self.0.get(&node).map_or(0, |contact| contact.position.applied)
    }
}
