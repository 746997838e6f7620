//! Moves a group away from a holder whose firewall drops all that it balances by NAT, as Docker's does.
//!
//! The move counts as one for a failed client check, so no priority brings the group back.

use leasehold_model::{ForwardingReport, NodeId};

use super::Director;
use super::board::Board;

impl Board<'_> {
    /// A director that lacks one of the holder's dropping chains, if the holder forwards nothing.
    pub(super) fn replacement_for_firewall(&self, index: usize) -> Option<NodeId> {
        let slot = &self.slots[index];
        let report_of = |node| Director::find(self.directors, node)?.report?.forwarding.as_ref();
        let own = report_of(slot.holder?).filter(|own| own.blocked.contains(&slot.group))?;
        let lacks_a_chain = |other: &ForwardingReport| !own.dropping.is_subset(&other.dropping);
        self.best_helper(index, |node, _| {
            !slot.paused
                && !slot.client_check_failures.contains(&node)
                && report_of(node).is_some_and(lacks_a_chain)
        })
    }
}
