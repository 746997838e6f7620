//! The failover preview, which only the leader can compute: the director that would take over each
//! group, and the problems of each member.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{
    BootNanos, Code, CopyState, Down, GroupId, MemberReport, NodeId, Role, Severity,
};
use leasehold_raft_core::state::State;
use serde::{Deserialize, Serialize};

use super::board::Board;
use super::decide::{Ruling, decide};
use super::wait::Decision;
use super::{Director, PlacementSlot, Placer, describe_bar};
use crate::observability::cluster_health::{self, LeaderFindings};

/// The maximum number of problems listed for one member.
const TROUBLES_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverPreview {
    /// Groups with the same successor are listed together, which keeps the message small with
    /// thousands of groups.
    pub prospects: Vec<(Successor, Vec<GroupId>)>,
    /// By director: the groups that it would get in the clean stop of a holder that the quorum needs.
    pub successors_if_stopped: BTreeMap<String, BTreeSet<GroupId>>,
    /// The problems of each member, by name.
    pub troubles: BTreeMap<String, BTreeSet<String>>,
    /// Warnings that two machines may serve one VIP, because of another cluster or a BPF program
    /// ahead of the fence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    pub findings: Option<LeaderFindings>,
    /// A group, or a single vote, is moving or about to move.
    pub moving: bool,
    /// The directors that lack the first result of a tracked item.
    pub checking: BTreeSet<NodeId>,
    /// The names of the voters that each member does not reach.
    pub unreached_voters: BTreeMap<NodeId, BTreeSet<String>>,
    /// The version of each member that reports it, by name.
    pub versions: BTreeMap<String, String>,
    /// What tracking adds to the priorities, by director and instance.
    pub priority_deltas: BTreeMap<String, BTreeMap<String, i16>>,
    /// The failed real servers of each director that has some.
    pub real_servers_down: BTreeMap<String, Down>,
    /// How far the other directors' copies of the connections are, and for which groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<(BTreeMap<String, CopyState>, BTreeSet<GroupId>)>,
}

/// What would happen to a group if its holder failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Successor {
    /// This director would take over.
    Next(String),
    /// No other director could take over, for these reasons.
    Nobody(String),
}

