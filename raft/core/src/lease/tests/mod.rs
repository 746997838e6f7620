//! One test for each rule of the lease protocol. `jepsen/model/src` and `jepsen/sim` test the whole
//! protocol under faults.

mod holder;
mod holder_bench;
mod timing;

use std::time::Duration;

use leasehold_model::{BootNanos, Epoch, GroupId, NodeId};

use super::{Profile, Timing};

pub(super) const A: NodeId = NodeId(1);
pub(super) const B: NodeId = NodeId(2);
pub(super) const C: NodeId = NodeId(3);
pub(super) const G: GroupId = GroupId(1);

pub(super) fn timing() -> Timing {
    Timing::profile(Profile::Relaxed)
}

/// The time `ms` milliseconds after boot.
pub(super) fn at(ms: u64) -> BootNanos {
    BootNanos(0).after(Duration::from_millis(ms))
}

pub(super) fn lease(epoch: u64) -> (GroupId, Epoch) {
    (G, Epoch(epoch))
}
