//! Ends a pause when its time is up, without a wall clock.
//!
//! Every member times the pause, so a new leader knows the end. A member that restarts has only the
//! log, so the leader records the remaining time there now and then.

use std::time::Duration;

use leasehold_model::BootNanos;
use leasehold_raft_core::state::{Command, PauseChange};

use super::Leader;
use super::in_flight::Subject;

/// The remaining time is recorded whenever it has shrunk by this fraction, and by [`STEP_MIN_MS`].
/// A restart can extend the pause by that much.
const STEP_DIVISOR: u64 = 20;
const STEP_MIN_MS: u64 = 5000;

impl Leader {
    pub(super) fn time_pause(&mut self, now: BootNanos) {
        self.pause_end = self.state.pause.as_ref().map(|pause| {
            let end = now.after(Duration::from_millis(pause.left_ms));
            let known = self.pause_end.filter(|(index, _)| *index == pause.index);
            (pause.index, known.map_or(end, |(_, known)| known.min(end)))
        });
    }

    pub(super) fn count_pause_down(&mut self, now: BootNanos) {
        let (Some(pause), Some((index, end))) = (&self.state.pause, self.pause_end) else { return };
        let left_ms = u64::try_from(end.since(now).as_millis()).unwrap_or(u64::MAX);
        let step_ms = (pause.left_ms / STEP_DIVISOR).max(STEP_MIN_MS);
        if left_ms <= pause.left_ms.saturating_sub(step_ms) {
            let command = Command::Pause(PauseChange::Countdown { index, left_ms });
            self.propose_once(Subject::PauseCountdown, command);
        }
    }
}
