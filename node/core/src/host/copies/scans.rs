//! Decides when conntrack's table is read, and takes in what it has: at the start, at a takeover
//! without a copy, and after connections were missed.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_dataplane_core::connection::{Id, Origin, Record, Source, State};
use leasehold_model::{BootNanos, GroupId, Rest};

use super::{Copies, is_held_elsewhere};

/// A host that keeps losing events spends a tenth of a core on scans, and no more.
const REST: Rest = Rest::new(10, Duration::from_secs(60));
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Only another scan may find that a record of [`Origin::Scan`] has ended.
const REPEATED_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Scans {
    has_had_services: bool,
    is_wanted: bool,
    not_before: BootNanos,
    repeat_at: Option<BootNanos>,
    running: Option<Running>,
    /// The groups with entries whose holder the log did not show yet.
    pub(super) undecided: BTreeSet<GroupId>,
}

#[derive(Debug)]
struct Running {
    since: BootNanos,
    /// The scan may have read these before they closed.
    closed: BTreeSet<Id>,
}

impl Scans {
    pub(super) fn request(&mut self) {
        self.is_wanted = true;
    }

    /// The first scan finds what an earlier run has left.
    pub(super) fn handle_services(&mut self, has_services: bool) {
        self.is_wanted |= has_services && !self.has_had_services;
        self.has_had_services |= has_services;
    }

    pub(super) fn handle_tick(&mut self, now: BootNanos) {
        self.is_wanted |= self.repeat_at.take_if(|at| *at <= now).is_some();
    }

    pub(super) fn handle_closed(&mut self, id: Id) {
        if let Some(running) = &mut self.running {
            running.closed.insert(id);
        }
    }

    /// Whether the store may lack entries that a scan will find.
    pub(super) fn is_pending(&self) -> bool {
        self.is_wanted || self.running.is_some()
    }
}

impl Copies {
    /// A scan would miss the records that are not written yet.
    pub(super) fn next_scan(&self) -> Option<BootNanos> {
        let Scans { is_wanted, not_before, running, .. } = &self.scans;
        (*is_wanted && running.is_none() && !self.is_restoring()).then_some(*not_before)
    }

    #[must_use]
    pub fn is_scan_due(&self, now: BootNanos) -> bool {
        self.next_scan().is_some_and(|due| due <= now)
    }

    /// Whether to begin a scan. All waiting events must have been handled.
    pub fn take_scan(&mut self, now: BootNanos) -> bool {
        if !self.is_scan_due(now) {
            return false;
        }
        self.scans.is_wanted = false;
        let is_needed = self.scope.uses_conntrack();
        let running = Running { since: self.store.mark(now), closed: BTreeSet::new() };
        self.scans.running = is_needed.then_some(running);
        is_needed
    }

    /// Takes some of the entries that the scan has found. The closed ones matter only to a standby,
    /// which erases them too, since an earlier run may have written them.
    pub fn handle_scanned(&mut self, entries: &[Record], now: BootNanos) {
        let Some(running) = self.scans.running.take() else { return };
        let scope = self.scope.clone();
        for entry in entries {
            let Some((record, place)) = scope.admit(*entry, Source::Conntrack) else { continue };
            let group = place.service.group;
            let Some(held) = self.held.get(&group) else {
                if is_held_elsewhere(&self.state, group, self.node) {
                    self.erase_soon(group, &record, now);
                } else {
                    self.scans.undecided.insert(group);
                }
                continue;
            };
            let known = self.store.get(group, record.id());
            let is_newer = |seen| seen >= running.since;
            if record.state.is_closed()
                || is_newer(held.since)
                || running.closed.contains(&record.id())
                || known.is_some_and(|it| is_newer(it.seen) && it.record.state != State::Lost)
            {
                continue;
            }
            // While this host had no rules, it has reset the real servers that sent something.
            if known.is_none() && !record.is_portable && !held.had_copy {
                self.tell(&record);
            }
            let origin = known.map_or(Origin::Scan, |it| it.origin);
            if origin == Origin::Scan {
                self.scans.repeat_at = Some(now.after(REPEATED_AFTER));
            }
            self.learn(group, &record, known, origin, now);
        }
        self.scans.running = Some(running);
    }

    /// Removes the records that a complete scan has not found.
    pub fn handle_scan_end(&mut self, is_complete: bool, now: BootNanos) {
        let Some(Running { since, .. }) = self.scans.running.take() else { return };
        if !is_complete {
            (self.scans.is_wanted, self.scans.not_before) = (true, now.after(RETRY_AFTER));
            return;
        }
        self.scans.not_before = now.after(REST.after(now.since(since)));
        let scanned =
            self.served().filter(|(_, held)| held.since < since && held.restore.is_none());
        for group in Vec::from_iter(scanned.map(|(group, _)| group)) {
            let missed = self.store.after(group, None).filter(|it| it.seen < since);
            let gone = missed.map(|it| it.record).filter(|record| {
                record.state != State::Lost
                    && self.scope.place(record).is_some_and(|it| self.scope.is_tracked(record, it))
            });
            for record in Vec::from_iter(gone) {
                // A flush may have deleted it.
                self.tell(&record);
                self.remove(group, &record, now);
            }
        }
    }
}
