//! Keeps the plans of the open leases up to date. A move of one lease recomputes one plan.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_dataplane_core::plan::{Macvlan, Routing};
use leasehold_model::{Epoch, GroupId, NodeId, SharedMap, Unit};
use leasehold_raft_core::state::{Claims, RetiringVips, State};

use super::{GroupPlan, OpenLeases, Settings, bindings, yields};
use crate::lease::group_index::GroupIndex;

#[derive(Debug, Default)]
pub(super) struct Planner {
    state: Arc<State>,
    /// What is left to other histories.
    closed: Arc<Claims>,
    index: GroupIndex,
    plans: SharedMap<GroupId, GroupPlan>,
    /// The groups whose entries in `plans` must be recomputed.
    outdated: BTreeSet<GroupId>,
    /// The open groups that [have a substitute](GroupPlan::has_substitute).
    with_substitute: BTreeSet<GroupId>,
}

impl Planner {
    /// Returns whether the addresses behind the fence may have changed. Most entries only move a
    /// lease, which changes them only for an instance with `foreign_master = yield`.
    pub(super) fn handle_state(&mut self, state: Arc<State>) -> bool {
        let before = std::mem::replace(&mut self.state, state);
        let changes_all = self.index.update(&self.state) || before.retiring != self.state.retiring;
        let moved: Vec<GroupId> =
            self.state.leases.since(&before.leases).map(|(group, ..)| *group).collect();
        self.outdated.extend(&moved);
        if changes_all {
            self.outdated.extend(self.plans.keys());
        }
        changes_all || moved.iter().flat_map(|group| self.index.instances(*group)).any(yields)
    }

    pub(super) fn handle_closed(&mut self, closed: Arc<Claims>) {
        self.closed = closed;
        self.outdated.extend(self.plans.keys());
    }

    /// The VIPs that a director other than `node` may answer for, in this history or another.
    pub(super) fn served_elsewhere(&self, node: NodeId) -> RetiringVips {
        self.state.retiring_elsewhere(node).and_claims(self.closed.clone())
    }

    pub(super) fn handle_open(&mut self, group: GroupId, has_substitute: bool) {
        self.handle_close(group);
        self.with_substitute.extend(has_substitute.then_some(group));
    }

    pub(super) fn handle_close(&mut self, group: GroupId) {
        self.outdated.insert(group);
        self.with_substitute.remove(&group);
    }

    pub(super) fn unit(&self, group: GroupId) -> Option<Unit<'_>> {
        self.index.unit(group)
    }

    /// The plan of each lease that is `open`, and that the state grants to this node.
    pub(super) fn plans(
        &mut self,
        own: &Settings,
        open: &OpenLeases,
    ) -> &SharedMap<GroupId, GroupPlan> {
        let elsewhere = self.served_elsewhere(own.node);
        for group in std::mem::take(&mut self.outdated) {
            let granted = self.state.leases.get(&group).filter(|lease| {
                lease.holder == Some(own.node)
                    && open.get(&group).is_some_and(|open| open.epoch == lease.epoch)
            });
            match granted.map(|lease| self.plan((group, lease.epoch), &own.name, &elsewhere)) {
                Some(plan) => self.plans.insert(group, plan),
                None => self.plans.remove(&group),
            }
        }
        &self.plans
    }

    fn plan(
        &self,
        (group, epoch): (GroupId, Epoch),
        director: &str,
        elsewhere: &RetiringVips,
    ) -> GroupPlan {
        let has_substitute = self.with_substitute.contains(&group);
        let mut plan = GroupPlan { epoch, has_substitute, ..GroupPlan::default() };
        for instance in self.index.instances(group) {
            let macvlan = Macvlan::of(instance, director);
            let vips = instance.vips().filter(|vip| !elsewhere.blocks(instance, vip));
            plan.bindings.extend(bindings(instance, macvlan.as_ref(), director, group, vips));
            plan.macvlans.extend(macvlan);
            plan.routing.extend(Routing::of(instance, director));
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::{BootNanos, Cause};
    use leasehold_node_config::document::parse_toml;
    use leasehold_raft_core::lease::{Profile, Timing};
    use leasehold_raft_core::state::{Command, Entry};
    use proptest::prelude::*;

    use super::*;
    use crate::lease::member::{Fencing, OpenLease};

    const NODE: NodeId = NodeId(1);

    /// Three instances, whose VIPs rotate with `shift`.
    fn configure(shift: u32) -> Command {
        let instance = |number: u32| {
            format!(
                "[instance.i{number}]\nvirtual_router_id = {number}\ninterface = \"eth0\"\n\
                 virtual_ipaddress = [\"192.0.2.{}/24\"]\n",
                (number + shift) % 4 + 1
            )
        };
        let config = parse_toml("a.toml", &(1..=3).map(instance).collect::<String>()).0;
        Command::Apply { config: Arc::new(config.unwrap()), if_revision: None, note: None }
    }

    fn two_directors() -> State {
        let members = crate::fixtures::directors(2, 1);
        State { cluster: "c".to_owned(), members, ..State::default() }
    }

    proptest! {
        #[test]
        fn the_plans_have_the_vips_that_the_state_grants(
            steps in proptest::collection::vec((0..5_u8, 1..=3_u32, 1..=2_u64), 1..40),
        ) {
            let (name, timing) = ("ds1".to_owned(), Timing::profile(Profile::Relaxed));
            let own = Settings { node: NODE, name, incarnation: 1, timing, fencing: Fencing::Program };
            let (mut planner, mut state, mut open) = (Planner::default(), two_directors(), OpenLeases::new());
            for (kind, number, node) in [(0, 0, 1)].into_iter().chain(steps) {
                let group = GroupId(number);
                let epoch = state.leases.get(&group).map(|lease| lease.epoch).unwrap_or_default();
                let command = match kind {
                    0 => Some(configure(number)),
                    1 => Some(Command::Grant { group, holder: NodeId(node), replaces: epoch, cause: Cause::Expired }),
                    2 => Some(Command::Retired { items: state.retiring.clone() }),
                    3 => open.insert(group, OpenLease { epoch, until: BootNanos(1) }).and(None),
                    _ => open.remove(&group).and(None),
                };
                if let Some(command) = command {
                    state.apply(state.applied + 1, &Entry { at_unix_ms: 0, command });
                    planner.handle_state(Arc::new(state.clone()));
                } else {
                    planner.handle_open(group, false);
                }
                let plans = planner.plans(&own, &open).iter();
                let planned = plans.map(|(group, plan)| {
                    (*group, plan.epoch, plan.vips().map(|vip| vip.address).collect::<Vec<_>>())
                });
                let granted = state.held_by(NODE).into_iter().filter(|held| {
                    open.get(&held.group).is_some_and(|lease| lease.epoch == held.epoch)
                });
                let granted = granted.map(|held| {
                    (held.group, held.epoch, held.vips.iter().map(|vip| vip.address).collect())
                });
                prop_assert_eq!(Vec::from_iter(planned), Vec::from_iter(granted));
            }
        }
    }
}
