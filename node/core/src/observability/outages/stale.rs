//! Finds the sightings in which a member took its own absence for the holder's.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{BootNanos, GroupId};
use leasehold_raft_core::state::{EventKind, Precision, State};

use super::Sightings;

/// Allows for the time that a leader needs to end a lease, and for wall clocks that differ.
const MARGIN_MS: u64 = 30_000;

/// The groups whose lease has outlived the sighting of `member`: a leader recorded that member as
/// absent then or later, and let the lease go on.
#[must_use]
pub fn outlived(
    sightings: &Sightings,
    member: &str,
    state: &State,
    now: BootNanos,
    unix_ms: u64,
) -> BTreeSet<GroupId> {
    let lost = state.journal.events().filter(
        |event| matches!(&event.what, EventKind::MemberLost { node, .. } if node == member),
    );
    let mut absences: Vec<u64> = lost.map(|event| event.at_unix_ms).collect();
    absences.extend(state.journal.absent.get(member).map(|absence| absence.since_unix_ms));
    if absences.is_empty() {
        return BTreeSet::new();
    }
    // The earliest move after a lease has ended it, and comes last here.
    let mut ends: BTreeMap<GroupId, (u64, Option<&str>)> = BTreeMap::new();
    for (event, moved) in state.journal.moves() {
        for group in moved.instances.iter().filter_map(|name| state.groups.get(name)) {
            if sightings.get(group).is_some_and(|sighting| sighting.epoch < moved.epoch) {
                ends.insert(*group, (event.at_unix_ms, moved.from.as_deref()));
            }
        }
    }
    ends.retain(|group, (end_ms, holder)| {
        let sighting = sightings[group];
        let seen_ms = unix_ms.saturating_sub(sighting.outage_until(now).ms);
        let between = seen_ms.saturating_sub(MARGIN_MS)..end_ms.saturating_sub(MARGIN_MS);
        sighting.precision < Precision::Exact
            && *holder != Some(member)
            && seen_ms < between.end
            && absences.iter().any(|at| between.contains(at))
    });
    ends.into_keys().collect()
}
