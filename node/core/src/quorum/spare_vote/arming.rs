//! Decides when the sole voter of a pair opens the next spare vote.
//!
//! Hosts fail twice, so the pair arms as soon as a lost peer is back. Only trouble with the arbiter
//! makes it pause.

use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};

use super::{Action, ArbiterStatus, FAILURES_MAX, View};
use crate::placement::timers::{ARM_AFTER, ARMINGS_FORGOTTEN_AFTER, OPEN_RETRY};

#[derive(Debug, Default)]
pub(super) struct Arming {
    /// When to open a record, if the contact with the peer lasts.
    due_at: Option<BootNanos>,
    is_opening: bool,
    /// The latest spare in the log.
    latest: Option<NodeId>,
    /// Both directors have been there since the latest spare was opened.
    has_kept_peer: bool,
    /// The number of recent armings that no director's absence explains, and the time of the latest.
    recent: (u32, BootNanos),
    /// The number of failed attempts in a row, and the latest error.
    failures: (u32, String),
}

impl Arming {
    pub(super) fn handle_death(&mut self) {
        self.has_kept_peer = false;
    }

    pub(super) fn poll(&mut self, view: &View<'_>, now: BootNanos) -> Option<Action> {
        let previous = view.state.spare_vote.as_ref().map(|spare| spare.id);
        let is_new = std::mem::replace(&mut self.latest, previous) != previous;
        self.has_kept_peer |= is_new && view.state.offered_spare().is_some();
        self.has_kept_peer &= view.is_in_pair() && !view.misses_peer && !view.has_peer_failed;
        let is_wanted = view.arbiter == ArbiterStatus::Approved
            && view.spare().is_none()
            && view.state.sole_voter() == Some(view.node)
            && view.is_in_pair();
        if !is_wanted {
            self.failures = Default::default();
        }
        if !is_wanted || !view.is_peer_ready || self.is_opening {
            self.due_at = None;
            return None;
        }
        if now.since(self.recent.1) >= ARMINGS_FORGOTTEN_AFTER {
            self.recent.0 = 0;
        }
        let pause = match self.failures.0.checked_sub(1) {
            Some(retries) => OPEN_RETRY.delay(retries),
            None if self.has_kept_peer => ARM_AFTER.delay(self.recent.0),
            None => Duration::ZERO,
        };
        if now < *self.due_at.get_or_insert(now.after(pause)) {
            return None;
        }
        if self.has_kept_peer && self.failures.0 == 0 {
            self.recent = (self.recent.0.saturating_add(1), now);
        }
        (self.is_opening, self.has_kept_peer) = (true, true);
        Some(Action::Open { previous })
    }

    pub(super) fn handle_opened(&mut self, result: Result<(), String>) {
        let count = self.failures.0.saturating_add(1);
        self.failures = result.err().map(|why| (count, why)).unwrap_or_default();
        (self.is_opening, self.due_at) = (false, None);
    }

    pub(super) fn poll_timeout(&self) -> Option<BootNanos> {
        self.due_at
    }

    /// Why records cannot be opened.
    pub(super) fn failure(&self) -> Option<&str> {
        (self.failures.0 >= FAILURES_MAX).then_some(self.failures.1.as_str())
    }
}
