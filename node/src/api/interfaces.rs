//! Instances that no director could hold, as when an interface's name is mistyped.

use std::collections::BTreeMap;

use leasehold_model::{Config, Eligibility, Instance, NodeId, Role};
use leasehold_node_core::placement::interfaces;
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
    let missing = |instance: &'a Instance| {
        let each = heard.iter().map(|(name, up)| {
            interfaces(instance, name).into_iter().find(|one| !up.contains(*one))
        });
        each.reduce(Option::and).flatten()
    };
    let all = config.instances.iter().rev().filter_map(|(name, one)| Some((missing(one)?, name)));
    let warning = |(interface, name)| {
        format!(
            "warning: no running director could hold {name}: the interface {interface} is down or \
             missing; check its name"
        )
    };
    all.collect::<BTreeMap<_, _>>().into_iter().map(warning).collect()
}
