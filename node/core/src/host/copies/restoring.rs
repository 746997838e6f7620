//! Writes a new holder's records into its kernel, a slice at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_dataplane_core::connection::{
    Fate, Held, Id, Kind, Origin, Record, SPARE_PORTS, State, Stored, Target,
};
use leasehold_model::{BootNanos, GroupId};

use super::Copies;

/// The most records of a slice, and the most that are looked at for it. A slice takes about a
/// millisecond, and fits the socket of IPVS's backup daemon.
const SLICE: usize = 256;
const LOOKED_AT: usize = 4096;

/// A small table is usually written before the hold could be loaded.
const SMALL: usize = 1000;
const HOLD_AFTER: Duration = Duration::from_millis(10);

/// The bulk of a large table waits until the VIP can be bound, so that `nft` has the processors. It does
/// not wait longer than this, since the hold may fail.
const BULK_AFTER: Duration = Duration::from_millis(100);

/// A record that has changed this shortly before a takeover is probably that of a running request.
const NEW_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct Writes {
    pub records: Vec<Record>,
    /// No hold has kept their source ports free. So an entry that has such a port is a newer one.
    pub are_late: bool,
}

#[derive(Debug, Default)]
pub struct Hold {
    /// The targets whose unknown packets must be dropped.
    pub targets: Vec<Held>,
    /// No further VIP may be bound before this hold is loaded.
    pub drops_more: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Restore {
    stage: Stage,
    last: Option<Id>,
    /// From when the hold is needed.
    holds_at: BootNanos,
    /// From when the [bulk](Stage::is_bulk) is written.
    bulk_at: BootNanos,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// What a new client could disturb: templates, UDP flows, and connections with a spare port.
    Urgent,
    Newest,
    Rest,
    /// After a reload of the firewall, which leaves conntrack's entries.
    Templates,
    /// The late records, and the events that the last slice has caused.
    Done,
}

impl Stage {
    /// Whether it is written behind the hold, while new clients are served.
    fn is_bulk(self) -> bool {
        matches!(self, Self::Newest | Self::Rest)
    }

    fn needs_hold(self) -> bool {
        self == Self::Urgent || self.is_bulk()
    }
}

impl Restore {
    pub(super) fn all(records: usize, now: BootNanos) -> Self {
        match records < SMALL {
            true => Self { holds_at: now.after(HOLD_AFTER), ..Self::at(Stage::Urgent, now) },
            false => Self { bulk_at: now.after(BULK_AFTER), ..Self::at(Stage::Urgent, now) },
        }
    }

    fn at(stage: Stage, now: BootNanos) -> Self {
        Self { stage, last: None, holds_at: now, bulk_at: now }
    }

    fn is_due(&self, now: BootNanos) -> bool {
        !self.stage.is_bulk() || now >= self.bulk_at
    }

    fn is_slow(&self, now: BootNanos) -> bool {
        now >= self.holds_at
    }
}

fn stage_of(Stored { record, seen, .. }: &Stored, taken_at: BootNanos) -> Stage {
    let has_spare_port = record.has_source_nat() && SPARE_PORTS.contains(&record.source.port());
    if record.kind != Kind::Tcp || has_spare_port {
        Stage::Urgent
    } else if taken_at.since(*seen) < NEW_FOR {
        Stage::Newest
    } else {
        Stage::Rest
    }
}

impl Copies {
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.restores().next().is_some()
    }

    /// When [`take_writes`](Self::take_writes) next has work.
    pub(super) fn next_write(&self, now: BootNanos) -> Option<BootNanos> {
        self.restores().map(|(_, it)| if it.is_due(now) { now } else { it.bulk_at }).min()
    }

    /// Until when the calls wait, as the bulk of the writes does.
    pub(super) fn busy_until(&self) -> BootNanos {
        self.restores().map(|(_, it)| it.bulk_at).max().unwrap_or_default()
    }

    /// Call this when the VIPs of the open leases need not wait any longer.
    pub fn handle_ready(&mut self, now: BootNanos) {
        for restore in self.held.values_mut().filter_map(|held| held.restore.as_mut()) {
            restore.bulk_at = restore.bulk_at.min(now);
        }
    }

