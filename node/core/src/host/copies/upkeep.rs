//! Removes what has outlived its use: records that have expired, and the kernel's entries of a failed
//! real server or of a lease that has passed on.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_dataplane_core::connection::{Id, Origin, Record, Scope, State};
use leasehold_model::{BootNanos, GroupId};

use super::Copies;

/// Packets may come until all neighbours know the next holder. Without their entries, this host would
/// pass them on untranslated.
const ERASED_AFTER: Duration = Duration::from_secs(2);
/// The most entries that are erased at a time.
const SLICE: usize = 256;
/// Follows each slice of work for which no client waits, which leaves most of a core to others.
const PAUSE: Duration = Duration::from_millis(10);

/// A tick looks at this part of a group's records, within these bounds.
const SWEEP_PARTS: usize = 16;
const SWEPT: (usize, usize) = (256, 16_384);

/// A store that was full counts as such for this long after the last connection that it has missed.
pub(super) const FULL_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Upkeep {
    erasures: BTreeMap<GroupId, Erasure>,
    /// The encoded records of written entries that have closed during this lease.
    closed_copies: BTreeMap<GroupId, Vec<u8>>,
    /// The record at which each group's last sweep has stopped.
    swept: BTreeMap<GroupId, Id>,
    pub(super) paused_until: BootNanos,
}

#[derive(Debug, Default)]
struct Erasure {
    due: BootNanos,
    /// Encoded, since that takes a fifth of the memory.
    records: Vec<u8>,
    done: usize,
}

impl Upkeep {
    pub(super) fn pause(&mut self, now: BootNanos) {
        self.paused_until = now.after(PAUSE);
    }

    pub(super) fn is_erasing(&self, group: GroupId) -> bool {
        self.erasures.contains_key(&group)
    }

    /// A written entry accepts any sequence number. At a later takeover, it would capture the packets
    /// of a connection that has got its port meanwhile. But it stays until the lease passes on, since
    /// conntrack takes a repeated FIN for the end, while the other side may still be sending.
    pub(super) fn handle_closed_copy(&mut self, group: GroupId, record: &Record) {
        record.encode(self.closed_copies.entry(group).or_default());
    }

    pub(super) fn erase_closed_copies(&mut self, group: GroupId, due: BootNanos) {
        if let Some(closed) = self.closed_copies.remove(&group) {
            self.erasure(group, due).records.extend(closed);
        }
    }

    /// The entry of one of this host's own connections works without the lease, so it stays.
    pub(super) fn erase_unless_own(
        &mut self,
        scope: &Scope,
        group: GroupId,
        record: &Record,
        due: BootNanos,
    ) {
        if !scope.is_own(record) {
            self.erase(group, record, due);
        }
    }

    fn erase(&mut self, group: GroupId, record: &Record, due: BootNanos) {
        record.encode(&mut self.erasure(group, due).records);
    }

    fn erasure(&mut self, group: GroupId, due: BootNanos) -> &mut Erasure {
        let erasure = self.erasures.entry(group).or_insert(Erasure { due, ..Erasure::default() });
        erasure.due = erasure.due.min(due);
        erasure
    }
}

impl Copies {
    /// When each group's erasure goes on. That of a held group ignores the pause, since clients wait.
    pub(super) fn erasures(&self) -> impl Iterator<Item = (GroupId, BootNanos)> {
        self.upkeep.erasures.iter().map(|(&group, Erasure { due, .. })| {
            let is_held = self.held.contains_key(&group);
            (group, if is_held { *due } else { self.upkeep.paused_until.max(*due) })
        })
    }

    #[must_use]
    pub fn is_erasure_due(&self, now: BootNanos) -> bool {
        self.erasures().any(|(_, due)| due <= now)
    }

    /// The next records whose entries must be deleted from the kernel. Handle the waiting events first.
    pub fn take_erasures(&mut self, now: BootNanos) -> Vec<Record> {
        let Some((group, _)) = self.erasures().find(|(_, due)| *due <= now) else {
            return Vec::new();
        };
        let Erasure { records, done, .. } = self.upkeep.erasure(group, now);
        let mut rest = &records[*done..];
        let mut slice = Vec::from_iter(std::iter::from_fn(|| Record::take(&mut rest)).take(SLICE));
        *done = records.len() - rest.len();
        if rest.is_empty() {
            self.upkeep.erasures.remove(&group);
        }
        // The group may have come back, or the client may have used its port again.
        if self.held.contains_key(&group) {
            slice.retain(|it| {
                self.store.get(group, it.id()).is_none_or(|it| it.record.state == State::Lost)
            });
        } else {
            self.upkeep.pause(now);
        }
        slice
    }

