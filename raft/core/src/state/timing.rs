//! Changes of the cluster's timing. The [lease protocol](crate::lease) explains why they are safe.

use serde::{Deserialize, Serialize};

use super::{Outcome, State};
use crate::lease::Timing;

/// The result of the latest change of timing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimingChange {
    pub timing: Timing,
    /// The log index of the change.
    pub index: u64,
    /// An earlier timing with a longer ttl, which a holder may still be using.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longer: Option<Timing>,
    /// The leader switches to the recommended profile automatically.
    pub auto: bool,
}

/// Who chose a timing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TimingSource {
    /// An operator chose the timing, which turns automatic changes off.
    Manual,
    /// An operator turned automatic changes on.
    Auto,
    /// The leader chose the timing from measurements. Refused if an operator has since turned
    /// automatic changes off.
    Measured,
}

impl State {
    /// The timing that holders use. `first` applies until the log changes it.
    #[must_use]
    pub fn timing(&self, first: Timing) -> Timing {
        self.retimed.map_or(first, |change| change.timing)
    }

    /// The timing with the longest ttl that a holder may still use. Voters wait by this
    /// timing.
    #[must_use]
    pub fn longest_timing(&self, first: Timing) -> Timing {
        self.retimed.map_or(first, |change| change.longer.unwrap_or(change.timing))
    }

    pub(super) fn retime(
        &mut self,
        index: u64,
        (first, timing): (Timing, Timing),
        choice: TimingSource,
    ) -> Outcome {
        if choice == TimingSource::Measured && !self.retimed.is_some_and(|change| change.auto) {
            return Outcome::Refused("automatic timing has been turned off".to_owned());
        }
        if let Some(broken) = timing.check().err().and_then(|all| all.into_iter().next()) {
            return Outcome::Refused(format!("this timing is unsafe: {broken}"));
        }
        if !timing.outlasts_election() && !self.renews_with_voters() {
            return Outcome::Refused("this ttl is too short until all members are upgraded".into());
        }
        let longer = Some(self.longest_timing(first)).filter(|longest| longest.ttl > timing.ttl);
        if longer.is_some() {
            self.revoke_rules(index);
        }
        self.retimed =
            Some(TimingChange { timing, index, longer, auto: choice != TimingSource::Manual });
        Outcome::Done
    }

    pub(super) fn shorten(&mut self, index: u64) -> Outcome {
        match &mut self.retimed {
            Some(retimed) if retimed.index == index => {
                retimed.longer = None;
                Outcome::Done
            }
            Some(_) | None => Outcome::Stale,
        }
    }
}
