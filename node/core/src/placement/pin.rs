//! Follows the pin of `leasehold move` until the group has moved.

use leasehold_model::{GroupId, NodeId};
use leasehold_raft_core::state::State;

/// The log entry at `index`, which pins `group` to `node`.
#[derive(Clone, Copy, Debug)]
pub struct Pin {
    pub group: GroupId,
    pub node: NodeId,
    pub index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinOutcome {
    Arrived,
    /// A grant to another director has ended the pin. The leader may have decided on that grant
    /// before it knew of the pin.
    Overtaken,
    /// Another command has ended or replaced the pin.
    Cancelled,
}

impl Pin {
    /// `None` while the move is pending.
    #[must_use]
    pub fn outcome(self, state: &State) -> Option<PinOutcome> {
        if state.applied < self.index {
            return None;
        }
        match (state.leases.get(&self.group), state.pins.get(&self.group)) {
            (Some(lease), Some(node)) if *node == self.node => {
                let has_arrived = lease.holder == Some(self.node) && lease.handover.is_none();
                has_arrived.then_some(PinOutcome::Arrived)
            }
            (Some(lease), None)
                if lease.epoch.0 > self.index && lease.holder != Some(self.node) =>
            {
                Some(PinOutcome::Overtaken)
            }
            _ => Some(PinOutcome::Cancelled),
        }
    }
}