    /// The next records to write. Write them, and handle the waiting events, before any other call.
    pub fn take_writes(&mut self, now: BootNanos) -> Writes {
        let restores = self.restores().filter(|(_, restore)| restore.is_due(now));
        let Some((group, restore)) = restores.min_by_key(|(_, it)| it.stage as u8) else {
            return Writes::default();
        };
        let mut due = Vec::new();
        let mut last = None;
        let taken_at = self.held[&group].since;
        for stored in self.store.after(group, restore.last).take(LOOKED_AT) {
            let record = stored.record;
            let is_due = match restore.stage {
                Stage::Urgent | Stage::Newest | Stage::Rest => {
                    stored.origin == Origin::Copy && stage_of(&stored, taken_at) == restore.stage
                }
                Stage::Templates => record.kind.is_template(),
                Stage::Done => break,
            };
            last = Some(record.id());
            due.extend(is_due.then_some(record));
            if due.len() == SLICE {
                break;
            }
        }
        let held = self.held.get_mut(&group).expect("it is served");
        if restore.stage == Stage::Done {
            due = held.late.split_off(held.late.len().saturating_sub(SLICE));
            let is_current = |it: &Record| {
                self.store.get(group, it.id()).is_some_and(|it| it.origin == Origin::Copy)
            };
            last = due.first().map(Record::id);
            due.retain(is_current);
        }
        let stage = match (restore.stage, last) {
            (stage, Some(_)) => Some(stage),
            (Stage::Urgent, None) => Some(Stage::Newest),
            (Stage::Newest, None) => Some(Stage::Rest),
            (Stage::Rest | Stage::Templates, None) => Some(Stage::Done),
            (Stage::Done, None) => None,
        };
        held.restore = stage.map(|stage| Restore { stage, last, ..restore });
        due.retain(|record| {
            let fate = self.scope.fate(record);
            match fate {
                Fate::Write => {}
                // An entry from an earlier lease may still lead to the dead server.
                _ if self.scope.is_stale(record) => self.end(group, record, now),
                Fate::Tell => {
                    if record.state == State::Lost && !self.scope.is_ipvs() {
                        self.upkeep.erase_unless_own(&self.scope, group, record, now);
                    }
                    self.tell(record);
                    self.lose(group, record, now);
                }
                Fate::Forget => self.remove(group, record, now),
            }
            fate == Fate::Write
        });
        Writes { records: due, are_late: restore.stage == Stage::Done }
    }

    /// Takes what a standby knows beyond this holder. The idle connections among these are still in time.
    pub(super) fn take_rest(&mut self, group: GroupId, records: &[Record], now: BootNanos) {
        for record in records {
            if self.store.get(group, record.id()).is_none() {
                self.learn(group, record, None, Origin::Copy, now);
                self.held.entry(group).and_modify(|held| {
                    held.late.push(*record);
                    held.restore.get_or_insert(Restore::at(Stage::Done, now));
                });
            }
        }
    }

    /// Takes records that the kernel has refused.
    pub fn handle_unwritten(&mut self, records: &[Record], now: BootNanos) {
        for record in records {
            let Some(group) = self.scope.place(record).map(|it| it.service.group) else { continue };
            self.tell(record);
            self.lose(group, record, now);
        }
    }

    /// Call this after another program has removed our nftables tables, and they were written again.
    pub fn handle_repair(&mut self, may_have_broken: bool, now: BootNanos) {
        for group in Vec::from_iter(self.served().map(|(group, _)| group)) {
            let templates = Restore::at(Stage::Templates, now);
            if !self.scope.is_ipvs() {
                self.held.entry(group).and_modify(|held| _ = held.restore.get_or_insert(templates));
            }
            if may_have_broken {
                let all = Vec::from_iter(self.store.after(group, None).map(|it| it.record));
                all.iter().for_each(|record| self.tell(record));
            }
        }
    }

    /// The hold, if it has changed.
    pub fn take_hold(&mut self, now: BootNanos) -> Option<Hold> {
        let slow = self.needing_hold().filter(|(_, restore)| restore.is_slow(now));
        let groups = BTreeMap::from_iter(slow.map(|(group, it)| (group, it.stage.is_bulk())));
        if groups == self.held_back {
            return None;
        }
        let before = std::mem::replace(&mut self.held_back, groups);
        let mut hold = Hold::default();
        for (&group, &admits_clients) in &self.held_back {
            hold.drops_more |=
                before.get(&group).is_none_or(|&admitted| admitted && !admits_clients);
            hold.targets.extend(self.store.loads(group).map(|(target, _)| Held {
                target,
                admits_clients: admits_clients || !self.may_be_disturbed(&target),
            }));
        }
        Some(hold)
    }

    fn may_be_disturbed(&self, target: &Target) -> bool {
        let place = self.scope.place(&target.example());
        target.kind == Kind::Udp
            || target.source.is_some()
            || place.is_some_and(|it| it.service.settings.persistence.is_some())
    }

    /// Whether each group that is being written has its part in the [last hold](Self::take_hold).
    #[must_use]
    pub fn holds_all(&self) -> bool {
        self.needing_hold().all(|(group, _)| self.held_back.contains_key(&group))
    }

    fn needing_hold(&self) -> impl Iterator<Item = (GroupId, Restore)> {
        self.restores().filter(|(_, restore)| restore.stage.needs_hold())
    }

    fn restores(&self) -> impl Iterator<Item = (GroupId, Restore)> {
        self.served().filter_map(|(group, held)| Some((group, held.restore?)))
    }
}
