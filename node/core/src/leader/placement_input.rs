//! Builds the input of placement from the replicated state and the members' reports.

use std::time::Duration;

use leasehold_model::{Epoch, GroupId};
use leasehold_raft_core::state::State;

use super::Reports;
use crate::placement::{self, Director, Lag, Slot};

pub struct PlacementInput<'a> {
    state: &'a State,
    reports: &'a Reports,
    /// Each group, and whether it may be granted now.
    over: Vec<(GroupId, bool)>,
    unix_ms: u64,
}

impl<'a> PlacementInput<'a> {
    /// `is_over` returns whether a held lease has certainly expired.
    pub fn new(
        state: &'a State,
        reports: &'a Reports,
        is_over: impl Fn(GroupId, Epoch) -> bool,
    ) -> Self {
        let free = |(_, group, lease): (_, GroupId, &leasehold_raft_core::state::Lease)| {
            (group, lease.holder.is_none() || is_over(group, lease.epoch))
        };
        let over = state.units().map(free).collect();
        Self { state, reports, over, unix_ms: 0 }
    }

    /// Sets the wall clock time, which `explain` needs to show how long ago a lease changed holder.
    pub(super) fn with_wall_clock(self, unix_ms: u64) -> Self {
        Self { unix_ms, ..self }
    }

    pub fn directors(&self) -> Vec<Director<'a>> {
        let members = self.state.members.iter();
        members
            .map(|(node, member)| {
                let report = self.reports.get(*node);
                Director {
                    node: *node,
                    name: &member.name,
                    role: member.role,
                    drained: member.drained,
                    // Older formats record only whether a member is meant to vote.
                    votes: match self.state.voters.last() {
                        Some(voters) => voters.contains(node),
                        None => member.votes && member.incarnation > 0,
                    },
                    report: report.map(|report| &report.eligibility),
                    lag: report.map_or(Lag::None, |report| report.lag),
                }
            })
            .collect()
    }

    pub fn slots(&self) -> Vec<Slot<'a>> {
        let directors = self.directors();
        let units = self.state.units().zip(&self.over);
        units
            .map(|((unit, group, lease), (_, over))| Slot {
                foreign: placement::foreign(&directors, &unit.members),
                group,
                name: unit.name,
                owner: self.state.shares.get(unit.name).and_then(|shares| {
                    shares.iter().find(|(_, share)| **share == group).map(|(node, _)| *node)
                }),
                paused: self.state.is_paused(&unit.members),
                members: unit.members,
                revision: self.state.revision,
                holder: lease.holder,
                over: *over,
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
