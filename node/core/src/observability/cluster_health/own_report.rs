//! What a member lists from its own report while it lacks the leader's findings. It misses the
//! outages that only other members' reports show, such as a failed client check.

use std::collections::BTreeSet;

use leasehold_model::{MemberReport, NodeId, Role, Severity};
use leasehold_raft_core::state::State;

use super::survey::{as_listed, of_group};
use super::{Collector, ListedCondition};
use crate::placement::{Comparison, Director, Lag, PlacementSlot};

/// `served` has the groups that the member serves. The leader's rules decide whether they are down.
pub(crate) fn list_own_report(
    state: &State,
    (node, name): (NodeId, &str),
    report: &MemberReport,
    served: &[PlacementSlot<'_>],
) -> Vec<ListedCondition> {
    // Votes, drain and lag do not decide whether a holder refuses clients.
    let holder = &Director {
        node,
        name,
        report: Some(report),
        role: Role::Director,
        incarnation: 0,
        drained: false,
        votes: false,
        may_claim: false,
        lag: Lag::None,
    };
    let comparison = Comparison::of(std::slice::from_ref(holder), served);
    let mut found = Collector::default();
    let mut down = BTreeSet::new();
    for slot in served {
        let instances = || slot.members.iter().map(|(instance, _)| *instance);
        let candidacy = &comparison.candidacy(holder, slot);
        for condition in of_group(state, holder, candidacy, slot, &[(holder, candidacy)]) {
            if condition.severity == Severity::Down {
                down.extend(instances().map(|instance| (Some(instance), condition.code)));
                found.add(Some(name), instances(), condition);
            }
        }
    }
    for (instance, own) in report.conditions.iter() {
        if !down.contains(&(instance, own.code))
            && let Some(condition) = as_listed(own)
        {
            found.add(Some(name), instance, condition);
        }
    }
    found.into_list()
}
