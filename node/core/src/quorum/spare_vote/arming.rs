//! Decides when the sole voter of a pair opens the next spare vote.

use leasehold_model::BootNanos;

use super::{Action, ArbiterStatus, View};
use crate::placement::timers::{ARM_AFTER, ARMINGS_FORGOTTEN_AFTER};

#[derive(Debug, Default)]
pub(super) struct Arming {
    /// When to open a record, if the contact with the peer lasts.
    due_at: Option<BootNanos>,
    is_opening: bool,
    /// The number of recent armings, and the time of the latest.
    recent: (u32, BootNanos),
    failure: Option<String>,
}

impl Arming {
    pub(super) fn poll(&mut self, view: &View<'_>, now: BootNanos) -> Option<Action> {
        let is_wanted = view.arbiter == ArbiterStatus::Approved
            && view.spare().is_none()
            && view.state.sole_voter() == Some(view.node)
            && view.is_in_pair();
        self.failure.take_if(|_| !is_wanted);
        if !is_wanted || !view.is_peer_ready || self.is_opening {
            self.due_at = None;
            return None;
        }
        if now.since(self.recent.1) >= ARMINGS_FORGOTTEN_AFTER {
            self.recent.0 = 0;
        }
        self.is_opening =
            now >= *self.due_at.get_or_insert(now.after(ARM_AFTER.delay(self.recent.0)));
        let previous = view.state.spare_vote.as_ref().map(|spare| spare.id);
        self.is_opening.then_some(Action::Open { previous })
    }

    pub(super) fn handle_opened(&mut self, result: Result<(), String>, now: BootNanos) {
        if result.is_ok() {
            self.recent = (self.recent.0.saturating_add(1), now);
        }
        (self.is_opening, self.due_at, self.failure) = (false, None, result.err());
    }

    pub(super) fn poll_timeout(&self) -> Option<BootNanos> {
        self.due_at
    }

    /// Why the last record could not be opened.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }
}
