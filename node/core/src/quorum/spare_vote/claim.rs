//! Decides when a director claims the spare vote. A claim is always safe.

use leasehold_model::BootNanos;

use super::View;
use crate::placement::timers::{CLAIM_DELAY_TTLS, CLAIM_RETRY, CLAIM_WITHOUT_COMMITS_AFTER};

#[derive(Debug, Default)]
pub(super) struct ClaimSchedule {
    pub(super) is_due: bool,
    /// Why the latest claim has failed.
    pub(super) failure: Option<String>,
    death_reported_at: Option<BootNanos>,
    missed_since: Option<BootNanos>,
    without_commits_since: Option<BootNanos>,
    due_at: Option<BootNanos>,
    attempts: u32,
    next_attempt: BootNanos,
}

impl ClaimSchedule {
    pub(super) fn handle_death(&mut self, now: BootNanos) {
        self.death_reported_at = Some(now);
    }

    pub(super) fn update(&mut self, view: &View<'_>, now: BootNanos) {
        // After a ttl the renewals show the death too, unless the peer has started again.
        let has_died = self.death_reported_at.is_some_and(|at| now.since(at) <= view.ttl);
        let since = |known: Option<_>, is_so: bool| {
            (is_so && view.gains_by_win()).then_some(known.unwrap_or(now))
        };
        self.missed_since = since(self.missed_since, view.misses_peer || has_died);
        self.without_commits_since = since(self.without_commits_since, !view.can_commit);
        let delay_if = |is_worse: bool| view.ttl * CLAIM_DELAY_TTLS * u32::from(is_worse);
        // This covers a start without the peer, a stalled disk, and a firewall that passes only renewals.
        let patience = CLAIM_WITHOUT_COMMITS_AFTER.max(view.reply_limit);
        let for_raft =
            self.without_commits_since.map(|at| at.after(patience + delay_if(!view.holds())));
        let first = self.missed_since.into_iter().chain(for_raft).min();
        self.due_at = first.map(|at| at.after(delay_if(!view.can_serve)));
        self.is_due = self.due_at.is_some_and(|at| at <= now);
    }

    /// Whether to send a claim now. Earlier claims may still be under way, on a connection that hangs.
    pub(super) fn begin_attempt(&mut self, now: BootNanos) -> bool {
        if now < self.next_attempt {
            return false;
        }
        self.next_attempt = now.after(CLAIM_RETRY.delay(self.attempts));
        self.attempts = self.attempts.saturating_add(1);
        true
    }

    pub(super) fn poll_timeout(&self) -> Option<BootNanos> {
        self.due_at.map(|at| at.max(self.next_attempt))
    }
}
