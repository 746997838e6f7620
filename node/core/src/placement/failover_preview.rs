//! The failover preview, which only the leader can compute: the director that would take over each
//! group, and the problems of each member.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Eligibility, GroupId, NodeId, OtherClusters, Role};
use serde::{Deserialize, Serialize};

use super::decide::Board;
use super::{Director, Lag, Slot, complaints};

/// The maximum number of problems listed for one member.
const TROUBLES_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverPreview {
    /// Groups with the same successor are listed together, which keeps the message small with
    /// thousands of groups.
    pub prospects: Vec<(Successor, Vec<GroupId>)>,
    /// The problems of each member, by name.
    pub troubles: BTreeMap<String, BTreeSet<String>>,
    /// Warnings that two machines may serve one VIP, because of another cluster or a BPF program
    /// ahead of the fence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// What would happen to a group if its holder failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Successor {
    /// This director would take over.
    Next(String),
    /// No other director is eligible, for these reasons.
    Nobody(String),
}

impl FailoverPreview {
    #[must_use]
    pub fn of(directors: &[Director<'_>], slots: &[Slot<'_>], leader: NodeId) -> Self {
        let board = Board::new(directors, slots, leader);
        let name = |node| Director::name_of(directors, node);
        let mut prospects: BTreeMap<Successor, Vec<GroupId>> = BTreeMap::new();
        for (index, slot) in slots.iter().enumerate() {
            let is_other = |node| slot.holder != Some(node);
            let prospect = match board.best(index, |node, _| is_other(node)) {
                Some(next) => Successor::Next(name(next)),
                None => {
                    let others = directors.iter().zip(board.standings(index));
                    let others = others.filter(|(director, _)| {
                        director.role == Role::Director && is_other(director.node)
                    });
                    let bars = others.filter_map(|(director, standing)| {
                        Some(format!("{}: {}", director.name, standing.bars.first()?))
                    });
                    Successor::Nobody(bars.collect::<Vec<_>>().join("; "))
                }
            };
            prospects.entry(prospect).or_default().push(slot.group);
        }
        let troubles =
            directors.iter().map(|director| (director.name.to_owned(), troubles(director, name)));
        let mut warnings = vips_in_use(directors.iter().filter_map(|director| director.report));
        warnings.extend(directors.iter().filter_map(|director| {
            Some(format!("{}: {}", director.name, director.report?.fence_displaced.as_ref()?))
        }));
        Self { prospects: prospects.into_iter().collect(), troubles: troubles.collect(), warnings }
    }

    #[must_use]
    pub fn by_group(&self) -> BTreeMap<GroupId, &Successor> {
        let all = self.prospects.iter();
        all.flat_map(|(prospect, groups)| groups.iter().map(move |group| (*group, prospect)))
            .collect()
    }
}

/// One line per instance whose VIP another cluster serves. Only the first few are listed.
pub fn vips_in_use<'a>(reports: impl Iterator<Item = &'a Eligibility>) -> Vec<String> {
    let others = reports.filter_map(|report| report.other_clusters.as_ref());
    let by_instance: BTreeMap<_, _> =
        others.flat_map(|others| others.blocked.iter().chain(&others.partly_blocked)).collect();
    let lines = by_instance.into_iter().map(|(instance, message)| format!("{instance}: {message}"));
    lines.take(TROUBLES_MAX).collect()
}

fn troubles(director: &Director<'_>, name: impl Fn(NodeId) -> String) -> BTreeSet<String> {
    let Some(report) = director.report else { return BTreeSet::new() };
    let lag = (director.lag != Lag::None).then(|| director.lag.to_string());
    let full = report.full.iter().map(|advice| format!("its disk is full: {advice}"));
    let lacks = report.ways.as_ref().map(|ways| complaints(ways, name)).unwrap_or_default();
    let of_instances = [&report.faults, &report.unable, &report.impaired, &report.remarks];
    let of_instances: BTreeSet<&String> =
        of_instances.iter().flat_map(|reasons| reasons.values()).collect();
    let in_use = report.other_clusters.iter().flat_map(OtherClusters::messages);
    let reported = report.fence_displaced.iter().chain(in_use).chain(of_instances).cloned();
    let all = lag.into_iter().chain(full).chain(lacks).chain(reported);
    all.take(TROUBLES_MAX).collect()
}
