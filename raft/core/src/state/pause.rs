//! An operator's pause, during which priorities and the checks of services move no VIP.

use std::sync::Arc;

use leasehold_model::Instance;
use serde::{Deserialize, Serialize};

use super::{Event, EventKind, OperatorAction, Outcome, State};

/// The displayed end of a pause is corrected once it is wrong by more than this.
const DISPLAY_ERROR_MAX_MS: u64 = 5000;

/// A pause lasts until a log entry ends it, so no member compares it with a wall clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The log index of the operator's command.
    pub index: u64,
    /// The time that was left when the leader last recorded it.
    pub left_ms: u64,
    /// The expected end, for display.
    pub until_unix_ms: u64,
    pub author: String,
    pub message: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseChange {
    /// Begin a pause, which replaces the current pause.
    Begin {
        duration_ms: u64,
        author: String,
        message: String,
    },
    /// The leader counts down the pause that began at `index`. It ends at 0.
    Countdown {
        index: u64,
        left_ms: u64,
    },
    Resume,
}

impl State {
    /// Whether a pause applies to the group of these instances. A role is followed regardless.
    /// The switch from keepalived pauses a group whose service it restarts.
    #[must_use]
    pub fn is_paused(&self, instances: &[(&str, &Instance)]) -> bool {
        let restarts = instances.first().is_some_and(|(name, _)| self.restarts_service_of(name));
        (self.pause.is_some() || restarts)
            && instances.iter().all(|(_, instance)| !instance.follow_role)
    }

    pub(super) fn change_pause(&mut self, at: u64, change: &PauseChange) -> Outcome {
        match change.clone() {
            PauseChange::Begin { duration_ms: left_ms, author, message } => {
                let index = self.applied;
                let until_unix_ms = at.saturating_add(left_ms);
                self.pause = Some(Pause { index, left_ms, until_unix_ms, author, message });
            }
            PauseChange::Countdown { index, left_ms } => {
                return self.count_down(at, index, left_ms);
            }
            PauseChange::Resume => self.pause = None,
        }
        Outcome::Done
    }

    pub(super) fn pause_action(&self, change: &PauseChange) -> Option<OperatorAction> {
        match change.clone() {
            PauseChange::Begin { duration_ms, message, .. } => {
                Some(OperatorAction::Pause { duration_ms, message })
            }
            PauseChange::Resume => self.pause.is_some().then_some(OperatorAction::Resume),
            PauseChange::Countdown { .. } => None,
        }
    }

    /// A countdown never extends a pause, so a witness that leads may propose it.
    fn count_down(&mut self, at: u64, index: u64, left_ms: u64) -> Outcome {
        let pause = self.pause.as_mut().filter(|pause| pause.index == index);
        let Some(pause) = pause.filter(|pause| left_ms <= pause.left_ms) else {
            return Outcome::Stale;
        };
        pause.left_ms = left_ms;
        let until_unix_ms = at.saturating_add(left_ms);
        if until_unix_ms.abs_diff(pause.until_unix_ms) > DISPLAY_ERROR_MAX_MS {
            pause.until_unix_ms = until_unix_ms;
        }
        if left_ms == 0 {
            self.pause = None;
            Arc::make_mut(&mut self.journal).push(Event::new(at, EventKind::PauseExpired));
        }
        Outcome::Done
    }
}
