//! The placement rules, in order of precedence.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{BootNanos, ConnectivityFault, GroupId, NodeId};

use super::contest::Contest;
use super::shares::{AGREES_WITHIN, Step};
use super::standing::{Bar, Soundness, Standing};
use super::{Cause, Decision, Director, Placement, Reach, Slot};

/// How long a director must have been eligible before groups move to it just to balance the load.
/// The delay keeps VIPs away from a flapping director.
pub const BALANCE_AFTER: Duration = Duration::from_secs(10);

/// How long a group stays free after it was yielded to a foreign master.
const YIELD_SETTLES: Duration = Duration::from_secs(1);

/// How long a new group waits for directors that have not finished their first checks. The first
/// choice matters. Without preemption, the first holder keeps the group. With tracking, a group
/// that is placed too early might have to move again at once.
const FIRST_RESULTS: Duration = Duration::from_secs(3);

/// How long a new group with preemption waits for first checks. This wait is shorter, because a
/// wrong choice costs only one move. Also, the VIPs may already have been in service under another
/// name.
const FIRST_RESULTS_PREEMPTING: Duration = Duration::from_secs(1);

/// Decides placement, and remembers since when each director has been eligible for each group. A
/// new leader starts with no history, so delays count from its election.
#[derive(Clone, Debug, Default)]
pub struct Placer {
    tenure: BTreeMap<(GroupId, NodeId), Tenure>,
    /// The yielded groups that have no holder, and when each was first seen in that state.
    yielded: BTreeMap<GroupId, BootNanos>,
    /// The new groups that wait for first check results, and when each group was first seen.
    fresh: BTreeMap<GroupId, BootNanos>,
    /// The best [`Condition`] that each pinned director has had since the pin was set. If the
    /// condition gets worse, the group moves despite the pin. If the director was already impaired
    /// when the pin was set, the group stays.
    pinned_as: BTreeMap<(GroupId, NodeId), Condition>,
    /// The pending moves of the last round. In each, the current holder still serves.
    pub(super) contests: BTreeMap<GroupId, Contest>,
}

/// A director's health for a group: whether it can program the whole group, and how many
/// connectivity faults it reports. The value does not depend on other directors. Greater is better.
type Condition = (bool, Reverse<usize>);

/// Since when a director has been eligible with at least its current fitness.
#[derive(Clone, Copy, Debug)]
struct Tenure {
    fitness: (Soundness, u8),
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
        let (placement, contests) = Default::default();
        let Round { placement, contests, .. } =
            Round { board, placer: self, now, placement, contests }.run();
        self.contests = contests;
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
            for (director, standing) in board.directors.iter().zip(board.standings(index)) {
                if !standing.eligible() {
                    continue;
                }
                let key = (slot.group, director.node);
                let fitness = standing.fitness();
                let before = self.tenure.get(&key).filter(|tenure| fitness <= tenure.fitness);
                let since = before.map_or(now, |tenure| tenure.since);
                tenure.insert(key, Tenure { fitness, since });
            }
        }
        let best = |(index, slot): (usize, &Slot<'_>)| {
            let pin = (slot.group, slot.pin?);
            Some((pin, board.condition(index, pin.1).max(self.pinned_as.get(&pin).copied())?))
        };
        self.pinned_as = board.slots.iter().enumerate().filter_map(best).collect();
        self.tenure = tenure;
        let free = |slot: &Slot<'_>, cause| slot.holder.is_none() && slot.cause == cause;
        let yielded = |slot: &Slot<'_>| free(slot, Cause::Yielded);
        self.yielded = seen(&self.yielded, board.slots, yielded, now);
        let fresh = |slot: &Slot<'_>| {
            free(slot, Cause::Created)
                && (!slot.preempt() || slot.tracks() || slot.is_probed_by(board.directors))
        };
        self.fresh = seen(&self.fresh, board.slots, fresh, now);
    }
}

