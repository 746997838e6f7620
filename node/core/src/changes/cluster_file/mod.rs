//! Decides what a host's cluster file means for the running cluster.
//!
//! Each host remembers what its file held when it last matched the cluster. Comparing the file and the
//! cluster with that record shows which of the two has changed, as in a three-way merge.

mod members;
mod settings;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use leasehold_model::{Config, Revision};
use leasehold_node_config::cluster_file::includes_change;
use leasehold_node_config::document::differs_only_by_defaults;
use leasehold_raft_core::state::State;
use serde::{Deserialize, Serialize};

use super::plan;

pub use members::AgreedMembers;
pub use settings::{Settings, TimingSetting};

/// What a file asks for. A part that it leaves out matches anything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    pub config: Option<Arc<Config>>,
    pub settings: Settings,
}

impl Contents {
    fn matches(&self, state: &State, running: Settings) -> bool {
        self.config.as_ref().is_none_or(|config| *config == state.config)
            && self.settings.differing_from(running).is_empty()
    }

    /// Whether this file has every change that the cluster has had since `base`.
    fn keeps_changes(&self, base: &Self, state: &State, running: Settings) -> bool {
        let changed = running.limited_to(base.settings).differing_from(base.settings);
        let configs = base.config.as_deref().zip(self.config.as_deref());
        changed.differing_from(self.settings).is_empty()
            && configs.is_none_or(|(base, own)| includes_change([base, own, &state.config]))
    }

    /// Whether this file would bring back any part of what one of `undone` has, and `running` has not.
    fn repeats_any<'a>(
        &self,
        running: &Config,
        mut undone: impl Iterator<Item = &'a Arc<Config>>,
    ) -> bool {
        let Some(config) = &self.config else { return false };
        let own = plan::changes(running, config);
        undone.any(|past| {
            let rejected = plan::changes(running, past);
            rejected.iter().any(|change| own.iter().any(|own| own.has_part_of(change)))
        })
    }

    /// The latest revision in the history that has this configuration.
    fn find_in(&self, state: &State) -> Option<Revision> {
        let config = self.config.as_ref()?;
        state.revisions().rev().find(|past| past.config == config).map(|past| past.revision)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The file is what runs.
    Matches,
    /// Neither has changed, but the file's checks have defaults that the cluster's lack. A reload
    /// applies those.
    NewDefaults,
    /// Only the cluster has changed.
    Outdated,
    /// The file has changed, and undoes nobody's change. A reload applies it.
    Edited,
    /// Both have changed.
    Diverged,
    /// The file has changed, but still has some of a change that was rolled back.
    RolledBack,
    /// The same, but the file undoes nobody's change. A forced reload applies it.
    Repeats,
    NeverMatched,
    /// The file is untouched, but the history is too short to show whether it has ever matched.
    Unknown,
}

/// What the file held when it last matched the cluster. It is stored in the data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMatch {
    contents: Option<Contents>,
    /// The revision with which the file began to match.
    revision: Revision,
    /// Until the first match: a file that may have matched a revision that the history has dropped.
    first_seen: Option<Contents>,
    /// The file, while it equals a later revision that was replaced before this member compared them.
    #[serde(default)]
    missed: Option<Contents>,
    #[serde(default)]
    pub members: AgreedMembers,
    /// Whether the file has ever had its secret. A cluster that was built by commands needs none.
    #[serde(default)]
    pub had_secret: bool,
}

impl LastMatch {
    /// The record for a file that a member sees for the first time, as after an upgrade or a
    /// reinstallation.
    #[must_use]
    pub fn assume(file: &Contents, state: &State) -> Self {
        let may_be_dropped = state.dropped().0 > 0 && file.find_in(state).is_none();
        Self { first_seen: may_be_dropped.then(|| file.clone()), ..Self::default() }
    }

    /// What the file held before any edit that is not applied. `None` if it has never matched.
    #[must_use]
    pub fn base(&self) -> Option<&Contents> {
        self.missed.as_ref().or(self.contents.as_ref()).or(self.first_seen.as_ref())
    }