impl FailoverPreview {
    #[must_use]
    pub fn of(
        state: &State,
        directors: &[Director<'_>],
        slots: &[PlacementSlot<'_>],
        leader: NodeId,
    ) -> Self {
        let mut board = Board::new(directors, slots, leader);
        let name = |node| Director::name_of(directors, node);
        let mut prospects: BTreeMap<Successor, Vec<GroupId>> = BTreeMap::new();
        let mut successors_if_stopped: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        let successors = board.successors(slots.len());
        for (index, (slot, &next)) in slots.iter().zip(&successors).enumerate() {
            let is_other = |node| slot.holder != Some(node);
            let prospect = match next {
                Some(next) => match slot.holder {
                    Some(holder) if Director::is_needed_for_quorum(directors, holder) => {
                        successors_if_stopped.entry(name(next)).or_default().insert(slot.group);
                        Successor::Nobody(format!("the quorum needs {}", name(holder)))
                    }
                    Some(_) | None => Successor::Next(name(next)),
                },
                None => {
                    let others = directors.iter().zip(board.candidacies(index));
                    let others = others.filter(|(director, _)| {
                        director.role == Role::Director && is_other(director.node)
                    });
                    let bars = others.filter_map(|(director, candidacy)| {
                        Some(format!(
                            "{}: {}",
                            director.name,
                            describe_bar(candidacy.bars().next()?)
                        ))
                    });
                    Successor::Nobody(bars.collect::<Vec<_>>().join("; "))
                }
            };
            prospects.entry(prospect).or_default().push(slot.group);
        }
        let groups = slots.iter().enumerate().map(|(index, slot)| {
            (slot, board.candidacies(index), board.succession(index, successors[index]))
        });
        let findings = cluster_health::survey(state, directors, groups);
        let troubles = |director: &Director<'_>| {
            let own = findings.conditions.iter().filter(|condition| {
                condition.severity > Severity::Notice && condition.members.contains(director.name)
            });
            let reasons = own.take(TROUBLES_MAX).map(|condition| condition.reason.clone());
            (director.name.to_owned(), reasons.collect())
        };
        let troubles = directors.iter().map(troubles).collect();
        let mut warnings = vips_in_use(directors.iter().filter_map(|director| director.report));
        warnings.extend(directors.iter().filter_map(|director| {
            let displaced = director.report?.conditions.find(None, Code::FenceDisplaced)?;
            Some(format!("{}: {}", director.name, displaced.text()))
        }));
        let prospects = prospects.into_iter().collect();
        Self {
            prospects,
            successors_if_stopped,
            troubles,
            warnings,
            findings: Some(findings),
            versions: by_member(directors, |report| report.version.clone()),
            priority_deltas: by_member(directors, |report| Some(report.priority_delta.clone())),
            real_servers_down: by_member(directors, |report| {
                report.down.clone().filter(|down| down.count() > 0)
            }),
            copies: directors.iter().filter_map(|holder| copies(holder, directors)).collect(),
            checking: checking(state, directors),
            unreached_voters: unreached_voters(directors),
            moving: has_pending_move(board),
        }
    }

    #[must_use]
    pub fn successor_if_stopped(&self, group: GroupId) -> Option<String> {
        let mut all = self.successors_if_stopped.iter();
        all.find(|(_, groups)| groups.contains(&group)).map(|(name, _)| name.clone())
    }

    /// Empty if the group's connections are not copied.
    #[must_use]
    pub fn copies_of(&self, group: GroupId) -> BTreeMap<String, CopyState> {
        let found = self.copies.iter().find(|(_, groups)| groups.contains(&group));
        found.map(|(states, _)| states.clone()).unwrap_or_default()
    }

    #[must_use]
    pub fn by_group(&self) -> BTreeMap<GroupId, &Successor> {
        let all = self.prospects.iter();
        all.flat_map(|(prospect, groups)| groups.iter().map(move |group| (*group, prospect)))
            .collect()
    }
}

/// Whether a group is changing its holder, or will once the directors have checked the
/// configuration. A move that waits for a delay, such as `preempt_delay_ms`, does not count.
fn has_pending_move(board: Board<'_>) -> bool {
    let is_pending = |(index, slot): (usize, &PlacementSlot<'_>)| {
        let is_free = slot.over && slot.owner.is_none();
        slot.handover.is_some() || (is_free && board.candidates(index).next().is_some())
    };
    if board.slots.iter().enumerate().any(is_pending) {
        return true;
    }
    // Without a history, every delay has only just begun.
    let (rulings, waits) = decide(board, &Placer::new(), BootNanos(0));
    rulings.iter().any(|ruling| matches!(ruling, Ruling::Move { .. }))
        || waits.values().any(|wait| wait.decision != Decision::FirstGrant)
}

fn by_member<T>(
    members: &[Director<'_>],
    read: impl Fn(&MemberReport) -> Option<T>,
) -> BTreeMap<String, T> {
    let entry = |member: &Director<'_>| Some((member.name.to_owned(), read(member.report?)?));
    members.iter().filter_map(entry).collect()
}

fn copies(
    holder: &Director<'_>,
    members: &[Director<'_>],
) -> Option<(BTreeMap<String, CopyState>, BTreeSet<GroupId>)> {
    let report = holder.report?.copies.as_ref()?;
    let standbys = members.iter().filter(|it| it.role == Role::Director && it.node != holder.node);
    let states = standbys.map(|it| (it.name.to_owned(), report.state_of(it.node, it.incarnation)));
    Some((states.collect(), report.groups.clone()))
}

fn checking(state: &State, directors: &[Director<'_>]) -> BTreeSet<NodeId> {
    let if_checking = |director: &Director<'_>| {
        (director.report?.tracked? < state.revision).then_some(director.node)
    };
    directors.iter().filter_map(if_checking).collect()
}

fn unreached_voters(members: &[Director<'_>]) -> BTreeMap<NodeId, BTreeSet<String>> {
    let of = |member: &Director<'_>| {
        let voters = member.report?.unreached_voters.iter();
        Some((member.node, voters.map(|voter| Director::name_of(members, *voter)).collect()))
    };
    members.iter().filter_map(of).collect()
}

/// One line per instance whose VIP another cluster serves. Only the first few are listed.
pub fn vips_in_use<'a>(reports: impl Iterator<Item = &'a MemberReport>) -> Vec<String> {
    let all = reports.flat_map(|report| report.conditions.iter());
    let in_use = all.filter(|(_, condition)| condition.code == Code::OtherCluster);
    let by_instance: BTreeMap<_, _> =
        in_use.filter_map(|(instance, condition)| Some((instance?, condition.text()))).collect();
    let lines = by_instance.into_iter().map(|(instance, message)| format!("{instance}: {message}"));
    lines.take(TROUBLES_MAX).collect()
}
