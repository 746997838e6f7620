//! The placement rules, in order of precedence.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Code, ConnectivityFault, GroupId, NodeId, Severity};

use super::candidacy::{Candidacy, Fitness};
use super::cloud::only_rival_can_attach;
use super::shares::Step;
use super::wait::Wait;
use super::{Cause, Comparison, Decision, Director, Placement, Slot};
use crate::timers::{AGREES_WITHIN, BALANCE_AFTER, YIELD_SETTLES};

/// Decides placement, and remembers since when each director has been eligible for each group. A
/// new leader starts with no history, so delays count from its election.
#[derive(Clone, Debug, Default)]
pub struct Placer {
    tenure: BTreeMap<(GroupId, NodeId), Tenure>,
    /// The yielded groups that have no holder, and when each was first seen in that state.
    yielded: BTreeMap<GroupId, BootNanos>,
    /// The best [`OwnHealth`] that each pinned director has had since the pin was set. If it gets
    /// worse, the group moves despite the pin. If the director was already impaired when the pin
    /// was set, the group stays.
    pinned_as: BTreeMap<(GroupId, NodeId), OwnHealth>,
    /// The pending decisions of the last round.
    pub(super) waits: BTreeMap<GroupId, Wait>,
}

/// How many groups each director holds. Pending handovers count as done, and shares do not count.
pub type Load = BTreeMap<NodeId, usize>;

/// A director's health for a group: whether it can program the whole group, and how many
/// connectivity faults it reports. The value does not depend on other directors. Greater is better.
type OwnHealth = (bool, Reverse<usize>);

/// Since when a director has been eligible with at least its current fitness.
#[derive(Clone, Copy, Debug)]
struct Tenure {
    fitness: Fitness,
    since: BootNanos,
}

