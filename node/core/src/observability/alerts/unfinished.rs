//! Times the operators' unfinished work. Its faults are told only once it is overdue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{Code, Tag};
use leasehold_raft_core::state::UNFINISHED_MAX;

use super::Observation;

pub(super) const OVERDUE_AFTER_MINUTES: u64 = 30;

/// Work is finished once it has left no fault for this long.
const FINISHED_AFTER: Duration = Duration::from_secs(10);

/// A member that reboots hides its faults for minutes, so that time counts this many times less.
const UNSETTLED_DISCOUNT: u32 = 30;

#[derive(Debug)]
pub(super) struct WorkTimers {
    /// What the leader records in the replicated state.
    pub(super) since_unix_ms: BTreeMap<String, u64>,
    absences: BTreeMap<String, Duration>,
}

impl WorkTimers {
    /// Goes on with the times of the previous leader.
    pub(super) fn resume(seen: &Observation<'_>) -> Self {
        let since_unix_ms = seen.state.unfinished.since_unix_ms.clone();
        Self { since_unix_ms, absences: BTreeMap::new() }
    }

    pub(super) fn advance(
        &mut self,
        seen: &Observation<'_>,
        present: &BTreeSet<&String>,
        elapsed: Duration,
    ) {
        let is_unsettled = seen.has(Code::MemberUnreachable)
            || seen.health.conditions.iter().any(|found| found.code.has(Tag::Pending));
        let gain = if is_unsettled { elapsed / UNSETTLED_DISCOUNT } else { elapsed };
        self.absences.retain(|work, _| !present.contains(work));
        self.since_unix_ms.retain(|work, since| {
            // The clock was set back, or that of the previous leader is ahead.
            *since = seen.unix_ms.min(*since);
            present.contains(work) || {
                let absence = self.absences.entry(work.clone()).or_default();
                *absence += gain;
                *absence < FINISHED_AFTER
            }
        });
        self.absences.retain(|work, _| self.since_unix_ms.contains_key(work));
        for work in present {
            if self.since_unix_ms.len() < UNFINISHED_MAX {
                self.since_unix_ms.entry((*work).clone()).or_insert(seen.unix_ms);
            }
        }
    }

    pub(super) fn is_overdue(&self, work: &str, unix_ms: u64) -> bool {
        // Work beyond the limit of the list goes with the oldest.
        let since = self.since_unix_ms.get(work).or_else(|| self.since_unix_ms.values().min());
        since.is_some_and(|since| unix_ms.saturating_sub(*since) >= OVERDUE_AFTER_MINUTES * 60_000)
    }
}
