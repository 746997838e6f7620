//! Keeps a standby's copies.
//!
//! A snapshot is merged into the earlier copy, and only its end removes the rest. So a director that
//! takes over in the middle of a snapshot still has what the holder before had.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_dataplane_core::connection::{Origin, State, Stored, decode};
use leasehold_model::{BootNanos, Epoch, GroupId, NodeId};

use super::{Copies, HANDSHAKES_MAX, Log, Part, TimeWaits};

/// The most bytes of records in an answer, which must stay below gRPC's 4 MiB.
const REST_BYTES_MAX: usize = 3 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The groups that must begin with a new snapshot.
    pub refused: BTreeSet<GroupId>,
    /// See [`Part::asks_for_rest`].
    pub rest: BTreeMap<GroupId, Vec<u8>>,
}

#[derive(Debug, Default)]
pub(super) struct Received {
    /// The sender, its epoch and its snapshot.
    stream: Option<(NodeId, Epoch, u64)>,
    next: u64,
    /// The records from before this time are older than the snapshot.
    snapshot_at: BootNanos,
    /// It has all that the last holder has sent.
    pub(super) is_current: bool,
    pub(super) time_waits: Log,
}

impl Received {
    pub(super) fn handle_holder(&mut self, epoch: Epoch) {
        self.is_current &= self.stream.is_some_and(|(_, known, _)| known == epoch);
    }
}

impl Copies {
    /// Takes a call of another director.
    pub fn handle_parts(&mut self, sender: NodeId, parts: &[Part], now: BootNanos) -> Answer {
        let mut answer = Answer::default();
        for part in parts {
            if !self.take_part(sender, part, now) {
                answer.refused.insert(part.group);
            } else if part.ends_snapshot {
                self.end_snapshot(part, &mut answer);
            }
        }
        answer
    }

    fn take_part(&mut self, sender: NodeId, part: &Part, now: BootNanos) -> bool {
        let Part { group, epoch, snapshot, sequence, .. } = *part;
        let Ok(records) = decode(&part.records) else { return false };
        let stream = Some((sender, epoch, snapshot));
        // A snapshot begins only under the lease that this log has, so none comes from another history.
        // Its parts may go on after the release.
        if sequence == 0 && sender != self.node && self.state.is_held(group, epoch, sender) {
            let known = self.received.entry(group).or_default();
            if known.stream.is_none_or(|(_, at, number)| (at, number) < (epoch, snapshot)) {
                let snapshot_at = self.store.mark(now);
                *known = Received { stream, snapshot_at, ..Received::default() };
            }
        }
        let known = self.received.get_mut(&group);
        let Some(known) = known.filter(|it| (it.stream, it.next) == (stream, sequence)) else {
            return false;
        };
        // Holders keep to the limit, but an earlier copy stays beside a snapshot.
        if self.store.others() + self.store.handshakes() > 2 * (self.records_max + HANDSHAKES_MAX) {
            self.received.remove(&group);
            self.store.remove_if(group, |_| true);
            return false;
        }
        known.next += 1;
        for record in &records {
            self.store.put(group, record, Origin::Copy, now);
        }
        for TimeWaits { left, records } in &part.time_waits {
            for record in decode(records).unwrap_or_default() {
                known.time_waits.add(&record, *left, now);
            }
        }
        true
    }

    fn end_snapshot(&mut self, part: &Part, answer: &mut Answer) {
        let Some(known) = self.received.get_mut(&part.group) else { return };
        known.is_current = true;
        let used: usize = answer.rest.values().map(Vec::len).sum();
        let mut rest = Vec::new();
        self.store.remove_if(part.group, |stored| {
            let is_older = stored.seen < known.snapshot_at;
            let is_asked = part.asks_for_rest && stored.record.state != State::Opening;
            if is_older && is_asked && used + rest.len() < REST_BYTES_MAX {
                stored.record.encode(&mut rest);
            }
            is_older
        });
        answer.rest.extend((!rest.is_empty()).then_some((part.group, rest)));
    }

    /// Call this at a takeover.
    pub(super) fn end_receiving(&mut self, group: GroupId) -> Received {
        let known = self.received.remove(&group).unwrap_or_default();
        if !known.is_current && known.stream.is_some() {
            self.remove_superseded(group, known.snapshot_at);
        }
        known
    }

    /// An unfinished snapshot has left the records of connections that have closed. If such a record
    /// were written, it would displace the connection that has got its source port since.
    fn remove_superseded(&mut self, group: GroupId, snapshot_at: BootNanos) {
        let ends = |Stored { record, .. }: &Stored| (record.kind, record.real, record.source);
        let is_newer = |it: &Stored| it.seen >= snapshot_at;
        let has_port = |it: &Stored| it.record.has_source_nat() && it.record.state != State::Lost;
        let newer = self.store.after(group, None).filter(|it| is_newer(it) && has_port(it));
        let taken = BTreeSet::from_iter(newer.map(|it| ends(&it)));
        self.store.remove_if(group, |it| !is_newer(it) && taken.contains(&ends(it)));
    }

    /// The groups of which this director has a current copy, or had one when it took them over.
    pub fn current_groups(&self) -> impl Iterator<Item = GroupId> {
        let received =
            self.received.iter().filter(|(_, it)| it.is_current).map(|(group, _)| *group);
        received.chain(self.held.iter().filter(|(_, it)| it.had_copy).map(|(group, _)| *group))
    }
}
