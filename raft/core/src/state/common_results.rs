//! Remembers the results that tracked scripts have had on a holder and a standby together.
//!
//! A check of a service passes on both. A check for a role, such as a database's primary, never does.

use std::collections::BTreeSet;

use leasehold_model::{Config, Revision, TrackScript};

use super::{Outcome, State};

/// Each script's name, and whether it passed. Failures matter for scripts with `reverse`.
pub type CommonResults = BTreeSet<(String, bool)>;

impl State {
    pub(super) fn add_results(&mut self, at: Revision, results: &CommonResults) -> Outcome {
        if at != self.revision {
            return Outcome::Stale;
        }
        let known = results.iter().filter(|(name, _)| self.config.scripts.contains_key(name));
        self.common_results.extend(known.cloned());
        Outcome::Done
    }

    /// Forgets the scripts that `next` removes, or whose command it changes.
    pub(super) fn forget_results_of_changed(&mut self, next: &Config) {
        let is_same = |(old, new): (&TrackScript, &TrackScript)| {
            old.script.command == new.script.command && old.script_at == new.script_at
        };
        self.common_results.retain(|(name, _)| {
            self.config.scripts.get(name).zip(next.scripts.get(name)).is_some_and(is_same)
        });
    }
}
