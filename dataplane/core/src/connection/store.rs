//! Keeps the records of all groups, and counts them by real server.

use std::collections::{BTreeMap, btree_map};
use std::net::{IpAddr, SocketAddr};
use std::ops::Bound;

use leasehold_model::{BootNanos, GroupId};

use super::{Id, Kind, Record, State};
use crate::service::Load;

#[derive(Debug, Default)]
pub struct Store {
    entries: BTreeMap<(GroupId, Id), Entry>,
    loads: BTreeMap<(GroupId, Target), Load>,
    handshakes: usize,
    /// The latest time that an entry has been given. See [`mark`](Self::mark).
    clock: BootNanos,
}

/// What the records of one real server of one service have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub real: SocketAddr,
    pub vip: SocketAddr,
    pub kind: Kind,
    /// With source NAT, the address that the real server sees.
    pub source: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    pub record: Record,
    /// When it was last put in.
    pub seen: BootNanos,
    pub origin: Origin,
}

/// What has last told this director of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Event,
    /// Another holder, or this one under an earlier lease.
    Copy,
    /// An event of an entry that was written for a copy.
    Written,
    /// Its entry may be from a time when nobody listened, and then it makes no events.
    Scan,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Put {
    Changed,
    Same,
}

/// The rest of a record, without the padding of a `SocketAddr`.
#[derive(Clone, Copy, Debug)]
struct Entry {
    real: IpAddr,
    real_port: u16,
    source: IpAddr,
    source_port: u16,
    state: State,
    is_portable: bool,
    origin: Origin,
    seen: BootNanos,
}

// The manual states the memory for each record.
const _: () = assert!(size_of::<(GroupId, Id)>() + size_of::<Entry>() <= 100);

impl Store {
    /// Adds, changes or removes a record.
    pub fn put(&mut self, group: GroupId, record: &Record, origin: Origin, now: BootNanos) -> Put {
        self.clock = self.clock.max(now);
        let id = record.id();
        let new = (!record.state.is_closed()).then_some(*record);
        let entry = Entry::of(record, origin, self.clock);
        let old = match (self.entries.entry((group, id)), new) {
            (btree_map::Entry::Occupied(mut known), Some(_)) => Some(known.insert(entry)),
            (btree_map::Entry::Occupied(known), None) => Some(known.remove()),
            (btree_map::Entry::Vacant(free), Some(_)) => {
                free.insert(entry);
                None
            }
            (btree_map::Entry::Vacant(_), None) => None,
        };
        let old = old.map(|old| old.stored(&id).record);
        if old == new {
            return Put::Same;
        }
        // Adding first keeps the target's entry in place.
        new.inspect(|new| self.count(group, new, 1));
        old.inspect(|old| self.count(group, old, -1));
        Put::Changed
    }

    /// A time that is later than that of every record so far, and not later than that of any to come.
    pub fn mark(&mut self, now: BootNanos) -> BootNanos {
        self.clock = now.max(BootNanos(self.clock.0 + 1));
        self.clock
    }

    /// Removes those of the group's records that `is_gone` selects.
    pub fn remove_if(&mut self, group: GroupId, mut is_gone: impl FnMut(&Stored) -> bool) {
        let of_group = (group, Id::FIRST)..(GroupId(group.0 + 1), Id::FIRST);
        let mut entries = std::mem::take(&mut self.entries);
        let gone = entries.extract_if(of_group, |(_, id), entry| is_gone(&entry.stored(id)));
        gone.for_each(|((_, id), entry)| self.count(group, &entry.stored(&id).record, -1));
        self.entries = entries;
    }

    /// Marks all of the group's records as copies.
    pub fn inherit(&mut self, group: GroupId) {
        let all = self.entries.range_mut((group, Id::FIRST)..);
        all.take_while(|((of, _), _)| *of == group).for_each(|(_, it)| it.origin = Origin::Copy);
    }

    #[must_use]
    pub fn get(&self, group: GroupId, id: Id) -> Option<Stored> {
        Some(self.entries.get(&(group, id))?.stored(&id))
    }

    /// The group's records in order, without those up to `last`.
    pub fn after(&self, group: GroupId, last: Option<Id>) -> impl Iterator<Item = Stored> {
        let start =
            last.map_or(Bound::Included((group, Id::FIRST)), |id| Bound::Excluded((group, id)));
        let all = self.entries.range((start, Bound::Unbounded));
        all.take_while(move |((of, _), _)| *of == group).map(|((_, id), entry)| entry.stored(id))
    }

    /// The group's connections and flows, counted. Lost connections and templates are left out.
    pub fn loads(&self, group: GroupId) -> impl Iterator<Item = (Target, Load)> {
        let none = SocketAddr::from(([0; 4], 0));
        let first = Target { real: none, vip: none, kind: Kind::Tcp, source: None };
        let all = self.loads.range((group, first)..);
        all.take_while(move |((of, _), _)| *of == group).map(|((_, target), load)| (*target, *load))
    }

    #[must_use]
    pub fn handshakes(&self) -> usize {
        self.handshakes
    }

    /// The number of records that are no handshakes.
    #[must_use]
    pub fn others(&self) -> usize {
        self.entries.len() - self.handshakes
    }

    fn count(&mut self, group: GroupId, record: &Record, change: i8) {
        if record.state == State::Opening {
            self.handshakes = self.handshakes.saturating_add_signed(change.into());
        }
        if record.state == State::Lost || record.kind.is_template() {
            return;
        }
        let key = (group, Target::of(record));
        let load = self.loads.entry(key).or_default();
        let is_active = record.kind == Kind::Tcp && record.state == State::Established;
        let count = if is_active { &mut load.active } else { &mut load.inactive };
        *count = count.saturating_add_signed(change.into());
        if *load == Load::default() {
            self.loads.remove(&key);
        }
    }
}

impl Target {
    fn of(record: &Record) -> Self {
        let source = record.has_source_nat().then(|| record.source.ip());
        Self { real: record.real, vip: record.vip, kind: record.kind, source }
    }

    /// A record that stands for all of this target's.
    #[must_use]
    pub fn example(&self) -> Record {
        Record::new(self.kind, self.vip, self.vip, self.real)
    }
}

impl Entry {
    fn of(record: &Record, origin: Origin, seen: BootNanos) -> Self {
        let Record { real, source, state, is_portable, .. } = *record;
        let real_port = real.port();
        let source_port = source.port();
        let real = real.ip();
        let source = source.ip();
        Self { real, real_port, source, source_port, state, is_portable, origin, seen }
    }

    fn stored(&self, id: &Id) -> Stored {
        let record = Record {
            kind: id.kind,
            state: self.state,
            client: (id.client, id.client_port).into(),
            vip: (id.vip, id.vip_port).into(),
            real: (self.real, self.real_port).into(),
            source: (self.source, self.source_port).into(),
            is_portable: self.is_portable,
        };
        Stored { record, seen: self.seen, origin: self.origin }
    }
}
