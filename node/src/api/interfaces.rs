//! Compares the interfaces of a configuration with those that the directors report.

use leasehold_model::{Config, Eligibility, NodeId, Role};
use leasehold_node_core::plan::missing_interfaces;
use leasehold_raft::state::State;

/// One warning for each interface that is missing. It is no refusal: the interface may be made next.
pub(super) fn warn<'a>(
    config: &'a Config,
    state: &'a State,
    report: impl Fn(NodeId) -> Option<&'a Eligibility>,
) -> Vec<String> {
    let directors = state.members.iter().filter(|(_, member)| member.role == Role::Director);
    let heard: Vec<_> = directors
        .filter_map(|(node, member)| Some((member.name.as_str(), &report(*node)?.interfaces_up)))
        .collect();
    missing_interfaces(config, &heard)
}