    /// Also records a match.
    pub fn compare(&mut self, file: &Contents, state: &State, running: Settings) -> Comparison {
        let Some(stored) = self.stored_without_defaults(file, state) else {
            return self.compare_exactly(file, state, running);
        };
        let untouched = Contents { config: Some(stored), settings: file.settings };
        let comparison = self.compare_exactly(&untouched, state, running);
        if comparison == Comparison::Matches { Comparison::NewDefaults } else { comparison }
    }

    /// The configuration that was stored from this file, if that lacks defaults which the file has now.
    fn stored_without_defaults(&self, file: &Contents, state: &State) -> Option<Arc<Config>> {
        let config = file.config.as_ref()?;
        let base = self.base().and_then(|base| base.config.as_ref());
        let mut known = [&state.config].into_iter().chain(base);
        if known.clone().any(|stored| stored == config) {
            return None;
        }
        let is_origin = |stored: &&Arc<Config>| differs_only_by_defaults(config, stored);
        let in_history = || match self.contents.is_none() && file.find_in(state).is_none() {
            true => state.revisions().rev().map(|past| past.config).find(is_origin),
            false => None,
        };
        known.find(is_origin).or_else(in_history).cloned()
    }

    fn compare_exactly(&mut self, file: &Contents, state: &State, running: Settings) -> Comparison {
        self.missed = None;
        if file.matches(state, running) {
            let matched = self.contents.get_or_insert_default();
            (matched.settings, self.first_seen) = (file.settings, None);
            // A file that is half written must not erase the record.
            if file.config.is_some() && file.config != matched.config {
                (matched.config, self.revision) = (file.config.clone(), state.revision);
            }
            return Comparison::Matches;
        }
        // The file may have matched while this member was down.
        if self.contents.is_none()
            && let Some(revision) = file.find_in(state).filter(|found| *found < state.revision)
        {
            (self.contents, self.revision, self.first_seen) = (Some(file.clone()), revision, None);
        }
        self.follow_rollback(file, state);
        let Some(matched) = &self.contents else {
            let is_untouched = self.first_seen.as_ref() == Some(file);
            return if is_untouched { Comparison::Unknown } else { Comparison::NeverMatched };
        };
        let matched = Contents {
            config: file.config.as_ref().and(matched.config.clone()),
            settings: matched.settings.limited_to(file.settings),
        };
        if matched == *file {
            return Comparison::Outdated;
        }
        if matched.config.is_none() && file.config.is_some() && state.revision.0 > 0 {
            return Comparison::NeverMatched;
        }
        let undoes_nothing =
            matched.matches(state, running) || file.keeps_changes(&matched, state, running);
        // This edit was applied on another host and then rolled back.
        let was_undone = |applied| self.revision < applied && applied < state.revision;
        if file.find_in(state).is_some_and(was_undone) {
            self.missed = Some(Contents { config: file.config.clone(), ..matched });
            if undoes_nothing { Comparison::Repeats } else { Comparison::Diverged }
        } else if self.repeats_rolled_back(file, state) {
            if undoes_nothing { Comparison::Repeats } else { Comparison::RolledBack }
        } else if undoes_nothing {
            Comparison::Edited
        } else {
            Comparison::Diverged
        }
    }

    /// Whether the cluster has returned to a configuration that it had at the last match or just
    /// before, and the file has some of what was undone by that.
    fn repeats_rolled_back(&self, file: &Contents, state: &State) -> bool {
        let before = state.revisions().rev().find(|past| past.revision < self.revision);
        let first = before.map_or(self.revision, |past| past.revision);
        let recent = state.revisions().filter(|past| past.revision >= first);
        let undone = recent.map(|past| past.config).skip_while(|past| **past != state.config);
        file.repeats_any(&state.config, undone)
    }

    /// If the file's last change was rolled back and the file has nothing of it any more, the edit
    /// counts from the restored revision.
    fn follow_rollback(&mut self, file: &Contents, state: &State) {
        let matched = self.contents.as_mut().and_then(|contents| contents.config.as_mut());
        let before = state.revisions().rev().find(|past| past.revision < self.revision);
        let (Some(matched), Some(before)) = (matched, before) else { return };
        let was_rolled_back = *matched != state.config && *before.config == state.config;
        if was_rolled_back
            && file.config.is_some()
            && !file.repeats_any(&state.config, [&*matched].into_iter())
        {
            (*matched, self.revision) = (state.config.clone(), before.revision);
        }
    }
}