impl Placer {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs one placement round, and returns its decisions. `now` must never decrease.
    pub fn place(
        &mut self,
        directors: &[Director<'_>],
        slots: &[Slot<'_>],
        leader: NodeId,
        now: BootNanos,
    ) -> Placement {
        let board = Board::new(directors, slots, leader);
        self.observe(&board, now);
        let (placement, waits) = Default::default();
        let Round { placement, waits, .. } =
            Round { board, placer: self, now, placement, waits }.run();
        self.waits = waits;
        placement
    }

    /// Since when `node` has been eligible for `group` with at least its current fitness.
    #[must_use]
    pub fn eligible_since(&self, group: GroupId, node: NodeId) -> Option<BootNanos> {
        self.tenure.get(&(group, node)).map(|tenure| tenure.since)
    }

    fn observe(&mut self, board: &Board<'_>, now: BootNanos) {
        let mut tenure = BTreeMap::new();
        for (index, slot) in board.slots.iter().enumerate() {
            for (director, candidacy) in board.directors.iter().zip(board.candidacies(index)) {
                if !candidacy.eligible() {
                    continue;
                }
                let key = (slot.group, director.node);
                let fitness = candidacy.fitness();
                let before = self.tenure.get(&key).filter(|tenure| fitness <= tenure.fitness);
                let since = before.map_or(now, |tenure| tenure.since);
                tenure.insert(key, Tenure { fitness, since });
            }
        }
        let best = |(index, slot): (usize, &Slot<'_>)| {
            let pin = (slot.group, slot.pin?);
            Some((pin, board.own_health(index, pin.1).max(self.pinned_as.get(&pin).copied())?))
        };
        self.pinned_as = board.slots.iter().enumerate().filter_map(best).collect();
        self.tenure = tenure;
        let is_yielded = |slot: &&Slot<'_>| slot.holder.is_none() && slot.cause == Cause::Yielded;
        let since = |group| (group, self.yielded.get(&group).copied().unwrap_or(now));
        self.yielded =
            board.slots.iter().filter(is_yielded).map(|slot| since(slot.group)).collect();
    }
}

/// The next holder of each of `slots`, if the current holder releases them now. `not` is the
/// current holder. The result omits shares, and groups that no other director can hold.
#[must_use]
pub fn successors(
    directors: &[Director<'_>],
    slots: &[Slot<'_>],
    leader: NodeId,
    load: Load,
    not: NodeId,
) -> BTreeMap<GroupId, NodeId> {
    let mut board = Board { load, ..Board::new(directors, slots, leader) };
    let mut next = BTreeMap::new();
    for (index, slot) in slots.iter().enumerate().filter(|(_, slot)| slot.owner.is_none()) {
        // A pin may be newer than the handover.
        let mut wanted = slot.pin.into_iter().chain(slot.handover);
        let asked = wanted.find(|to| *to != not && board.is_ready(index, *to));
        if let Some(to) = asked.or_else(|| board.best(index, |node, _| node != not)) {
            if asked.is_none() {
                board.moves(Some(not), to);
            }
            next.insert(slot.group, to);
        }
    }
    next
}

/// The directors, the groups, and each director's [`Candidacy`] for each group.
pub(super) struct Board<'a> {
    pub(super) directors: &'a [Director<'a>],
    pub(super) slots: &'a [Slot<'a>],
    leader: NodeId,
    comparison: Comparison<'a>,
    /// Indexed by slot, then by director. Computed on first use.
    candidacies: Vec<OnceCell<Vec<Candidacy>>>,
    load: Load,
}

impl<'a> Board<'a> {
    pub(super) fn new(
        directors: &'a [Director<'a>],
        slots: &'a [Slot<'a>],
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
        Self { directors, slots, leader, comparison, candidacies, load }
    }

    /// Each director's eligibility and rank for the slot, in the order of `directors`.
    pub(super) fn candidacies(&self, slot: usize) -> &[Candidacy] {
        self.candidacies[slot].get_or_init(|| self.comparison.candidacies(&self.slots[slot]))
    }

    pub(super) fn candidacy(&self, slot: usize, node: NodeId) -> Option<&Candidacy> {
        let director = self.directors.iter().position(|director| director.node == node)?;
        Some(&self.candidacies(slot)[director])
    }

    pub(super) fn eligible(&self, slot: usize, node: NodeId) -> bool {
        self.candidacy(slot, node).is_some_and(Candidacy::eligible)
    }

    /// Whether the director may take a lease from a holder that still serves. The director must be
    /// eligible, and must not lag too far behind the log.
    fn is_ready(&self, slot: usize, node: NodeId) -> bool {
        self.candidacy(slot, node).is_some_and(|found| found.severity() < Severity::Behind)
    }

    /// The director's [`OwnHealth`]. `None` while it has no report, or has not checked its routes.
    fn own_health(&self, slot: usize, node: NodeId) -> Option<OwnHealth> {
        let director = Director::find(self.directors, node)?;
        let matters = |lack: &&ConnectivityFault| self.slots[slot].is_hit_by(lack, director.name);
        let lacks = match &director.report?.ways {
            Some(ways) if ways.looking => return None,
            Some(ways) => ways.lacks.iter().filter(matters).count(),
            None => 0,
        };
        Some((!self.candidacy(slot, node)?.is_impaired(), Reverse(lacks)))
    }

    fn load(&self, node: NodeId) -> usize {
        self.load.get(&node).copied().unwrap_or(0)
    }

    fn candidates(&self, slot: usize) -> impl Iterator<Item = (NodeId, &Candidacy)> {
        let all = self.directors.iter().map(|director| director.node).zip(self.candidacies(slot));
        all.filter(|(_, candidacy)| candidacy.eligible())
    }

    /// The best holder for the group among the eligible directors that `among` accepts.
    pub(super) fn best(
        &self,
        slot: usize,
        among: impl Fn(NodeId, &Candidacy) -> bool,
    ) -> Option<NodeId> {
        let Slot { pin, holder, .. } = &self.slots[slot];
        let candidates = self.candidates(slot).filter(|(node, candidacy)| among(*node, candidacy));
        let rank = |(node, candidacy): &(NodeId, &Candidacy)| {
            (
                *pin == Some(*node) && self.is_ready(slot, *node),
                Reverse(candidacy.severity()),
                !candidacy.has(Code::ClientCheckFailedBefore),
                candidacy.fitness(),
                *holder == Some(*node),
                Reverse(self.load(*node)),
                *node != self.leader,
                Reverse(*node),
            )
        };
        candidates.max_by_key(rank).map(|(node, _)| node)
    }

    /// Whether a group is changing its holder, or will once the directors have checked the
    /// configuration. A move that waits for a delay, such as `preempt_delay_ms`, does not count.
    pub(super) fn has_pending_move(self) -> bool {
        let is_pending = |(index, slot): (usize, &Slot<'_>)| {
            let is_free = slot.over && slot.owner.is_none();
            slot.handover.is_some() || (is_free && self.candidates(index).next().is_some())
        };
        if self.slots.iter().enumerate().any(is_pending) {
            return true;
        }
        // Without a history, every delay has only just begun.
        let (placer, (now, placement, waits)) = (Placer::new(), Default::default());
        let round = Round { board: self, placer: &placer, now, placement, waits }.run();
        !round.placement.decisions.is_empty()
            || round.waits.values().any(|wait| wait.rival.is_some())
    }

    fn moves(&mut self, from: Option<NodeId>, to: NodeId) {
        if let Some(load) = from.and_then(|from| self.load.get_mut(&from)) {
            *load = load.saturating_sub(1);
        }
        *self.load.entry(to).or_default() += 1;
    }
}

