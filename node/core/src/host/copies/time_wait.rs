//! Keeps the source ports of closed connections out of use over a failover.
//!
//! A real server may keep a closed connection for a minute, and refuse another client that gets its
//! source port. The holder's entry in `TIME_WAIT` prevents that, so the next holder writes it too. Such
//! a record only expires, so it is kept in a log, and not in the store.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_dataplane_core::connection::{Record, State, decode};
use leasehold_model::{BootNanos, GroupId};

use super::{Copies, RECORDS_MAX};

/// The most records of a slice.
const SLICE: usize = 256;
/// A slice expires with its first record, so it takes none that lasts this much longer.
const SPAN: Duration = Duration::from_secs(1);

/// Connections with source NAT that have closed at about the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeWaits {
    /// For how much longer their source ports must stay out of use.
    pub left: Duration,
    pub records: Vec<u8>,
}

/// One group's connections in `TIME_WAIT`, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Log {
    slices: VecDeque<Slice>,
    /// The number of slices that have been dropped.
    dropped: usize,
    /// The slices with a lower number are not in the kernel yet.
    unwritten: usize,
}

#[derive(Debug)]
struct Slice {
    until: BootNanos,
    count: usize,
    /// Encoded, since that takes a fifth of the memory.
    records: Vec<u8>,
}

/// How far a log has been read: a slice's number, and the bytes of it that are read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    slice: usize,
    bytes: usize,
}

impl Log {
    /// Takes only a record in `TIME_WAIT` whose source is a VIP.
    pub(super) fn add(&mut self, record: &Record, left: Duration, now: BootNanos) {
        if record.state != State::TimeWait || !record.has_source_nat() || !record.is_portable {
            return;
        }
        let until = now.after(left);
        if self.slices.back().is_none_or(|it| it.count == SLICE || until.since(it.until) >= SPAN) {
            while self.slices.len() >= RECORDS_MAX / SLICE
                || self.slices.front().is_some_and(|oldest| oldest.until <= now)
            {
                self.slices.pop_front();
                self.dropped += 1;
            }
            self.slices.push_back(Slice { until, count: 0, records: Vec::new() });
        }
        let newest = self.slices.back_mut().expect("there is a slice with room");
        newest.count += 1;
        record.encode(&mut newest.records);
    }

    /// The next records after `read` that have not expired.
    pub(super) fn read(&self, read: &mut Position, now: BootNanos) -> Option<TimeWaits> {
        let first = read.slice.max(self.dropped);
        for (slice, number) in self.slices.range(first - self.dropped..).zip(first..) {
            let start = if number == read.slice { read.bytes } else { 0 };
            *read = Position { slice: number, bytes: slice.records.len() };
            if start < read.bytes && now < slice.until {
                let records = slice.records[start..].to_vec();
                return Some(TimeWaits { left: slice.until.since(now), records });
            }
        }
        None
    }

    /// Call this at a takeover.
    pub(super) fn mark_unwritten(&mut self) {
        self.unwritten = self.dropped + self.slices.len();
    }
}

impl Copies {
    /// Closed connections wait until all open ones are written. They also wait for the group's
    /// erasures, which could hit their entries.
    pub(super) fn group_with_time_waits(&self) -> Option<GroupId> {
        let mut due = self.served().filter(|(group, held)| {
            held.time_waits.unwritten > held.time_waits.dropped && !self.upkeep.is_erasing(*group)
        });
        let (group, _) = due.next()?;
        (!self.is_restoring()).then_some(group)
    }

    /// The next closed connections to write, and for how long their entries must last. The newest come
    /// first, since a client may have used its port twice.
    pub fn take_time_waits(&mut self, now: BootNanos) -> Option<(Vec<Record>, Duration)> {
        let group = self.group_with_time_waits().filter(|_| self.upkeep.paused_until <= now)?;
        self.upkeep.pause(now);
        let log = &mut self.held.get_mut(&group)?.time_waits;
        log.unwritten -= 1;
        let slice = &log.slices[log.unwritten - log.dropped];
        if slice.until <= now || self.scope.is_obstructed {
            log.unwritten = 0;
            return None;
        }
        let mut records = decode(&slice.records).ok()?;
        records.reverse();
        Some((records, slice.until.since(now)))
    }
}
