//! The placement rules, in order of precedence. They read ranks, and never a condition.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, GroupId, NodeId};

use super::board::Board;
use super::rank::Rank;
use super::wait::{Decision, Wait};
use super::{Cause, Foreign, PlacementSlot, Placer};
use crate::placement::timers::{BALANCE_AFTER, YIELD_SETTLES};

/// What happens to one group, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ruling {
    /// A grant if the group is free, and otherwise a handover.
    Move {
        to: NodeId,
        cause: Cause,
    },
    WaitUntil(BootNanos, Awaited),
    Stay(Stay),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    /// Only time, such as `preempt_delay_ms`.
    Delay,
    /// The directors' checks of the configuration, which may end the wait early: see [`Wait`].
    Checks,
    /// Agreement on the real servers of a shared instance, which may end the wait early.
    RealServers,
    /// The next holder's finding the real servers that are down, which may end the wait early.
    FailedServers,
    /// The next holder's copy of the connections, which may end the wait early.
    Copy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stay {
    /// The group is free, or its holder is ineligible, but no director can take it.
    NoSuccessor,
    /// The holder has been asked to hand over.
    HandingOver,
    /// The holder can't be asked to hand over. It keeps its lease while it renews.
    HolderSilent,
    /// No rule applies. Lists the directors that rank above the holder, unless a pause stops them.
    Settled(Vec<(NodeId, Hindrance)>),
}

/// Why a director that ranks above the holder does not take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hindrance {
    Pinned,
    PreemptionOff,
    FailedLately,
    FailedAsHolder { tries_again: bool },
}

impl Ruling {
    pub(super) const SETTLED: Self = Self::Stay(Stay::Settled(Vec::new()));

    pub(super) fn earliest_end(all: &[Self]) -> Option<BootNanos> {
        all.iter().filter_map(Self::end_of_wait).min()
    }

    fn end_of_wait(&self) -> Option<BootNanos> {
        if let Self::WaitUntil(at, _) = self { Some(*at) } else { None }
    }

    pub(super) fn grant(slot: &PlacementSlot<'_>, to: NodeId) -> Self {
        // If the log still names a holder, there was no release: the lease expired.
        Self::Move { to, cause: if slot.holder.is_some() { Cause::Expired } else { slot.cause } }
    }
}

/// The ruling for each slot, and the waits that the next round continues.
pub(super) fn decide(
    board: Board<'_>,
    placer: &Placer,
    now: BootNanos,
) -> (Vec<Ruling>, BTreeMap<GroupId, Wait>) {
    let mut round = Round { board, placer, now, waits: BTreeMap::new() };
    let mut rulings = Vec::new();
    let mut is_moving = false;
    for (index, slot) in round.board.slots.iter().enumerate() {
        let ruling = round.ruling(index, slot);
        if let Ruling::Move { to, .. } = ruling {
            round.board.count_move(index, slot.live_holder(), to);
            is_moving = true;
        }
        is_moving |= !slot.over && slot.handover.is_some();
        rulings.push(ruling);
    }
    if !is_moving
        && let Some((index, ruling)) = round.balance()
        && rulings[index].end_of_wait().is_none_or(|end| ruling.end_of_wait() < Some(end))
    {
        rulings[index] = ruling;
    }
    (rulings, round.waits)
}

/// The state of one call of [`decide`].
pub(super) struct Round<'a> {
    pub(super) board: Board<'a>,
    pub(super) placer: &'a Placer,
    pub(super) now: BootNanos,
    pub(super) waits: BTreeMap<GroupId, Wait>,
}

