//! A revision that is rolled back unless an operator confirms it in time.
//!
//! The state has no clock: directors count the time, and propose [`Command::Revert`]. Of that entry
//! and [`Command::Confirm`], only the first in the log has an effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{Config, NodeId, Overrides, Revision, pairs};
use serde::{Deserialize, Serialize};

use super::{Command, Note, Outcome, State};

/// What the rollback of the current revision restores. The history may not have kept it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unconfirmed {
    pub within_ms: u64,
    /// By the leader's wall clock.
    pub until_unix_ms: u64,
    pub previous: Revision,
    pub config: Arc<Config>,
    /// The [`Note::bytes`] of `config`.
    bytes: u64,
    /// The overrides of the real servers that the change removed.
    #[serde(with = "pairs")]
    pub(super) overrides: Arc<Overrides>,
    /// The pins of the instances that the change removed.
    pins: BTreeMap<String, NodeId>,
}

impl State {
    /// Why the configuration can't be changed now: the rollback would erase that change too.
    #[must_use]
    pub fn refusal_while_unconfirmed(&self) -> Option<String> {
        let previous = self.unconfirmed.as_ref()?.previous;
        Some(format!(
            "revision {} waits for confirmation; run `leasehold confirm` or `leasehold rollback \
             {previous}` first",
            self.revision
        ))
    }

    pub(super) fn apply_unconfirmed(
        &mut self,
        index: u64,
        at: u64,
        change: &Command,
        within_ms: u64,
    ) -> Outcome {
        let mut unconfirmed = Unconfirmed {
            within_ms,
            until_unix_ms: at.saturating_add(within_ms),
            previous: self.revision,
            config: self.config.clone(),
            bytes: self.current_revision().origin.map_or(0, |origin| origin.note.bytes),
            overrides: self.overrides.clone(),
            pins: self
                .groups
                .iter()
                .filter_map(|(name, group)| Some((name.clone(), *self.pins.get(group)?)))
                .collect(),
        };
        let groups = self.groups.clone();
        let outcome = self.change(index, at, change);
        if self.revision != unconfirmed.previous {
            Arc::make_mut(&mut unconfirmed.overrides)
                .retain(|name, _| !self.overrides.contains_key(name));
            // A renamed instance keeps its group, and so its pin.
            unconfirmed.pins.retain(|name, _| {
                !self.groups.contains_key(name) && !self.leases.contains_key(&groups[name])
            });
            self.unconfirmed = Some(unconfirmed);
        }
        outcome
    }

    /// Confirming the current revision again is no error, so that a caller may retry.
    pub(super) fn confirm(&mut self, revision: Revision) -> Outcome {
        if revision != self.revision {
            return Outcome::Refused(format!(
                "revision {revision} is not active, so it can't be confirmed; `leasehold history` \
                 shows whether it was rolled back"
            ));
        }
        Outcome::Applied { revision, changed: self.unconfirmed.take().is_some() }
    }

    pub(super) fn revert(
        &mut self,
        index: u64,
        at: u64,
        revision: Revision,
        note: &Note,
    ) -> Outcome {
        if revision != self.revision {
            return Outcome::Stale;
        }
        let Some(before) = self.unconfirmed.take() else { return Outcome::Stale };
        Arc::make_mut(&mut self.overrides).extend(Overrides::clone(&before.overrides));
        let note = Note { bytes: before.bytes, ..note.clone() };
        let outcome = self.apply_config(index, at, &before.config, Some(&note), None);
        for (name, node) in before.pins {
            if let Some(&group) = self.groups.get(&name) {
                self.change(index, at, &Command::Pin { group, node });
            }
        }
        outcome
    }
}
