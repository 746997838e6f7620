//! Decides when a member reports, and tracks whether its reports reach a leader.
//!
//! Renewals may pass where calls to the leader don't. A holder that is cut off in this way keeps its
//! leases, but only for as long as it has nothing to say that could cost it a lease.

use std::time::Duration;

use leasehold_model::{BootNanos, Code, Condition, Connectivity, MemberReport};
use leasehold_raft_core::lease::{IDLE_INTERVAL, Timing};

/// After a fault, reports stay frequent for this long. By then the leader's heartbeats arrive again,
/// and the leader sees that with a report.
const FREQUENT_FOR: Duration = IDLE_INTERVAL.saturating_mul(2);

/// The conditions that show a fault without a comparison with the other directors.
const COSTS_A_LEASE: [Code; 7] = [
    Code::TrackingFault,
    Code::ScriptFailed,
    Code::RoleStandby,
    Code::TrackingPending,
    Code::BindFailed,
    Code::BalancingFailed,
    Code::BalancingLate,
];

#[derive(Debug, Default)]
pub(super) struct Delivery {
    report: MemberReport,
    /// When the report last got worse, if no leader has received that yet.
    news_at: Option<BootNanos>,
    /// When the first report was sent since a leader last replied.
    unanswered_since: Option<BootNanos>,
    last_sent: BootNanos,
    /// The log index in the last report.
    programmed: u64,
    is_requested: bool,
    /// When a call failed, if no report has been sent since.
    failed_at: Option<BootNanos>,
    frequent_until: BootNanos,
}

impl Delivery {
    pub(super) fn handle_report(&mut self, report: MemberReport, now: BootNanos) {
        if is_worse(&report, &self.report) {
            self.news_at = Some(now);
        }
        self.report = report;
    }

    pub(super) fn report(&self) -> &MemberReport {
        &self.report
    }

    /// Makes a report due at once.
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Records that this member's renewals or reports have got no reply.
    pub(super) fn handle_fault(&mut self, now: BootNanos) {
        self.frequent_until = now.after(FREQUENT_FOR);
    }

    pub(super) fn handle_sent(&mut self, sent: BootNanos, programmed: u64) {
        self.unanswered_since.get_or_insert(sent);
        (self.last_sent, self.programmed) = (sent, programmed);
        (self.is_requested, self.failed_at) = (false, None);
    }

    /// Records whether a leader has received the report that was sent at `sent`.
    pub(super) fn handle_reply(&mut self, sent: BootNanos, is_delivered: bool, now: BootNanos) {
        if is_delivered {
            self.unanswered_since = None;
            self.news_at.take_if(|news| *news <= sent);
        } else {
            self.failed_at.get_or_insert(now);
            self.handle_fault(now);
        }
    }

    /// When the next report is due. `programmed` is the log index that the kernel reflects now.
    pub(super) fn next_report(&self, timing: &Timing, programmed: u64) -> BootNanos {
        let due = self.last_sent.after(if self.is_requested {
            // The send time identifies a report, so it must differ.
            Duration::from_nanos(1)
        } else if programmed != self.programmed {
            timing.renew_interval
        } else if self.unanswered_since.is_some() || self.last_sent < self.frequent_until {
            timing.report_interval()
        } else {
            timing.report_interval().max(IDLE_INTERVAL)
        });
        self.failed_at.map_or(due, |at| due.min(at.after(timing.heartbeat)))
    }

    pub(super) fn is_cut_off(&self, patience: Duration, now: BootNanos) -> bool {
        self.unanswered_since.is_some_and(|since| now.since(since) > patience)
    }

    pub(super) fn has_news(&self) -> bool {
        self.news_at.is_some()
    }

    pub(super) fn is_up(&self, interface: &str) -> bool {
        self.report.interfaces_up.contains(interface)
    }
}

/// Whether `new` has a reason to take a lease from the director that `old` lacks. An interface that
/// is down does not count: the holder gives up the groups that need it, and keeps the others.
fn is_worse(new: &MemberReport, old: &MemberReport) -> bool {
    let is_new = |(instance, condition): (Option<&str>, &Condition)| {
        COSTS_A_LEASE.contains(&condition.code)
            && old.conditions.find_same(instance, condition).is_none()
    };
    let delta = |report: &MemberReport, name| report.priority_delta.get(name).copied().unwrap_or(0);
    let mut tracked = new.priority_delta.keys().chain(old.priority_delta.keys());
    let unknown = Connectivity::default();
    let [new_ways, old_ways] = [new, old].map(|report| report.ways.as_ref().unwrap_or(&unknown));
    let is_alone = |ways: &Connectivity, link| {
        ways.hearing.get(link).is_some_and(|own| own.directors.is_empty() && !own.lost.is_empty())
    };
    new.conditions.iter().any(is_new)
        || tracked.any(|instance| delta(new, instance) < delta(old, instance))
        || new_ways.lacks.iter().any(|lack| {
            !lack.is_hidden
                && !old_ways.lacks.iter().any(|known| !known.is_hidden && known.why == lack.why)
        })
        || new_ways.hearing.keys().any(|link| is_alone(new_ways, link) && !is_alone(old_ways, link))
}

#[cfg(test)]
mod tests {
    use leasehold_model::{Down, HelloResults, NodeId};

    use super::*;

    fn hearing(directors: &[u64], lost: &[u64]) -> MemberReport {
        let [directors, lost] =
            [directors, lost].map(|nodes| nodes.iter().copied().map(NodeId).collect());
        let hearing = [("eth0".to_owned(), HelloResults { directors, lost, never: false })].into();
        let ways = Some(Connectivity { hearing, ..Connectivity::default() });
        MemberReport { ways, ..MemberReport::default() }
    }

    #[test]
    fn only_a_change_that_can_cost_a_lease_is_news() {
        let well = || hearing(&[2, 3], &[]);
        let delta = |by| MemberReport { priority_delta: [("a".to_owned(), by)].into(), ..well() };
        let mut fault = well();
        fault.conditions.add("a", Code::TrackingFault, "");
        for worse in [fault, delta(-5), hearing(&[], &[2, 3])] {
            assert!(is_worse(&worse, &well()) && !is_worse(&well(), &worse), "{worse:?}");
        }
        assert!(is_worse(&well(), &delta(5)), "the director has lost a bonus");
        let real_server = MemberReport { down: Some(Down::default()), ..well() };
        for harmless in [real_server, delta(5), hearing(&[2], &[3])] {
            assert!(!is_worse(&harmless, &well()), "{harmless:?}");
        }
    }
}
