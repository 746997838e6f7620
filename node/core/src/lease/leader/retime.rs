//! Follows the cluster's timing, and completes a change to a shorter ttl.

use leasehold_raft_core::state::{Command, TimingChange};

use super::Leader;
use super::in_flight::{Change, Subject};

impl Leader {
    pub(super) fn update_timing(&mut self) {
        self.timing = self.state.longest_timing(self.timing).for_control();
        self.progress.handle_ttl(self.timing.ttl);
    }

    /// Proposes [`Command::Shortened`] once all renewals under the old, longer ttl have expired.
    pub(super) fn shorten_timing(&mut self) {
        let Some(TimingChange { index, longer: Some(_), .. }) = self.state.retimed else {
            return;
        };
        if self.state.rules_are_settled(self.failures.liveness.cleared) {
            self.propose_once(Subject::ShortenTtl, Command::Shortened { index });
        }
    }

    pub(super) fn propose_once(&mut self, subject: Subject, command: Command) {
        if !self.in_flight.is_pending(subject) {
            self.propose(&[Change { subject, command }], None);
        }
    }
}
