//! An index of the leases by their holders, which follows the state at the cost of its changes.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Epoch, GroupId, NodeId, SharedMap};
use leasehold_raft_core::state::{Lease, State};

#[derive(Clone, Debug, Default)]
pub(crate) struct Holdings {
    leases: SharedMap<GroupId, Lease>,
    held: BTreeMap<NodeId, BTreeSet<(Epoch, GroupId)>>,
    handovers: BTreeMap<GroupId, Epoch>,
}

impl Holdings {
    pub(crate) fn update(&mut self, state: &State) {
        for (&group, before, after) in state.leases.since(&self.leases) {
            self.handovers.remove(&group);
            if let Some(&Lease { holder: Some(holder), epoch, .. }) = before {
                self.held.entry(holder).or_default().remove(&(epoch, group));
            }
            if let Some(&Lease { holder: Some(holder), epoch, handover, .. }) = after {
                self.held.entry(holder).or_default().insert((epoch, group));
                self.handovers.extend(handover.map(|_| (group, epoch)));
            }
        }
        self.held.retain(|_, leases| !leases.is_empty());
        self.leases = state.leases.clone();
    }

    pub(crate) fn count(&self, node: NodeId) -> usize {
        self.held.get(&node).map_or(0, BTreeSet::len)
    }

    /// Each holder, with the epoch of its latest lease.
    pub(crate) fn latest(&self) -> impl Iterator<Item = (NodeId, Epoch)> {
        self.held.iter().filter_map(|(node, leases)| Some((*node, leases.last()?.0)))
    }

    /// The leases of `node` that were granted after the log entry `index`.
    pub(crate) fn after(&self, node: NodeId, index: u64) -> impl Iterator<Item = (GroupId, Epoch)> {
        let latest_first = self.held.get(&node).into_iter().flatten().rev();
        latest_first.map_while(move |(epoch, group)| (epoch.0 > index).then_some((*group, *epoch)))
    }

    /// The leases whose holders are asked to hand them over.
    pub(crate) fn handovers(&self) -> impl Iterator<Item = (GroupId, Epoch)> {
        self.handovers.iter().map(|(group, epoch)| (*group, *epoch))
    }
}
