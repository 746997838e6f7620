//! Sends a member's reports to the leader.

use leasehold_model::{BootNanos, MemberReport};

use super::{Member, MemberCommand};
use crate::lease::leader::Leases;

impl Member {
    /// Handles the leader's reply to the report sent at `sent`. `good` has the leases that the
    /// leader confirmed, or is `None` if the call failed.
    pub fn handle_answer(&mut self, sent: BootNanos, good: Option<Leases>, now: BootNanos) {
        self.delivery.handle_reply(sent, good.is_some(), now);
        self.protocol.handle_answer(&mut self.holder, sent, good, now);
        self.advance(false, now);
    }

    /// Records this node's new report, and sends it at once.
    pub fn handle_report(&mut self, report: MemberReport, now: BootNanos) {
        let has_taken_more =
            report.taken_from_keepalived != self.delivery.report().taken_from_keepalived;
        self.delivery.handle_report(report, now);
        if let Some(state) = self.left.source().filter(|_| has_taken_more) {
            self.act_on(state, now);
            self.advance(true, now);
        }
        self.needs_link_check = true;
        self.report_now(now);
    }

    /// Reports at once. Call this when the leader has changed.
    pub fn report_now(&mut self, now: BootNanos) {
        self.request_report();
        self.advance(false, now);
    }

    pub(super) fn request_report(&mut self) {
        self.delivery.request();
        self.protocol.request_report();
    }

    pub(super) fn next_report(&self) -> BootNanos {
        let next = || self.delivery.next_report(self.timing(), self.reflected);
        self.protocol.next_report(&self.holder, next)
    }

    /// Queues a report, if one is due.
    pub(super) fn report(&mut self, now: BootNanos) {
        let open = || self.open.iter().map(|(group, lease)| (*group, lease.epoch)).collect();
        let is_due = now >= self.next_report();
        let leases = self.protocol.poll_report(&self.holder, now, || is_due.then(open));
        let Some(leases) = leases else { return };
        let programmed = if self.is_started() { self.reflected } else { 0 };
        self.delivery.handle_sent(now, programmed);
        self.commands.push_back(MemberCommand::Report { sent: now, leases, programmed });
    }
}
