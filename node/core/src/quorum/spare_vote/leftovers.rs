//! Decides when to delete the records that no spare needs. A deletion is always safe.

use std::collections::VecDeque;

use leasehold_model::{BootNanos, NodeId};

use super::{Action, ArbiterStatus, View};

/// Opening ends with the arbiter's approval, long before this many deletions are pending.
const PENDING_MAX: usize = 128;

/// Records that may exist, each with the time for its deletion.
#[derive(Debug, Default)]
pub(super) struct Leftovers(VecDeque<(NodeId, BootNanos)>);

impl Leftovers {
    pub(super) fn add(&mut self, spare: NodeId, due_at: BootNanos) {
        self.0.push_front((spare, due_at));
        self.0.truncate(PENDING_MAX);
    }

    pub(super) fn poll(
        &mut self,
        view: &View<'_>,
        is_answering: bool,
        now: BootNanos,
    ) -> Option<Action> {
        self.0.retain(|(spare, _)| Some(*spare) != view.spare());
        let is_usable = is_answering && view.arbiter == ArbiterStatus::Approved;
        let due = self.0.iter().position(|(_, due_at)| is_usable && *due_at <= now)?;
        self.0.remove(due).map(|(spare, _)| Action::Delete(spare))
    }
}
