//! Decides when a script's result is steady, so that it can be compared with another director's.
//!
//! When a role changes hands, its check passes on both directors for a moment: the old holder has
//! yet to stop its service, or to run the script again.

use std::time::Duration;

use leasehold_model::{BootNanos, ScriptResult};

/// How long a script's very first result must last.
const FIRST_LASTS: Duration = Duration::from_secs(1);

/// How long two directors may both have a role during a handover.
const OVERLAP_MAX: Duration = Duration::from_secs(5);

/// The latest runs of a script that all had the same outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steadiness {
    passes: Option<bool>,
    steady_from: BootNanos,
    last_run: BootNanos,
}

impl Steadiness {
    /// Records a run. Another director needs up to `notice_within` to see a change of its own.
    pub fn handle_run(&mut self, passes: bool, notice_within: Duration, now: BootNanos) {
        self.last_run = now;
        match self.passes.replace(passes) {
            None => self.steady_from = now.after(FIRST_LASTS),
            Some(before) if before == passes => {}
            Some(_) => self.steady_from = now.after(OVERLAP_MAX + notice_within),
        }
    }

    /// `passes` is the result after `rise` and `fall`.
    #[must_use]
    pub fn result(&self, passes: bool) -> ScriptResult {
        let is_steady = self.passes == Some(passes) && self.last_run >= self.steady_from;
        ScriptResult { passes, is_steady }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_result_is_steady_only_after_a_handover_would_have_ended() {
        let mut script = Steadiness::default();
        let mut run = |second: u64, passes| {
            script.handle_run(passes, Duration::from_secs(2), BootNanos(second * 1_000_000_000));
            script.result(true).is_steady
        };
        assert_eq!([run(0, true), run(1, true), run(2, false)], [false, true, false]);
        assert_eq!([run(3, true), run(9, true), run(10, true)], [false, false, true]);
    }
}
