//! Decides when an item's result is steady, so that it can be compared with another director's.
//!
//! When a role changes hands, its check passes on both directors for a moment: the old holder has
//! yet to stop its service, or to run the script again.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Config, ItemKind, ItemResult, TrackedItem};

use super::{Facts, ItemState};

/// How long an item's very first result must last.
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
    pub fn result(&self, passes: bool) -> ItemResult {
        let is_steady = self.passes == Some(passes) && self.last_run >= self.steady_from;
        ItemResult { passes, is_steady, is_dead: false }
    }
}

/// The steadiness of endpoints, processes and files. Unlike scripts, they report only changes.
#[derive(Debug, Default)]
pub struct WatchedResults(BTreeMap<String, Steadiness>);

impl WatchedResults {
    /// Returns the results by key. Call it when the facts change, and at [`Self::poll_timeout`].
    pub fn update(
        &mut self,
        config: &Config,
        facts: &Facts,
        now: BootNanos,
    ) -> BTreeMap<String, ItemResult> {
        let mut before = std::mem::take(&mut self.0);
        let mut results = BTreeMap::new();
        let mut add = |kind, name: &str, passes: bool, shows_death: bool, notice_ms: u32| {
            let key = TrackedItem { kind, name }.key();
            let mut steadiness = before.remove(&key).unwrap_or_default();
            steadiness.handle_run(passes, Duration::from_millis(notice_ms.into()), now);
            let is_dead = !passes && shows_death;
            results.insert(key.clone(), ItemResult { is_dead, ..steadiness.result(passes) });
            self.0.insert(key, steadiness);
        };
        let is_known = |(_, state): &(&String, &ItemState)| **state != ItemState::Unknown;
        for (name, state) in facts.endpoints.iter().filter(is_known) {
            let Some(own) = config.endpoints.get(name) else { continue };
            let may_be_role = own.url.reveal().starts_with("http") && facts.may_deny_role(name);
            let probe_ms = own.interval_ms.saturating_add(own.timeout_ms);
            let notice_ms = probe_ms.saturating_mul(own.rise.max(own.fall));
            add(ItemKind::Endpoint, name, *state == ItemState::Healthy, !may_be_role, notice_ms);
        }
        for (name, state) in facts.processes.iter().filter(is_known) {
            let Some(own) = config.processes.get(name) else { continue };
            let notice_ms = own.fork_delay_ms.max(own.terminate_delay_ms);
            add(ItemKind::Process, name, *state == ItemState::Healthy, true, notice_ms);
        }
        for (name, number) in &facts.files {
            add(ItemKind::File, name, *number == 0, false, 0);
        }
        results
    }

    /// When the next result becomes steady.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        let unsteady = self.0.values().filter(|item| item.last_run < item.steady_from);
        unsteady.map(|item| item.steady_from).min()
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
