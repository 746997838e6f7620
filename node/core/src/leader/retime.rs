//! Applies changes of the cluster's timing, and completes a change to a shorter ttl.

use leasehold_model::BootNanos;
use leasehold_raft_core::state::{Command, Lease, TimingChange};

use super::Leader;
use super::in_flight::{Change, Subject};

impl Leader {
    pub(super) fn update_timing(&mut self) {
        self.timing = self.state.longest_timing(self.timing);
        self.grantor.handle_timing(self.timing);
        self.progress.handle_ttl(self.timing.ttl);
    }

    /// Proposes [`Command::Shortened`] once all renewals under the old, longer ttl have expired.
    pub(super) fn shorten_timing(&mut self, now: BootNanos) {
        let Some(TimingChange { index, longer: Some(longer), .. }) = self.state.retimed else {
            return;
        };
        let has_applied =
            |node| self.reports.get(node).is_some_and(|report| report.programmed >= index);
        let knows = |lease: &Lease| lease.epoch.0 > index || lease.holder.is_none_or(has_applied);
        match self.adopted.filter(|(adopted, _)| *adopted == index) {
            None if self.state.leases.values().all(knows) => self.adopted = Some((index, now)),
            Some((_, since))
                if now >= longer.grantor_over(since)
                    && !self.in_flight.is_pending(Subject::ShortenTtl) =>
            {
                let command = Command::Shortened { index };
                self.propose(&[Change { subject: Subject::ShortenTtl, command }], None);
            }
            None | Some(_) => {}
        }
    }
}
