//! Gives each director a turn while a group's client check fails.
//! docs/reference/placement.md has the rules.
//!
//! Placement reads the group's [`ClientRecord`], and has no timer of its own for it. The leader
//! advances the records with [`review_client_records`], and commits a change before it acts on it.

use std::borrow::Cow;
use std::time::Duration;

use leasehold_model::{Backoff, Code, Condition, GroupId, NodeId, Problem, Severity, TrackedItem};
use leasehold_raft_core::state::{ClientRecord, ClientRecords};

use super::board::Board;
use super::clients::may_help;
use super::rank::Rank;
use super::{Clients, Director, PlacementSlot, span};
use crate::placement::timers::{CLIENT_RETURN_WAIT, CLIENT_ROUND_WAIT, CLIENT_UNCHECKED_FOR};

/// The group's record. While none can be stored, the directors that lost the group make up a single
/// round, which is forgotten once the check is steady. They return only if the holder fails.
fn record_of<'a>(members: &[Director<'a>], slot: &PlacementSlot<'a>) -> Cow<'a, ClientRecord> {
    let Some(stored) = slot.client_record else {
        let is_over = Clients::of(members, slot).is_some_and(|clients| clients.was_steady());
        let failed = slot.client_check_failures.iter().copied().filter(|_| !is_over).collect();
        let delays_return = !slot.client_check_failures.is_empty();
        return Cow::Owned(ClientRecord { failed, delays_return, ..ClientRecord::default() });
    };
    Cow::Borrowed(stored)
}

impl PlacementSlot<'_> {
    pub(super) fn has_client_check(&self) -> bool {
        self.members.iter().any(|(_, instance)| instance.client_check.is_some())
    }
}

/// The condition of a standby that has lost the group in the latest round.
pub(super) fn recent_failure<'a>(
    members: &[Director<'a>],
    node: NodeId,
    slot: &PlacementSlot<'a>,
) -> Option<Condition> {
    let has_failed = slot.holder != Some(node)
        && slot.client_check_failures.contains(&node)
        && record_of(members, slot).failed.contains(&node);
    let (instance, _) = slot.members.first().filter(|_| has_failed)?;
    let why = match slot.has_client_check() {
        true => "the client check failed when it last held the instance".into(),
        false => Problem::new(
            "its firewall dropped the balanced connections when it last held the instance",
            format!(
                "let it forward them, as `leasehold doctor` there says, try it with `leasehold move \
                 {instance} --to {}`, and then run `leasehold unpin {instance}`",
                Director::name_of(members, node)
            ),
        ),
    };
    Some(Condition::new(Code::ClientCheckFailedBefore, why))
}

/// Whether an item that the group tracks fails on the director, or has only just changed its result.
/// That explains a failure of the client check, which notices a repair later than the item does.
fn has_ailing_check(director: &Director<'_>, slot: &PlacementSlot<'_>) -> bool {
    let Some(report) = director.report else { return false };
    let of_group = slot.tracking_of_group(director.name);
    slot.members.iter().any(|(name, instance)| {
        let own = instance.tracking_at(director.name);
        let is_tracked = |item: TrackedItem<'_>| {
            of_group.iter().chain([&own]).any(|tracking| item.entry_in(tracking).is_some())
        };
        let warning = report.conditions.find(Some(name), Code::TrackingWarning);
        warning.is_some_and(|found| found.severity > Severity::Notice)
            || report.items.iter().any(|(key, result)| {
                !result.is_steady && TrackedItem::find(slot.config, key).is_some_and(is_tracked)
            })
    })
}

/// A sentence to append to the holder's failure, if the record keeps the group there.
pub(super) fn why_it_stays(slot: &PlacementSlot<'_>) -> Option<String> {
    let record = slot.client_record.filter(|record| record.failed.len() > 1)?;
    if record.last_passed.is_none() {
        return Some(". It has never passed, so each director gets only one turn".to_owned());
    }
    let wait = span(u64::try_from(round_wait(record)?.as_millis()).ok()?);
    Some(format!(". It failed on the other directors too, which get another turn within {wait}"))
}

fn round_wait(record: &ClientRecord) -> Option<Duration> {
    record.is_between_rounds.then(|| nth_delay(CLIENT_ROUND_WAIT, record.failed_rounds))
}

fn return_wait(record: &ClientRecord) -> Option<Duration> {
    record.delays_return.then(|| nth_delay(CLIENT_RETURN_WAIT, record.setbacks))
}

fn nth_delay(waits: Backoff, count: u32) -> Duration {
    waits.delay(count.saturating_sub(1))
}

