//! Tracks whether a member's reports reach a leader.
//!
//! Renewals may pass where calls to the leader don't. A holder that is cut off in this way keeps its
//! leases, but only for as long as it has nothing to say that could move them.

use std::time::Duration;

use leasehold_model::{BootNanos, Eligibility};

#[derive(Debug, Default)]
pub(super) struct Delivery {
    report: Eligibility,
    /// When the report last changed in a way that matters, if no leader has received that yet.
    news_at: Option<BootNanos>,
    /// When the first report was sent since a leader last replied.
    unanswered_since: Option<BootNanos>,
}

impl Delivery {
    pub(super) fn handle_report(&mut self, report: Eligibility, now: BootNanos) {
        if health(&report) != health(&self.report) {
            self.news_at = Some(now);
        }
        self.report = report;
    }

    pub(super) fn handle_sent(&mut self, sent: BootNanos) {
        self.unanswered_since.get_or_insert(sent);
    }

    /// Records that a leader has received the report that was sent at `sent`.
    pub(super) fn handle_delivered(&mut self, sent: BootNanos) {
        self.unanswered_since = None;
        self.news_at.take_if(|news| *news <= sent);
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

/// The parts of a report that say how well the director serves. The list of interfaces is left out,
/// because it changes with the members' own network too.
fn health(report: &Eligibility) -> impl PartialEq {
    let Eligibility { priority_delta, faults, unable, impaired, down, ways, .. } = report;
    let ways = ways.as_ref().map(|ways| (&ways.lacks, &ways.hearing));
    (priority_delta, faults, unable, impaired, down, ways)
}
