//! Tells whether a new holder should leave a group to another director, if its services are missing.
//!
//! Only the leader can compare the directors. But if it grants a lease to a director that already
//! reports missing services, it has found no better one, or an operator has chosen this one. So a
//! director gives way at most once for each fault, and the VIP can't go round for ever.

use leasehold_model::{BootNanos, Code, GroupId, NodeId, Role};

use super::Member;

/// The conditions of a director that lacks some of an instance's services.
pub(crate) const MISSING_SERVICES: [Code; 2] = [Code::BalancingFailed, Code::BalancingLate];

impl Member {
    /// See [`GroupPlan::has_substitute`](super::GroupPlan::has_substitute).
    pub(super) fn has_substitute(&self, group: GroupId, now: BootNanos) -> bool {
        let Some(unit) = self.planner.unit(group) else { return false };
        let conditions = &self.delivery.report().conditions;
        let mut reported = unit.members.iter().flat_map(|(name, _)| conditions.of(Some(name)));
        if reported.any(|condition| MISSING_SERVICES.contains(&condition.code)) {
            return false;
        }
        let failed = self.liveness(now).failed;
        let runs = |node: &NodeId| *node != self.settings.node && !failed.contains_key(node);
        self.state.members.iter().filter(|(node, _)| runs(node)).any(|(_, other)| {
            other.role == Role::Director
                && !other.drained
                && !unit.members.iter().any(|(_, instance)| instance.excludes(&other.name))
        })
    }
}
