//! Times the records of the client checks. Every member does, so a new leader knows when a wait ends.
//! Only a member that has restarted counts from its start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, GroupId};
use leasehold_raft_core::state::State;

/// When the record or the lease of each group with a record last changed.
#[derive(Clone, Debug, Default)]
pub(super) struct RecordAges(BTreeMap<GroupId, BootNanos>);

impl RecordAges {
    pub(super) fn handle_applied(&mut self, before: &State, after: &State, now: BootNanos) {
        let (old, new) = (&before.client_records, &after.client_records);
        if !Arc::ptr_eq(old, new) {
            self.0.retain(|group, _| old.get(group) == new.get(group));
            for group in new.keys() {
                self.0.entry(*group).or_insert(now);
            }
        }
        if !self.0.is_empty() {
            for (group, ..) in after.leases.since(&before.leases) {
                self.0.entry(*group).and_modify(|at| *at = now);
            }
        }
    }

    pub(super) fn age_of(&self, group: GroupId, now: BootNanos) -> Duration {
        self.0.get(&group).map(|at| now.since(*at)).unwrap_or_default()
    }
}
