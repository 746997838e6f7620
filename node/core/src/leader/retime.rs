//! Changes the rules of renewals: follows the cluster's timing, completes a change to a shorter ttl,
//! and switches an upgraded cluster to renewals with the voters.

use leasehold_model::BootNanos;
use leasehold_raft_core::state::{Command, Lease, TimingChange, VOTER_RENEWALS};

use super::Leader;
use super::in_flight::{Change, Subject};

impl Leader {
    pub(super) fn update_timing(&mut self) {
        self.timing = self.state.longest_timing(self.timing).for_control();
        self.grantor.handle_timing(self.timing);
        self.progress.handle_ttl(self.timing.ttl);
    }

    /// Proposes [`Command::Shortened`] once all renewals under the old, longer ttl have expired.
    pub(super) fn shorten_timing(&mut self, now: BootNanos) {
        let Some(TimingChange { index, longer: Some(longer), .. }) = self.state.retimed else {
            return;
        };
        let has_expired = if self.state.renews_with_voters() {
            self.state.rules_are_settled(self.failures.liveness.cleared)
        } else {
            self.adopted_at(index, now).is_some_and(|since| now >= longer.expiry(since))
        };
        if has_expired {
            self.propose_once(Subject::ShortenTtl, Command::Shortened { index });
        }
    }

    /// Proposes [`Command::RenewWithVoters`] once every member can read it.
    pub(super) fn switch_to_voters(&mut self) {
        if !self.state.renews_with_voters()
            && self.state.applied >= self.inherited
            && self.state.common_format() >= VOTER_RENEWALS
        {
            self.propose_once(Subject::RenewWithVoters, Command::RenewWithVoters);
        }
    }

    /// Since when every holder has had the timing change at `index`.
    fn adopted_at(&mut self, index: u64, now: BootNanos) -> Option<BootNanos> {
        let has_applied =
            |node| self.reports.get(node).is_some_and(|report| report.programmed >= index);
        let knows = |lease: &Lease| lease.epoch.0 > index || lease.holder.is_none_or(has_applied);
        self.adopted = self
            .adopted
            .filter(|(adopted, _)| *adopted == index)
            .or_else(|| self.state.leases.values().all(knows).then_some((index, now)));
        self.adopted.map(|(_, since)| since)
    }

    pub(super) fn propose_once(&mut self, subject: Subject, command: Command) {
        if !self.in_flight.is_pending(subject) {
            self.propose(&[Change { subject, command }], None);
        }
    }
}
