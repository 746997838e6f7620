//! Sends each standby a snapshot of each held group, and the changes from its beginning on.
//!
//! A standby has one call at a time. After any doubt, a group begins with a new snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_dataplane_core::connection::{Id, Record, decode};
use leasehold_model::{Backoff, BootNanos, Epoch, GroupId, NodeId};

use super::{Answer, Copies, Position, TimeWaits};

/// The most records of snapshots in a call. With the rest, a call stays below gRPC's 4 MiB.
const SNAPSHOT_SLICE: usize = 4096;
/// A call takes no further closed connections once it has this many bytes of them.
const TIME_WAIT_BYTES: usize = 512 << 10;
/// A standby that lacks more changes begins anew.
const QUEUED_BYTES_MAX: usize = 2 << 20;

/// A standby refuses a snapshot until its log has the lease, which is soon.
const RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_secs(1));

/// A copy is not current if a call takes longer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);

/// For this long, a holder that had no copy takes what the standbys know. Later, most of that has closed.
const ASKS_FOR: Duration = Duration::from_secs(10);

/// What a call carries for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub group: GroupId,
    pub epoch: Epoch,
    /// Grows with each snapshot that the holder begins.
    pub snapshot: u64,
    /// Counts the parts since the snapshot began, from 0.
    pub sequence: u64,
    pub records: Vec<u8>,
    pub time_waits: Vec<TimeWaits>,
    pub ends_snapshot: bool,
    /// The standby is to return the records that it has beyond the snapshot.
    pub asks_for_rest: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Answered(Answer),
    Failed,
    /// The standby's release keeps no copies.
    Unsupported,
}

#[derive(Debug, Default)]
pub(super) struct Standby {
    pub(super) incarnation: u64,
    feeds: BTreeMap<GroupId, Feed>,
    queued_bytes: usize,
    /// When the running call began.
    called_at: Option<BootNanos>,
    pub(super) is_unsupported: bool,
    pub(super) behind_since: Option<BootNanos>,
}

/// What a standby has got of one group.
#[derive(Debug, Default)]
struct Feed {
    snapshot: u64,
    sequence: u64,
    progress: Progress,
    changes: Vec<u8>,
    time_waits_sent: Position,
    /// The last call had no room for all closed connections.
    was_cut_short: bool,
    is_in_call: bool,
    failures: u32,
    not_before: BootNanos,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    NotBegun,
    /// The snapshot has been sent up to this record.
    UpTo(Option<Id>),
    /// Its end is in the running call.
    Sent,
    Complete,
}

impl Feed {
    fn has_work(&self) -> bool {
        !self.changes.is_empty()
            || self.was_cut_short
            || matches!(self.progress, Progress::NotBegun | Progress::UpTo(_))
    }

    fn fail(&mut self, now: BootNanos) {
        let not_before = now.after(RETRY.delay(self.failures));
        *self = Self { failures: self.failures.saturating_add(1), not_before, ..Self::default() };
    }
}

impl Standby {
    pub(super) fn follow(&mut self, incarnation: u64, groups: &BTreeSet<GroupId>) {
        if incarnation != self.incarnation {
            *self = Self { incarnation, called_at: self.called_at, ..Self::default() };
        }
        self.feeds.retain(|group, _| groups.contains(group));
        for group in groups {
            self.feeds.entry(*group).or_default();
        }
    }

    pub(super) fn forget(&mut self, group: GroupId) {
        self.feeds.remove(&group);
    }

    pub(super) fn queue(&mut self, group: GroupId, record: &Record) {
        let feed = self.feeds.get_mut(&group).filter(|feed| feed.progress != Progress::NotBegun);
        let Some(Feed { changes, .. }) = feed else { return };
        let before = changes.len();
        record.encode(changes);
        self.queued_bytes += changes.len() - before;
        if self.queued_bytes > QUEUED_BYTES_MAX {
            let behind = self.feeds.values_mut().filter(|feed| !feed.changes.is_empty());
            behind.for_each(|feed| *feed = Feed::default());
            self.queued_bytes = 0;
        }
    }

    pub(super) fn next_call(&self) -> Option<BootNanos> {
        let due = self.feeds.values().filter(|feed| feed.has_work()).map(|feed| feed.not_before);
        due.min().filter(|_| self.called_at.is_none() && !self.is_unsupported)
    }

    pub(super) fn is_behind(&self, now: BootNanos) -> bool {
        let has_snapshots = self.feeds.values().all(|feed| feed.progress == Progress::Complete);
        !self.is_unsupported && (!has_snapshots || self.is_slow(now))
    }