/// The records that have to change, and the time until the next wait ends. `age_of` returns for how
/// long a group's record and lease have been unchanged.
pub(crate) fn review_client_records(
    members: &[Director<'_>],
    slots: &[PlacementSlot<'_>],
    leader: NodeId,
    age_of: impl Fn(GroupId) -> Duration,
) -> (ClientRecords, Option<Duration>) {
    let mut changed = ClientRecords::new();
    let mut waits = Vec::new();
    let mut board = None;
    for (index, slot) in slots.iter().enumerate() {
        let has_check = slot.members.iter().any(|(_, instance)| instance.client_check.is_some());
        let is_held = slot.handover.is_none() && slot.owner.is_none();
        if !has_check || !is_held {
            continue;
        }
        let Some(clients) = Clients::of(members, slot) else { continue };
        let board = board.get_or_insert_with(|| Board::new(members, slots, leader));
        let age = age_of(slot.group);
        let next = board.next_record(index, &clients, age);
        let unchecked = (!next.failed.is_empty()).then_some(CLIENT_UNCHECKED_FOR);
        let ends = [round_wait(&next), return_wait(&next), unchecked].into_iter().flatten();
        waits.extend(ends.filter(|end| *end > age).map(|end| end.saturating_sub(age)));
        if next != slot.client_record.cloned().unwrap_or_default() {
            changed.insert(slot.group, next);
        }
    }
    (changed, waits.into_iter().min())
}

impl Board<'_> {
    /// The director that should take over because the holder fails the client check.
    pub(super) fn replacement_for_clients(&self, index: usize, own: &Rank) -> Option<NodeId> {
        let slot = &self.slots[index];
        Clients::of(self.directors, slot).filter(Clients::calls_for_move)?;
        let record = record_of(self.directors, slot);
        self.next_in_round(index, &record).or_else(|| {
            let target = match record.last_passed {
                Some(last) => record.is_between_rounds.then_some(last),
                // The check may be mistyped, and clients may have been served before it moved them.
                None => record.began_on,
            }?;
            // The check has failed everywhere, so it does not overrule health and tracking.
            self.best_helper(index, |node, rival| node == target && !own.is_favoured_over(rival))
        })
    }

    /// Whether `node` may take the group from the eligible holder, whose rank is `own`. After a
    /// failure that only a holder can show, a priority is no reason to risk another outage.
    pub(super) fn may_take_back(&self, index: usize, node: NodeId, own: &Rank) -> bool {
        let (slot, Some(rival)) = (&self.slots[index], self.rank(index, node)) else {
            return false;
        };
        let is_repaired = || {
            !slot.is_unproven(node)
                && !rival.failed_client_check
                && Director::find(self.directors, node)
                    .is_some_and(|own| !has_ailing_check(own, slot))
        };
        if !slot.client_check_failures.contains(&node) || is_repaired() {
            return !rival.access.failed_long_ago || rival.is_favoured_over(own);
        }
        rival.is_favoured_over(own)
            && (own.is_impaired || !record_of(self.directors, slot).delays_return)
    }

    fn next_in_round(&self, index: usize, record: &ClientRecord) -> Option<NodeId> {
        self.best_helper(index, |node, _| !record.failed.contains(&node))
    }

    /// The best standby that `among` accepts, and on which clients might be served.
    pub(super) fn best_helper(
        &self,
        index: usize,
        among: impl Fn(NodeId, &Rank) -> bool,
    ) -> Option<NodeId> {
        self.best(index, |node, rank| {
            self.slots[index].holder != Some(node)
                && among(node, rank)
                && Director::find(self.directors, node).is_some_and(|rival| may_help(rival, rank))
        })
    }

    fn next_record(&self, index: usize, clients: &Clients<'_, '_>, age: Duration) -> ClientRecord {
        let slot = &self.slots[index];
        let holder = clients.holder.node;
        // An earlier version has not stored where the check passed. It may be where it failed first.
        let mut record = slot.client_record.cloned().unwrap_or_else(|| ClientRecord {
            last_passed: slot.client_check_failures.first().copied(),
            ..record_of(self.directors, slot).into_owned()
        });
        if clients.was_steady() || (!clients.is_checked() && age >= CLIENT_UNCHECKED_FOR) {
            record.failed.clear();
            (record.failed_rounds, record.is_between_rounds) = (0, false);
            record.last_passed = clients.was_steady().then_some(holder).or(record.last_passed);
        }
        record.delays_return = return_wait(&record).is_some_and(|wait| age < wait);
        // It returns only once, so that an operator's `move` lasts.
        record.began_on.take_if(|first| *first == holder && record.failed.len() > 1);
        let has_failed = clients.has_failed();
        if has_failed && !has_ailing_check(clients.holder, slot) {
            record.unproven.insert(holder);
        } else if !has_failed && clients.has_passed() {
            record.unproven.remove(&holder);
        }
        if has_failed && !slot.paused {
            if round_wait(&record).is_some_and(|wait| age >= wait) {
                record.failed.clear();
                record.is_between_rounds = false;
            }
            if record.failed.is_empty() && record.last_passed.is_none() {
                record.began_on = Some(holder);
            }
            record.failed.insert(holder);
            self.end_turn(index, holder, &mut record);
        } else if clients.has_passed() {
            record.last_passed = Some(holder);
            if (record.delays_return || record.setbacks > 0)
                && !self.may_favour_loser(index, holder)
            {
                (record.setbacks, record.delays_return) = (0, false);
            }
        }
        record
    }

    /// Advances the record of a group whose holder has failed.
    fn end_turn(&self, index: usize, holder: NodeId, record: &mut ClientRecord) {
        let Some(own) = self.rank(index, holder) else { return };
        if self.next_in_round(index, record).is_some() {
            let worse = self.best_helper(index, |_, rival| own.is_favoured_over(rival));
            if worse.is_some() && !record.delays_return {
                (record.setbacks, record.delays_return) = (record.setbacks.saturating_add(1), true);
            }
        } else if record.failed.len() > 1 {
            (record.setbacks, record.delays_return) = (0, false);
            if record.last_passed.is_some() && !record.is_between_rounds {
                record.failed_rounds = record.failed_rounds.saturating_add(1);
                record.is_between_rounds = true;
            }
        }
    }

    /// Whether health or tracking favours a director that has lost the group, or that is unknown.
    fn may_favour_loser(&self, index: usize, holder: NodeId) -> bool {
        let known = |node| self.rank(index, node).filter(|found| !found.is_silent);
        self.slots[index].client_check_failures.iter().any(|loser| {
            known(*loser).zip(known(holder)).is_none_or(|(loser, own)| loser.is_favoured_over(own))
        })
    }
}