    /// Otherwise the entries of connections that close elsewhere would stay for days.
    pub(super) fn erase_later(&mut self, group: GroupId, now: BootNanos) {
        let due = now.after(ERASED_AFTER);
        // An earlier erasure would take these entries with it too soon.
        self.upkeep.erasures.entry(group).and_modify(|erasure| erasure.due = due);
        self.upkeep.erase_closed_copies(group, due);
        let all = self.store.after(group, None).map(|stored| stored.record);
        for record in all.filter(|it| it.state != State::Lost) {
            self.upkeep.erase_unless_own(&self.scope, group, &record, due);
        }
    }

    pub(super) fn erase_soon(&mut self, group: GroupId, record: &Record, now: BootNanos) {
        self.upkeep.erase_unless_own(&self.scope, group, record, now.after(ERASED_AFTER));
    }

    /// Ends the connections that must leave their real servers. A sweep finds those that come later.
    pub(super) fn end_stale(&mut self, before: &Scope, now: BootNanos) {
        let scope = self.scope.clone();
        if self.held.is_empty() || scope.table == before.table {
            return;
        }
        for group in Vec::from_iter(self.served().map(|(group, _)| group)) {
            if self.store.loads(group).any(|(target, _)| scope.is_stale(&target.example())) {
                let all = self.store.after(group, None).map(|it| it.record);
                for record in Vec::from_iter(all.filter(|it| scope.is_stale(it))) {
                    self.end(group, &record, now);
                }
            }
        }
    }

    /// The client is told whatever `tickle` is, since that setting is about failovers.
    pub(super) fn end(&mut self, group: GroupId, record: &Record, now: BootNanos) {
        self.upkeep.erase(group, record, now);
        self.told.extend(record.waiting_client());
        self.lose(group, record, now);
    }

    /// Whether [`handle_tick`](Self::handle_tick) has anything to do.
    #[must_use]
    pub fn needs_ticks(&self) -> bool {
        self.full_at.is_some()
            || self.has_records()
            || self.standbys.values().any(|standby| standby.behind_since.is_some())
    }

    pub(super) fn has_records(&self) -> bool {
        self.held.keys().any(|group| self.store.after(*group, None).next().is_some())
    }

    /// Call this about twice a second.
    pub fn handle_tick(&mut self, now: BootNanos) {
        if self.full_at.take_if(|at| now.since(*at) >= FULL_FOR).is_some() {
            self.scans.request();
        }
        self.scans.handle_tick(now);
        self.note_standbys_behind(now);
        self.upkeep.swept.retain(|group, _| self.held.contains_key(group));
        self.upkeep.closed_copies.retain(|group, _| self.held.contains_key(group));
        let written = self.served().filter(|(_, held)| held.restore.is_none());
        let groups = Vec::from_iter(written.map(|(group, held)| (group, held.since)));
        let records = self.store.others() + self.store.handshakes();
        let count = (records / SWEEP_PARTS).clamp(SWEPT.0, SWEPT.1);
        for (group, since) in groups {
            self.sweep(group, since, count, now);
        }
    }

    fn sweep(&mut self, group: GroupId, taken_at: BootNanos, count: usize, now: BootNanos) {
        let last = self.upkeep.swept.remove(&group);
        let slice = Vec::from_iter(self.store.after(group, last).take(count));
        self.upkeep.swept.extend(slice.get(count - 1).map(|last| (group, last.record.id())));
        let scope = self.scope.clone();
        for stored in slice {
            let record = &stored.record;
            let idle = now.since(stored.seen.max(taken_at));
            let place = scope.place(record).filter(|place| {
                place.service.group == group && !scope.has_expired(record, *place, idle)
            });
            match place {
                _ if scope.is_stale(record) => self.end(group, record, now),
                None => self.remove(group, record, now),
                // It may have closed in the former holder's last moment, and would hold up a drain.
                Some(place) if stored.origin == Origin::Copy && place.is_quiescent(record) => {
                    self.tell(record);
                    self.put(group, record, Origin::Written, now);
                }
                Some(_) => {}
            }
        }
    }
}