/// The state of one call of [`Placer::place`].
struct Round<'a> {
    board: Board<'a>,
    placer: &'a Placer,
    now: BootNanos,
    placement: Placement,
    waits: BTreeMap<GroupId, Wait>,
}

impl Round<'_> {
    fn run(mut self) -> Self {
        let slots = self.board.slots;
        for (index, slot) in slots.iter().enumerate() {
            if !self.may_be_granted(slot) {
                continue;
            }
            if let Some(owner) = slot.owner {
                self.share(index, slot, owner);
            } else if slot.over {
                self.grant(index, slot);
            } else if let Some(holder) = slot.holder {
                self.keep_or_hand_over(index, slot, holder);
            }
        }
        let under_way = slots.iter().any(|slot| !slot.over && slot.handover.is_some());
        if self.placement.decisions.is_empty() && !under_way {
            self.balance();
        }
        self
    }

    fn share(&mut self, index: usize, slot: &Slot<'_>, owner: NodeId) {
        let group = slot.group;
        let agrees_by = self.due(slot, owner, AGREES_WITHIN);
        match self.board.step(index) {
            Step::Stay => {}
            Step::Disagrees if self.now < agrees_by => self.wake_at(Some(agrees_by)),
            Step::Join | Step::Disagrees => {
                let cause = if slot.holder.is_some() { Cause::Expired } else { slot.cause };
                self.placement.decisions.push(Decision::Grant { group, to: owner, cause });
            }
            Step::Leave { to, cause } => {
                if !self.board.eligible(index, owner) || self.has_waited(slot, Some(to), cause) {
                    self.placement.decisions.push(Decision::Handover { group, to, cause });
                }
            }
        }
    }

    /// False while a new or yielded group has to stay free.
    fn may_be_granted(&mut self, slot: &Slot<'_>) -> bool {
        let yielded = self.placer.yielded.get(&slot.group).map(|since| since.after(YIELD_SETTLES));
        if let Some(at) = yielded.filter(|at| self.now < *at) {
            self.wake_at(Some(at));
            return false;
        }
        let is_new = slot.holder.is_none() && slot.cause == Cause::Created;
        !is_new || self.has_waited(slot, None, Cause::Created)
    }

    fn grant(&mut self, index: usize, slot: &Slot<'_>) {
        let Some(to) = self.board.best(index, |_, _| true) else { return };
        // If the log still names a holder, there was no release: the lease expired.
        let cause = if slot.holder.is_some() { Cause::Expired } else { slot.cause };
        self.board.moves(None, to);
        self.placement.decisions.push(Decision::Grant { group: slot.group, to, cause });
    }

    fn keep_or_hand_over(&mut self, index: usize, slot: &Slot<'_>, holder: NodeId) {
        if slot.handover.is_some_and(|to| self.board.eligible(index, to)) {
            return;
        }
        let Some(own) = self.board.candidacy(index, holder).cloned() else { return };
        // An unreachable holder can't be asked to hand over. It keeps its lease while it renews.
        let Some((to, cause)) = (match why_not(&own) {
            Some(Unfit::Silent) => None,
            Some(Unfit::Because(cause)) => {
                let serves =
                    own.bars().all(|bar| matches!(bar.code, Code::Drained | Code::Lagging));
                let will_do =
                    |node, _: &_| node != holder && (!serves || self.board.is_ready(index, node));
                self.board.best(index, will_do).map(|to| (to, cause))
            }
            None => self.better(index, slot, holder, &own).filter(|(to, cause)| {
                *cause == Cause::Moved || self.has_waited(slot, Some(*to), *cause)
            }),
        }) else {
            return;
        };
        self.board.moves(Some(holder), to);
        self.placement.decisions.push(Decision::Handover { group: slot.group, to, cause });
    }

    /// Whether a new group may be granted, or a held group may move to `rival`: see [`Wait`].
    fn has_waited(&mut self, slot: &Slot<'_>, rival: Option<NodeId>, cause: Cause) -> bool {
        let wait = Wait::new(self.placer.waits.get(&slot.group), rival, slot.revision, self.now);
        self.waits.insert(slot.group, wait);
        let is_over = wait.is_over(self.board.directors, slot, cause, self.now);
        self.wake_at((!is_over).then_some(wait.until));
        is_over
    }

    /// The director, if any, that should take over the group even though the holder is eligible.
    fn better(
        &mut self,
        index: usize,
        slot: &Slot<'_>,
        holder: NodeId,
        own: &Candidacy,
    ) -> Option<(NodeId, Cause)> {
        let pin = slot.pin.filter(|pin| self.board.is_ready(index, *pin));
        let pinned_as = self.placer.pinned_as.get(&(slot.group, holder));
        let has_worsened =
            |before: &_| self.board.own_health(index, holder).is_some_and(|now| now < *before);
        let is_free = pin.is_none() || pinned_as.is_some_and(has_worsened);
        if let Some(sounder) = self.board.best(index, |node, rival| {
            rival.severity() < own.severity()
                && (is_free || only_rival_can_attach(own, rival))
                && self.board.may_take_back(index, node, own)
        }) {
            return Some((sounder, Cause::Unserviceable));
        }
        if pin.is_none_or(|pin| pin == holder)
            && let Some(to) = self.board.replacement_for_clients(index, own)
        {
            return Some((to, Cause::ClientCheckFailed));
        }
        if let Some(pin) = pin {
            return (pin != holder).then_some((pin, Cause::Moved));
        }
        if !slot.preempt() {
            return None;
        }
        let delay = preempt_delay(slot);
        let may_preempt =
            |rival: &Candidacy| !slot.paused || (own.has_lost_link() && !rival.has_lost_link());
        let higher = |node, rival: &Candidacy| {
            may_preempt(rival)
                && rival.fitness() > own.fitness()
                && self.board.may_take_back(index, node, own)
        };
        let due = |node| self.due(slot, node, delay);
        let to = self.board.best(index, |node, rival| higher(node, rival) && due(node) <= self.now);
        if to.is_none() {
            let candidates =
                self.board.candidates(index).filter(|(node, rival)| higher(*node, rival));
            let next = candidates.map(|(node, _)| due(node)).min();
            self.wake_at(next);
        }
        to.map(|to| (to, Cause::Preempted))
    }

    /// Moves one group between the two directors whose loads differ most. They must differ by at
    /// least two: 3 and 1 become 2 and 2, but 2 and 1 would swap for ever.
    fn balance(&mut self) {
        let mut best: Option<(usize, usize, NodeId)> = None;
        let mut next: Option<BootNanos> = None;
        let steady_at = self.loads_steady_at();
        for (index, slot) in self.board.slots.iter().enumerate() {
            let pinned = slot.pin.is_some_and(|pin| self.board.eligible(index, pin));
            let Some(holder) = slot.holder.filter(|_| !slot.over) else { continue };
            if slot.owner.is_some()
                || !slot.preempt()
                || slot.members.iter().any(|(_, instance)| !instance.rebalance)
                || slot.paused
                || pinned
                || !self.board.eligible(index, holder)
            {
                continue;
            }
            let Some(own) = self.board.candidacy(index, holder) else { continue };
            for (node, candidacy) in self.board.candidates(index) {
                let gap = self.board.load(holder).saturating_sub(self.board.load(node));
                let is_equal = candidacy.fitness() == own.fitness();
                if gap < 2 || !is_equal || !self.board.may_take_back(index, node, own) {
                    continue;
                }
                let due = self.due(slot, node, preempt_delay(slot).max(BALANCE_AFTER));
                let due = due.max(steady_at[&holder]);
                if due > self.now {
                    next = Some(next.map_or(due, |next| next.min(due)));
                } else if best.is_none_or(|(widest, ..)| gap > widest) {
                    best = Some((gap, index, node));
                }
            }
        }
        if let Some((_, index, to)) = best {
            let (slot, cause) = (&self.board.slots[index], Cause::Balanced);
            if self.has_waited(slot, Some(to), cause) {
                self.placement.decisions.push(Decision::Handover { group: slot.group, to, cause });
            }
        } else {
            self.wake_at(next);
        }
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
    fn due(&self, slot: &Slot<'_>, node: NodeId, delay: Duration) -> BootNanos {
        self.placer.eligible_since(slot.group, node).unwrap_or(self.now).after(delay)
    }

    fn wake_at(&mut self, at: Option<BootNanos>) {
        let wake = &mut self.placement.wake;
        *wake = [*wake, at].into_iter().flatten().min();
    }
}

fn preempt_delay(slot: &Slot<'_>) -> Duration {
    Duration::from_millis(slot.preempt_delay_ms().into())
}

pub(super) enum Unfit {
    Silent,
    Because(Cause),
}

/// Why a holder should give up its lease, or `None` if it is still eligible.
pub(super) fn why_not(holder: &Candidacy) -> Option<Unfit> {
    if holder.has(Code::MemberUnreachable) {
        return Some(Unfit::Silent);
    }
    let code = holder.bars().next()?.code;
    let causes = [
        (Code::Drained, Cause::Drained),
        (Code::Stopping, Cause::Stopped),
        (Code::Yielding, Cause::Yielded),
    ];
    let cause = causes.into_iter().find(|(known, _)| *known == code);
    Some(Unfit::Because(cause.map_or(Cause::Unserviceable, |(_, cause)| cause)))
}