/// The groups that match `predicate`, each with the time when it first matched.
fn seen(
    before: &BTreeMap<GroupId, BootNanos>,
    slots: &[Slot<'_>],
    predicate: impl Fn(&Slot<'_>) -> bool,
    now: BootNanos,
) -> BTreeMap<GroupId, BootNanos> {
    let matching = slots.iter().filter(|slot| predicate(slot)).map(|slot| slot.group);
    matching.map(|group| (group, before.get(&group).copied().unwrap_or(now))).collect()
}

/// The next holder of each of `groups`, if the current holder releases them now. `not` is the
/// current holder. The result omits shares, and groups that no other director can hold.
#[must_use]
pub fn successors(
    directors: &[Director<'_>],
    slots: &[Slot<'_>],
    leader: NodeId,
    groups: &BTreeSet<GroupId>,
    not: NodeId,
) -> BTreeMap<GroupId, NodeId> {
    let mut board = Board::new(directors, slots, leader);
    let mut next = BTreeMap::new();
    let passes_on = |slot: &Slot<'_>| slot.owner.is_none() && groups.contains(&slot.group);
    for (index, slot) in slots.iter().enumerate().filter(|(_, slot)| passes_on(slot)) {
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

/// The directors, the groups, and each director's [`Standing`] for each group.
pub(super) struct Board<'a> {
    pub(super) directors: &'a [Director<'a>],
    pub(super) slots: &'a [Slot<'a>],
    leader: NodeId,
    reach: Reach<'a>,
    /// Indexed by slot, then by director. Computed on first use.
    standings: Vec<OnceCell<Vec<Standing>>>,
    /// How many groups each director holds. Pending handovers count as done, and shares do not
    /// count.
    load: BTreeMap<NodeId, usize>,
}

impl<'a> Board<'a> {
    pub(super) fn new(
        directors: &'a [Director<'a>],
        slots: &'a [Slot<'a>],
        leader: NodeId,
    ) -> Self {
        let standings = slots.iter().map(|_| OnceCell::new()).collect();
        let reach = Reach::of(directors, slots);
        let mut load = BTreeMap::new();
        for slot in slots.iter().filter(|slot| !slot.over && slot.owner.is_none()) {
            if let Some(node) = slot.handover.or(slot.holder) {
                *load.entry(node).or_default() += 1;
            }
        }
        Self { directors, slots, leader, reach, standings, load }
    }

    /// Each director's eligibility and rank for the slot, in the order of `directors`.
    pub(super) fn standings(&self, slot: usize) -> &[Standing] {
        self.standings[slot].get_or_init(|| self.reach.standings(&self.slots[slot]))
    }

    pub(super) fn standing(&self, slot: usize, node: NodeId) -> Option<&Standing> {
        let director = self.directors.iter().position(|director| director.node == node)?;
        Some(&self.standings(slot)[director])
    }

    pub(super) fn eligible(&self, slot: usize, node: NodeId) -> bool {
        self.standing(slot, node).is_some_and(Standing::eligible)
    }

    /// Whether the director may take a lease from a holder that still serves. The director must be
    /// eligible, and must not lag too far behind the log.
    fn is_ready(&self, slot: usize, node: NodeId) -> bool {
        self.standing(slot, node)
            .is_some_and(|standing| standing.eligible() && standing.soundness > Soundness::Behind)
    }

    /// The director's [`Condition`]. `None` while it has no report, or has not checked its routes.
    fn condition(&self, slot: usize, node: NodeId) -> Option<Condition> {
        let director = Director::find(self.directors, node)?;
        let matters = |lack: &&ConnectivityFault| self.slots[slot].is_hit_by(lack, director.name);
        let lacks = match &director.report?.ways {
            Some(ways) if ways.looking => return None,
            Some(ways) => ways.lacks.iter().filter(matters).count(),
            None => 0,
        };
        Some((self.standing(slot, node)?.soundness > Soundness::Impaired, Reverse(lacks)))
    }

    fn load(&self, node: NodeId) -> usize {
        self.load.get(&node).copied().unwrap_or(0)
    }

    fn candidates(&self, slot: usize) -> impl Iterator<Item = (NodeId, &Standing)> {
        let all = self.directors.iter().map(|director| director.node).zip(self.standings(slot));
        all.filter(|(_, standing)| standing.eligible())
    }

    /// The best holder for the group among the eligible directors that `among` accepts.
    pub(super) fn best(
        &self,
        slot: usize,
        among: impl Fn(NodeId, &Standing) -> bool,
    ) -> Option<NodeId> {
        let Slot { pin, holder, .. } = &self.slots[slot];
        let candidates = self.candidates(slot).filter(|(node, standing)| among(*node, standing));
        let rank = |(node, standing): &(NodeId, &Standing)| {
            (
                *pin == Some(*node) && self.is_ready(slot, *node),
                standing.fitness(),
                *holder == Some(*node),
                Reverse(self.load(*node)),
                *node != self.leader,
                Reverse(*node),
            )
        };
        candidates.max_by_key(rank).map(|(node, _)| node)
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
    contests: BTreeMap<GroupId, Contest>,
}

impl Round<'_> {
    fn run(mut self) -> Self {
        let slots = self.board.slots;
        for (index, slot) in slots.iter().enumerate() {
            if let Some(later) = self.not_before(slot) {
                self.wake_at(Some(later));
            } else if let Some(owner) = slot.owner {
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
                if !self.board.eligible(index, owner) || self.is_decided(slot, owner, to, cause) {
                    self.placement.decisions.push(Decision::Handover { group, to, cause });
                }
            }
        }
    }

    /// The earliest time at which a free group may be granted, if that time is in the future.
    fn not_before(&self, slot: &Slot<'_>) -> Option<BootNanos> {
        // Wait after a yield: the leader learns of the foreign master only from a director's
        // report.
        let yielded = self.placer.yielded.get(&slot.group).map(|since| since.after(YIELD_SETTLES));
        let is_awaited =
            |director: &Director<'_>| director.is_undecided(slot.revision) && !director.drained;
        let probes = || slot.is_probed_by(self.board.directors);
        let undecided = || self.board.directors.iter().any(is_awaited) || probes();
        let fresh = self.placer.fresh.get(&slot.group).filter(|_| undecided());
        let wait =
            || if slot.preempt() && !probes() { FIRST_RESULTS_PREEMPTING } else { FIRST_RESULTS };
        yielded.or_else(|| fresh.map(|since| since.after(wait()))).filter(|at| self.now < *at)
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
        let Some(own) = self.board.standing(index, holder).cloned() else { return };
        // An unreachable holder can't be asked to hand over. It keeps its lease while it renews.
        let Some((to, cause)) = (match why_not(&own) {
            Some(Unfit::Silent) => None,
            Some(Unfit::Because(cause)) => {
                let serves = own.bars.iter().all(|bar| matches!(bar, Bar::Drained | Bar::Lags(_)));
                let will_do =
                    |node, _: &_| node != holder && (!serves || self.board.is_ready(index, node));
                self.board.best(index, will_do).map(|to| (to, cause))
            }
            None => self.better(index, slot, holder, &own).filter(|(to, cause)| {
                *cause == Cause::Moved || self.is_decided(slot, holder, *to, *cause)
            }),
        }) else {
            return;
        };
        self.board.moves(Some(holder), to);
        self.placement.decisions.push(Decision::Handover { group: slot.group, to, cause });
    }

    /// Whether the group may move to a director that ranks above its holder: see [`Contest`].
    fn is_decided(&mut self, slot: &Slot<'_>, holder: NodeId, to: NodeId, cause: Cause) -> bool {
        let before = self.placer.contests.get(&slot.group);
        let contest = Contest::new(before, to, slot.revision, self.now);
        self.contests.insert(slot.group, contest);
        let is_decided = contest.is_decided(self.board.directors, holder, cause, self.now);
        self.wake_at((!is_decided).then_some(contest.until));
        is_decided
    }

    /// The director, if any, that should take over the group even though the holder is eligible.
    fn better(
        &mut self,
        index: usize,
        slot: &Slot<'_>,
        holder: NodeId,
        own: &Standing,
    ) -> Option<(NodeId, Cause)> {
        let pin = slot.pin.filter(|pin| self.board.is_ready(index, *pin));
        let pinned_as = self.placer.pinned_as.get(&(slot.group, holder));
        let has_worsened =
            |before: &_| self.board.condition(index, holder).is_some_and(|now| now < *before);
        if (pin.is_none() || pinned_as.is_some_and(has_worsened))
            && let Some(sounder) =
                self.board.best(index, |_, rival| rival.soundness > own.soundness)
        {
            return Some((sounder, Cause::Unserviceable));
        }
        if let Some(pin) = pin {
            return (pin != holder).then_some((pin, Cause::Moved));
        }
        if !slot.preempt() {
            return None;
        }
        let delay = preempt_delay(slot);
        let higher = |standing: &Standing| standing.fitness() > own.fitness();
        let due = |node| self.due(slot, node, delay);
        let to = self.board.best(index, |node, rival| higher(rival) && due(node) <= self.now);
        if to.is_none() {
            let candidates = self.board.candidates(index).filter(|(_, rival)| higher(rival));
            let next = candidates.map(|(node, _)| due(node)).min();
            self.wake_at(next);
        }
        to.map(|to| (to, Cause::Preempted))
    }

    /// Moves one group between the two directors whose loads differ most. They must differ by at
    /// least two: 3 and 1 become 2 and 2, but 2 and 1 would swap for ever.
    fn balance(&mut self) {
        let mut best: Option<(usize, usize, NodeId, NodeId)> = None;
        let mut next: Option<BootNanos> = None;
        for (index, slot) in self.board.slots.iter().enumerate() {
            let pinned = slot.pin.is_some_and(|pin| self.board.eligible(index, pin));
            let Some(holder) = slot.holder.filter(|_| !slot.over) else { continue };
            if slot.owner.is_some()
                || !slot.preempt()
                || pinned
                || !self.board.eligible(index, holder)
            {
                continue;
            }
            let held_with = self.board.standing(index, holder).map(Standing::fitness);
            for (node, standing) in self.board.candidates(index) {
                let gap = self.board.load(holder).saturating_sub(self.board.load(node));
                if gap < 2 || Some(standing.fitness()) != held_with {
                    continue;
                }
                let due = self.due(slot, node, preempt_delay(slot).max(BALANCE_AFTER));
                if due > self.now {
                    next = Some(next.map_or(due, |next| next.min(due)));
                } else if best.is_none_or(|(widest, ..)| gap > widest) {
                    best = Some((gap, index, holder, node));
                }
            }
        }
        if let Some((_, index, holder, to)) = best {
            let (slot, cause) = (&self.board.slots[index], Cause::Balanced);
            if self.is_decided(slot, holder, to, cause) {
                self.placement.decisions.push(Decision::Handover { group: slot.group, to, cause });
            }
        } else {
            self.wake_at(next);
        }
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
pub(super) fn why_not(holder: &Standing) -> Option<Unfit> {
    let cause = |bar: &Bar| match bar {
        Bar::Unheard => Unfit::Silent,
        Bar::Drained => Unfit::Because(Cause::Drained),
        Bar::Stopping => Unfit::Because(Cause::Stopped),
        Bar::Yields(_) => Unfit::Because(Cause::Yielded),
        Bar::Witness
        | Bar::InterfaceDown(_)
        | Bar::Neighbours(_)
        | Bar::Fault(_)
        | Bar::Unable(_)
        | Bar::NoWay(_)
        | Bar::Lags(_) => Unfit::Because(Cause::Unserviceable),
    };
    let silent = holder.bars.iter().find(|bar| **bar == Bar::Unheard);
    silent.or(holder.bars.first()).map(cause)
}
