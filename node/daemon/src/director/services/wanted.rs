//! The services that belong in this node's kernel.

use std::collections::BTreeSet;

use leasehold_dataplane::service::{self, Health, Service, Table};
use leasehold_model::{Config, GroupId, NodeId};
use leasehold_node_core::lease::member::{Desired, synced_groups};

/// The services of the groups in `served`. Of these, only the open groups end connections.
pub(super) fn desired_table(
    config: &Config,
    Desired { state, open, .. }: &Desired,
    served: &BTreeSet<GroupId>,
    health: &Health,
) -> Table {
    let mut table = service::desired(config, &state.groups, served, health, &state.overrides);
    let standing_by = table.values_mut().filter(|service| !open.contains_key(&service.group));
    standing_by.for_each(Service::stand_by);
    table
}

/// The groups whose services belong in this kernel: the open groups, and with nftables all
/// [`synced_groups`], since loading them takes too long for a takeover. No packet reaches them meanwhile.
pub(super) fn served_here(node: NodeId, desired: &Desired, is_nftables: bool) -> BTreeSet<GroupId> {
    let state = &desired.state;
    if !state.members.contains_key(&node) {
        return BTreeSet::new();
    }
    let open = desired.open.keys().copied();
    if is_nftables { open.chain(synced_groups(state)).collect() } else { open.collect() }
}
