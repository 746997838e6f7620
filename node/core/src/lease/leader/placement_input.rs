//! Builds the input of placement from the replicated state and the members' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{Epoch, GroupId, Unit};
use leasehold_raft_core::lease::has_spare;
use leasehold_raft_core::state::{Lease, State};

use super::Reports;
use crate::placement::{self, Director, Lag, Load, PlacementSlot};

pub struct PlacementInput<'a> {
    state: &'a State,
    reports: &'a Reports,
    /// The groups that may be granted now.
    over: BTreeSet<GroupId>,
    unix_ms: u64,
}

impl<'a> PlacementInput<'a> {
    /// `is_over` returns whether a held lease has certainly expired.
    pub fn new(
        state: &'a State,
        reports: &'a Reports,
        is_over: impl Fn(GroupId, Epoch) -> bool,
    ) -> Self {
        let over = state.leases.iter();
        let over =
            over.filter(|(group, lease)| lease.holder.is_none() || is_over(**group, lease.epoch));
        let over = over.map(|(group, _)| *group).collect();
        Self { state, reports, over, unix_ms: 0 }
    }

    /// Sets the wall clock time, which `explain` needs to show how long ago a lease changed holder.
    pub(super) fn with_wall_clock(self, unix_ms: u64) -> Self {
        Self { unix_ms, ..self }
    }

    pub fn directors(&self) -> Vec<Director<'a>> {
        let members = self.state.members.iter();
        let is_armed = self.state.is_armed();
        // Until the spare has left, the quorum needs both directors or the arbiter.
        let with_spare = self.state.voters.iter().find(|set| has_spare(set));
        members
            .map(|(node, member)| {
                let report = self.reports.get(*node);
                Director {
                    node: *node,
                    name: &member.name,
                    role: member.role,
                    incarnation: member.incarnation,
                    drained: member.drained,
                    // Older formats record only whether a member is meant to vote.
                    votes: match with_spare.or(self.state.voters.last()) {
                        Some(voters) => voters.contains(node),
                        None => member.votes && member.incarnation > 0,
                    },
                    may_claim: is_armed && with_spare.is_some_and(|set| set.contains(node)),
                    report: report.map(|report| &report.content),
                    lag: report.map_or(Lag::None, |report| report.lag),
                }
            })
            .collect()
    }

    /// The same as placement counts from all [`slots`](Self::slots).
    pub(super) fn load(&self) -> Load {
        let shares: BTreeSet<_> = self.state.shares.values().flat_map(BTreeMap::values).collect();
        let mut load = Load::new();
        for (group, lease) in self.state.leases.iter() {
            if let Some(node) = lease.handover.or(lease.holder)
                && !(self.over.contains(group) || shares.contains(group))
            {
                *load.entry(node).or_default() += 1;
            }
        }
        load
    }

    pub fn slots(&self) -> Vec<PlacementSlot<'a>> {
        self.slots_of(self.state.units())
    }

    /// The slots of some of the state's [units](State::units).
    pub fn slots_of(
        &self,
        units: impl Iterator<Item = (Unit<'a>, GroupId, &'a Lease)>,
    ) -> Vec<PlacementSlot<'a>> {
        let directors = self.directors();
        units
            .map(|(unit, group, lease)| PlacementSlot {
                foreign: if self.over.contains(&group) {
                    placement::keepalived(self.state, &directors, &unit.members)
                        .max(placement::foreign(&directors, &unit.members, None))
                } else {
                    placement::foreign(&directors, &unit.members, lease.holder)
                },
                group,
                name: unit.name,
                owner: self.state.shares.get(unit.name).and_then(|shares| {
                    shares.iter().find(|(_, share)| **share == group).map(|(node, _)| *node)
                }),
                paused: self.state.is_paused(&unit.members),
                members: unit.members,
                config: &self.state.config,
                revision: self.state.revision,
                holder: lease.holder,
                epoch: lease.epoch,
                client_check_failures: self.state.client_check_failures_of(group).collect(),
                client_record: self.state.client_records.get(&group),
                over: self.over.contains(&group),
                handover: lease.handover,
                pin: self.state.pins.get(&group).copied(),
                cause: lease.cause,
                changed_ago: Duration::from_millis(
                    self.unix_ms.saturating_sub(lease.since_unix_ms),
                ),
            })
            .collect()
    }
}