impl Round<'_> {
    fn ruling(&mut self, index: usize, slot: &PlacementSlot<'_>) -> Ruling {
        if let Some(wait) = self.wait_for_grant(slot) {
            wait
        } else if slot.owner.is_some() {
            self.share(index, slot)
        } else if let Some(holder) = slot.live_holder() {
            self.keep_or_hand_over(index, slot, holder)
        } else {
            let best = self.board.best(index, |_, _| true);
            best.map_or(Ruling::Stay(Stay::NoSuccessor), |to| Ruling::grant(slot, to))
        }
    }

    /// A new or yielded group stays free for a while. So does a group that keepalived may serve, for at
    /// most [`CHECKED_WITHIN`](super::timers::CHECKED_WITHIN).
    fn wait_for_grant(&mut self, slot: &PlacementSlot<'_>) -> Option<Ruling> {
        let is_new = slot.holder.is_none() && slot.cause == Cause::Created;
        if is_new || slot.foreign == Some(Foreign::PossiblyKeepalived) {
            return self.wait_for_checks(slot, Decision::FirstGrant, Cause::Created);
        }
        let at = self.placer.yielded.get(&slot.group)?.after(YIELD_SETTLES);
        (self.now < at).then_some(Ruling::WaitUntil(at, Awaited::Delay))
    }

    fn keep_or_hand_over(
        &mut self,
        index: usize,
        slot: &PlacementSlot<'_>,
        holder: NodeId,
    ) -> Ruling {
        let board = &self.board;
        if slot.handover.is_some_and(|to| board.may_hold(index, to)) {
            return Ruling::Stay(Stay::HandingOver);
        }
        let Some(&own) = board.rank(index, holder).filter(|own| !own.is_silent) else {
            return Ruling::Stay(Stay::HolderSilent);
        };
        if let Some(cause) = own.leaves_for {
            let best = board.best(index, |_, rival| own.cannot_serve || rival.is_ready());
            return match best {
                Some(to) if cause == Cause::Drained && !own.cannot_serve => {
                    self.move_once_copied(slot, to, cause)
                }
                Some(to) => Ruling::Move { to, cause },
                None => Ruling::Stay(Stay::NoSuccessor),
            };
        }
        let pin = slot.pin.filter(|pin| board.is_ready(index, *pin));
        let is_free = pin.is_none() || self.placer.has_worsened(board, index, holder);
        let healthier = board.best(index, |node, rival| {
            rival.soundness() > own.soundness()
                && (is_free || (own.access.cannot_attach && !rival.access.cannot_attach))
                && board.may_take_back(index, node, &own)
        });
        if let Some(to) = healthier {
            self.move_once_checked(slot, to, Cause::Unserviceable)
        } else if let Some(to) = pin.filter(|pin| *pin != holder) {
            self.move_once_copied(slot, to, Cause::Moved)
        } else if let Some(to) = board
            .replacement_for_clients(index, &own)
            .or_else(|| board.replacement_for_firewall(index))
        {
            self.move_once_checked(slot, to, Cause::ClientCheckFailed)
        } else {
            self.preempt(index, slot, &own, pin.is_some())
        }
    }

    fn preempt(
        &mut self,
        index: usize,
        slot: &PlacementSlot<'_>,
        own: &Rank,
        is_pinned: bool,
    ) -> Ruling {
        let mut hindered = Vec::new();
        let mut due = BTreeMap::new();
        let all = self.board.candidates(index);
        for (node, rival) in all.filter(|(_, rival)| rival.fitness() > own.fitness()) {
            let hindrance = if is_pinned {
                Hindrance::Pinned
            } else if !slot.preempt() && rival.soundness() == own.soundness() {
                Hindrance::PreemptionOff
            } else if slot.paused && (rival.has_lost_link || !own.has_lost_link) {
                continue;
            } else if !self.board.may_take_back(index, node, own) {
                Hindrance::FailedAsHolder { tries_again: rival.is_favoured_over(own) }
            } else if self.board.delays_failback(index) && !rival.is_favoured_over(own) {
                Hindrance::FailedLately
            } else {
                let at = self.due(slot, node, preempt_delay(slot));
                due.insert(node, at.max(self.weights_agree_by(index, node).unwrap_or(at)));
                continue;
            };
            hindered.push((node, hindrance));
        }
        let best =
            self.board.best(index, |node, _| due.get(&node).is_some_and(|at| *at <= self.now));
        match (best, due.into_values().min()) {
            (Some(to), _) => {
                let is_favoured =
                    self.board.rank(index, to).is_some_and(|rival| rival.is_favoured_over(own));
                if is_favoured {
                    return self.move_once_checked(slot, to, Cause::Preempted);
                }
                let due = self.due(slot, to, preempt_delay(slot));
                let wait = self.wait_for_failed_servers(index, to, due);
                wait.unwrap_or_else(|| self.move_once_copied(slot, to, Cause::Preempted))
            }
            (None, Some(at)) => Ruling::WaitUntil(at, Awaited::Delay),
            (None, None) => Ruling::Stay(Stay::Settled(hindered)),
        }
    }

    pub(super) fn move_once_checked(
        &mut self,
        slot: &PlacementSlot<'_>,
        to: NodeId,
        cause: Cause,
    ) -> Ruling {
        self.wait_for_checks(slot, Decision::MoveTo(to), cause)
            .unwrap_or(Ruling::Move { to, cause })
    }

    /// `None` once the decision may be made.
    fn wait_for_checks(
        &mut self,
        slot: &PlacementSlot<'_>,
        decision: Decision,
        cause: Cause,
    ) -> Option<Ruling> {
        let before = self.placer.waits.get(&slot.group);
        let wait = Wait::new(before, decision, slot.revision, self.placer.ttl, self.now);
        self.waits.insert(slot.group, wait);
        let is_over = wait.is_over(self.board.directors, slot, cause, self.now);
        (!is_over).then_some(Ruling::WaitUntil(wait.until, Awaited::Checks))
    }

    /// Moves one group between the two directors whose loads differ most. They must differ by at
    /// least two: 3 and 1 become 2 and 2, but 2 and 1 would swap for ever.
    fn balance(&mut self) -> Option<(usize, Ruling)> {
        let mut best: Option<(usize, usize, NodeId)> = None;
        let mut next: Option<(usize, Ruling)> = None;
        let steady_at = self.loads_steady_at();
        for (index, slot) in self.board.slots.iter().enumerate() {
            let pinned = slot.pin.is_some_and(|pin| self.board.may_hold(index, pin));
            let Some(holder) = slot.live_holder() else { continue };
            if slot.owner.is_some()
                || !slot.preempt()
                || slot.members.iter().any(|(_, instance)| !instance.rebalance)
                || slot.paused
                || pinned
                || self.board.delays_failback(index)
            {
                continue;
            }
            let Some(own) = self.board.rank(index, holder) else { continue };
            for (node, rival) in self.board.candidates(index) {
                let gap = self.board.load(holder).saturating_sub(self.board.load(node));
                let is_equal = rival.fitness() == own.fitness();
                if gap < 2 || !is_equal || !self.board.may_take_back(index, node, own) {
                    continue;
                }
                let due = self.due(slot, node, preempt_delay(slot).max(BALANCE_AFTER));
                let due = due.max(steady_at[&holder]);
                let delay = (due > self.now).then_some(Ruling::WaitUntil(due, Awaited::Delay));
                if let Some(wait) = delay.or_else(|| self.wait_for_failed_servers(index, node, due))
                {
                    let all = next.into_iter().chain([(index, wait)]);
                    next = all.min_by_key(|(_, wait)| wait.end_of_wait());
                } else if best.is_none_or(|(widest, ..)| gap > widest) {
                    best = Some((gap, index, node));
                }
            }
        }
        let Some((_, index, to)) = best else { return next };
        Some((index, self.move_once_copied(&self.board.slots[index], to, Cause::Balanced)))
    }

    /// When each holder's load counts for balancing. A group that has just been repaired goes to the
    /// first director that reports, and may move on in a moment.
    fn loads_steady_at(&self) -> BTreeMap<NodeId, BootNanos> {
        let mut steady_at: BTreeMap<_, BootNanos> = BTreeMap::new();
        for slot in self.board.slots {
            let Some(holder) = slot.holder else { continue };
            let latest = steady_at.entry(holder).or_default();
            if let Some(since) = self.placer.eligible_since(slot.group, holder) {
                *latest = since.after(BALANCE_AFTER).max(*latest);
            }
        }
        steady_at
    }

    /// When `node` will have been eligible for `delay`.
    pub(super) fn due(&self, slot: &PlacementSlot<'_>, node: NodeId, delay: Duration) -> BootNanos {
        self.placer.eligible_since(slot.group, node).unwrap_or(self.now).after(delay)
    }
}

fn preempt_delay(slot: &PlacementSlot<'_>) -> Duration {
    Duration::from_millis(slot.preempt_delay_ms().into())
}
