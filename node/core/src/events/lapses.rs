//! Detects lapses. A lapse is a lease that closes on this director and reopens without a new grant,
//! for example when a quorum returns. The VIPs are down during a lapse, but the Raft log does not
//! show it.

use std::collections::BTreeMap;

use leasehold_model::{BootNanos, Epoch, GroupId, NodeId};
use leasehold_raft_core::state::{EventKind, State};

use super::ms;

/// The maximum number of instances in one event, so that the event fits into a small log entry.
const INSTANCES_MAX: usize = 500;

#[derive(Debug, Default)]
pub struct Lapses {
    open: BTreeMap<GroupId, Epoch>,
    /// The leases that closed while the log still named this node as holder, with the time of
    /// closing.
    closed: BTreeMap<GroupId, (Epoch, BootNanos)>,
}

impl Lapses {
    /// Records the leases that are open on `node`. Returns events for the leases that reopened.
    pub fn handle_open(
        &mut self,
        open: BTreeMap<GroupId, Epoch>,
        node: NodeId,
        state: &State,
        now: BootNanos,
    ) -> Vec<EventKind> {
        let before = std::mem::replace(&mut self.open, open);
        let gone = before.into_iter().filter(|(group, _)| !self.open.contains_key(group));
        self.closed.extend(gone.map(|(group, epoch)| (group, (epoch, now))));
        self.closed.retain(|group, (epoch, _)| state.is_held(*group, *epoch, node));
        let ended: BTreeMap<_, _> =
            self.closed.extract_if(.., |group, _| self.open.contains_key(group)).collect();
        let Some(since) = ended.values().map(|(_, since)| *since).min() else { return Vec::new() };
        let instances = state.all_groups().filter(|(_, group)| ended.contains_key(group));
        let instances: Vec<String> = instances.map(|(name, _)| name.clone()).collect();
        let lapse = |instances: &[String]| EventKind::Lapsed {
            instances: instances.to_vec(),
            node: state.name_of(node),
            closed_ms: ms(now.since(since)),
        };
        instances.chunks(INSTANCES_MAX).map(lapse).collect()
    }
}
