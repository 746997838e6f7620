//! Each director's rank for each group, and the choice of the best director.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{GroupId, NodeId};

use super::failed_servers::Homes;
use super::rank::Rank;
use super::{Candidacy, Comparison, Director, PlacementSlot};

/// How many groups each director holds. Pending handovers count as done, and shares do not count.
pub type Load = BTreeMap<NodeId, usize>;

/// The next holder of each of `slots`, if the current holder releases them now. `not` is the
/// current holder. The result omits shares, and groups that no other director can hold.
#[must_use]
pub fn successors(
    directors: &[Director<'_>],
    slots: &[PlacementSlot<'_>],
    leader: NodeId,
    load: Load,
    not: NodeId,
) -> BTreeMap<GroupId, NodeId> {
    let mut board = Board { load, ..Board::new(directors, slots, leader) };
    let all = slots.iter().enumerate().filter(|(_, slot)| slot.owner.is_none());
    all.filter_map(|(index, slot)| Some((slot.group, board.successor(index, Some(not))?))).collect()
}

/// The directors, the groups, and each director's [`Candidacy`] for each group.
pub(super) struct Board<'a> {
    pub(super) directors: &'a [Director<'a>],
    pub(super) slots: &'a [PlacementSlot<'a>],
    leader: NodeId,
    comparison: Comparison<'a>,
    /// Indexed by slot, then by director. Computed on first use.
    candidacies: Vec<OnceCell<Vec<Candidacy>>>,
    load: Load,
    /// Computed on first use.
    pub(super) homes: OnceCell<Homes>,
}

impl<'a> Board<'a> {
    pub(super) fn new(
        directors: &'a [Director<'a>],
        slots: &'a [PlacementSlot<'a>],
        leader: NodeId,
    ) -> Self {
        let candidacies = slots.iter().map(|_| OnceCell::new()).collect();
        let comparison = Comparison::of(directors, slots);
        let mut load = BTreeMap::new();
        for slot in slots.iter().filter(|slot| !slot.over && slot.owner.is_none()) {
            if let Some(node) = slot.handover.or(slot.holder) {
                *load.entry(node).or_default() += 1;
            }
        }
        Self { directors, slots, leader, comparison, candidacies, load, homes: OnceCell::new() }
    }

    /// Each director's eligibility and rank for the slot, in the order of `directors`.
    pub(super) fn candidacies(&self, slot: usize) -> &[Candidacy] {
        self.candidacies[slot].get_or_init(|| self.comparison.candidacies(&self.slots[slot]))
    }

    pub(super) fn candidacy(&self, slot: usize, node: NodeId) -> Option<&Candidacy> {
        let director = self.directors.iter().position(|director| director.node == node)?;
        Some(&self.candidacies(slot)[director])
    }

    pub(super) fn rank(&self, slot: usize, node: NodeId) -> Option<&Rank> {
        Some(&self.candidacy(slot, node)?.rank)
    }

    pub(super) fn may_hold(&self, slot: usize, node: NodeId) -> bool {
        self.rank(slot, node).is_some_and(Rank::may_hold)
    }

    pub(super) fn is_ready(&self, slot: usize, node: NodeId) -> bool {
        self.rank(slot, node).is_some_and(Rank::is_ready)
    }

    /// Whether the group's holder asks that mere preference move nothing to its peer.
    pub(super) fn delays_failback(&self, slot: usize) -> bool {
        let holder = self.slots[slot].holder.and_then(|node| Director::find(self.directors, node));
        holder.and_then(|holder| holder.report).is_some_and(|report| report.delays_failback)
    }

    pub(super) fn load(&self, node: NodeId) -> usize {
        self.load.get(&node).copied().unwrap_or(0)
    }

    /// The directors that may hold the group.
    pub(super) fn candidates(&self, slot: usize) -> impl Iterator<Item = (NodeId, &Rank)> {
        let all = self.directors.iter().zip(self.candidacies(slot));
        all.map(|(director, own)| (director.node, &own.rank)).filter(|(_, rank)| rank.may_hold())
    }

    /// The best holder for the group among the candidates that `among` accepts.
    pub(super) fn best(
        &self,
        slot: usize,
        among: impl Fn(NodeId, &Rank) -> bool,
    ) -> Option<NodeId> {
        let PlacementSlot { pin, holder, .. } = &self.slots[slot];
        let candidates = self.candidates(slot).filter(|(node, rank)| among(*node, rank));
        let order = |(node, rank): &(NodeId, &Rank)| {
            (
                *pin == Some(*node) && rank.is_ready(),
                rank.soundness(),
                !rank.failed_client_check,
                rank.fitness(),
                *holder == Some(*node),
                Reverse(self.load(*node)),
                *node != self.leader,
                Reverse(*node),
            )
        };
        candidates.max_by_key(order).map(|(node, _)| node)
    }

    /// Chooses the director that gets the group when `from` releases it.
    pub(super) fn successor(&mut self, index: usize, from: Option<NodeId>) -> Option<NodeId> {
        // A pin may be newer than the handover.
        let mut asked = self.slots[index].pin.into_iter().chain(self.slots[index].handover);
        asked.find(|to| Some(*to) != from && self.is_ready(index, *to)).or_else(|| {
            let to = self.best(index, |node, _| Some(node) != from)?;
            self.count_move(index, from, to);
            Some(to)
        })
    }

    /// For the first `count` slots: the director that gets the group if its holder loses all its groups.
    pub(super) fn successors(&mut self, count: usize) -> Vec<Option<NodeId>> {
        let slots = self.slots;
        let mut all = vec![None; count];

        for holder in BTreeSet::from_iter(slots.iter().map(|slot| slot.holder)) {
            let load = self.load.clone();
            for index in (0..count).filter(|index| slots[*index].holder == holder) {
                all[index] = self.successor(index, holder);
            }
            self.load = load;
        }
        all
    }

    /// The standbys that may hold the group, in the order in which they would get it after `first`.
    pub(super) fn succession(&self, slot: usize, first: Option<NodeId>) -> Vec<NodeId> {
        let holder = self.slots[slot].holder;
        let mut order = Vec::from_iter(first);
        while let Some(next) =
            self.best(slot, |node, _| Some(node) != holder && !order.contains(&node))
        {
            order.push(next);
        }
        order
    }

    pub(super) fn count_move(&mut self, slot: usize, from: Option<NodeId>, to: NodeId) {
        if self.slots[slot].owner.is_some() {
            return;
        }
        if let Some(load) = from.and_then(|from| self.load.get_mut(&from)) {
            *load = load.saturating_sub(1);
        }
        *self.load.entry(to).or_default() += 1;
    }
}