    fn is_slow(&self, now: BootNanos) -> bool {
        self.called_at.is_some_and(|at| now.since(at) > ANSWERED_WITHIN)
    }
}

impl Copies {
    /// The calls to make now. Pass the end of each to [`handle_outcome`](Self::handle_outcome).
    pub fn take_calls(&mut self, now: BootNanos) -> Vec<(NodeId, Vec<Part>)> {
        let mut calls = Vec::new();
        if now < self.busy_until() {
            return calls;
        }
        let due =
            self.standbys.iter_mut().filter(|(_, it)| it.next_call().is_some_and(|at| at <= now));
        for (node, standby) in due {
            let mut room = SNAPSHOT_SLICE;
            let mut time_wait_bytes = 0;
            let mut parts = Vec::new();
            for (&group, feed) in &mut standby.feeds {
                if !feed.has_work() || now < feed.not_before {
                    continue;
                }
                if feed.progress == Progress::NotBegun {
                    self.snapshots += 1;
                    (feed.snapshot, feed.progress) = (self.snapshots, Progress::UpTo(None));
                }
                let mut records = std::mem::take(&mut feed.changes);
                if let Progress::UpTo(mut last) = feed.progress {
                    for stored in self.store.after(group, last).take(room) {
                        stored.record.encode(&mut records);
                        (last, room) = (Some(stored.record.id()), room - 1);
                    }
                    feed.progress = if room == 0 { Progress::UpTo(last) } else { Progress::Sent };
                }
                let held = &self.held[&group];
                let mut time_waits = Vec::new();
                while time_wait_bytes < TIME_WAIT_BYTES
                    && let Some(next) = held.time_waits.read(&mut feed.time_waits_sent, now)
                {
                    time_wait_bytes += next.records.len();
                    time_waits.push(next);
                }
                feed.was_cut_short = time_wait_bytes >= TIME_WAIT_BYTES;
                parts.push(Part {
                    group,
                    epoch: held.epoch,
                    snapshot: feed.snapshot,
                    sequence: feed.sequence,
                    records,
                    time_waits,
                    // A holder that learns nothing gives nobody a current copy.
                    ends_snapshot: feed.progress == Progress::Sent && !self.scope.is_obstructed,
                    asks_for_rest: !held.had_copy && now.since(held.since) < ASKS_FOR,
                });
                (feed.sequence, feed.is_in_call) = (feed.sequence + 1, true);
            }
            (standby.called_at, standby.queued_bytes) = (Some(now), 0);
            calls.push((*node, parts));
        }
        calls
    }

    /// Returns whether the [report](Self::report) may have changed.
    pub fn handle_outcome(&mut self, node: NodeId, outcome: Outcome, now: BootNanos) -> bool {
        let Some(standby) = self.standbys.get_mut(&node) else { return false };
        let was_behind = standby.is_behind(now);
        standby.called_at = None;
        let mut accepted = BTreeSet::new();
        for (group, feed) in &mut standby.feeds {
            if !std::mem::take(&mut feed.is_in_call) {
                continue;
            }
            standby.is_unsupported = outcome == Outcome::Unsupported;
            if matches!(&outcome, Outcome::Answered(answer) if !answer.refused.contains(group)) {
                accepted.insert(*group);
                if feed.progress == Progress::Sent {
                    (feed.progress, feed.failures) = (Progress::Complete, 0);
                }
            } else {
                feed.fail(now);
            }
        }
        let has_changed = standby.is_behind(now) != was_behind;
        if let Outcome::Answered(Answer { rest, .. }) = outcome {
            for (group, records) in rest.into_iter().filter(|(group, _)| accepted.contains(group)) {
                self.take_rest(group, &decode(&records).unwrap_or_default(), now);
            }
        }
        has_changed
    }

    /// Whether a release of `group` need not wait any longer. It waits only for the last changes, and
    /// only for a successor that has the rest.
    #[must_use]
    pub fn is_delivered(&self, group: GroupId, now: BootNanos) -> bool {
        let successor = self.state.leases.get(&group).and_then(|lease| lease.handover);
        let awaited = self.standbys.iter().filter(|(node, standby)| {
            successor.is_none_or(|it| it == **node) && !standby.is_slow(now)
        });
        let mut feeds = awaited.filter_map(|(_, standby)| standby.feeds.get(&group));
        !feeds.any(|it| it.progress == Progress::Complete && (it.is_in_call || it.has_work()))
    }
}
