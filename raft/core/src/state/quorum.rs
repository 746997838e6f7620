//! The setting of the quorum: fixed, dynamic, or following the number of members.

use leasehold_model::NodeId;

use super::{Outcome, RECOVERY_GAP, State};

/// The fewest voters of which one may fail.
pub const FAULT_TOLERANT: usize = 3;

impl State {
    /// Whether the cluster is new, and its founder has yet to set the quorum.
    #[must_use]
    pub fn lacks_default_quorum(&self) -> bool {
        let is_first_start = self.has_start(NodeId(1), 0);
        let is_new = is_first_start && self.applied < RECOVERY_GAP;
        is_new && !self.auto_quorum && !self.dynamic_quorum
    }

    /// The member that has the only vote, if there is just one vote.
    #[must_use]
    pub fn sole_voter(&self) -> Option<NodeId> {
        match self.voters.as_slice() {
            [voters] if voters.len() == 1 => voters.first().copied(),
            _ => None,
        }
    }

    pub(super) fn set_quorum(&mut self, is_dynamic: Option<bool>) -> Outcome {
        self.auto_quorum = is_dynamic.is_none();
        self.dynamic_quorum = is_dynamic.unwrap_or(self.dynamic_quorum);
        Outcome::Done
    }

    /// Makes an automatic quorum dynamic for a pair, and fixed once a third member has caught up. It
    /// stays fixed while a member is being replaced.
    pub(super) fn follow_membership(&mut self) {
        if !self.auto_quorum {
            return;
        }
        let chosen = || self.members.iter().filter(|(_, member)| member.votes);
        let has_caught_up =
            |node| self.lineage.as_ref().is_some_and(|known| known.caught_up.contains_key(node));
        if chosen().count() < FAULT_TOLERANT {
            self.dynamic_quorum = true;
        } else if chosen().filter(|(node, _)| has_caught_up(*node)).count() >= FAULT_TOLERANT {
            self.dynamic_quorum = false;
        }
    }
}
