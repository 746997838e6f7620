//! Decides what a host's cluster file means for the running cluster.
//!
//! Each host remembers what its file held when it last matched the cluster. Comparing the file and the
//! cluster with that record shows which of the two has changed, as in a three-way merge.

mod settings;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use leasehold_model::{Config, Revision};
use leasehold_raft_core::state::State;
use serde::{Deserialize, Serialize};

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
    /// Only the cluster has changed.
    Outdated,
    /// Only the file has changed. This is the only case in which a reload applies it.
    Edited,
    /// Both have changed.
    Diverged,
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
}

impl LastMatch {
    /// The record for a file that a member sees for the first time, as after an upgrade or a
    /// reinstallation.
    #[must_use]
    pub fn assume(file: &Contents, state: &State) -> Self {
        let may_be_dropped = state.dropped().0 > 0 && file.find_in(state).is_none();
        Self { first_seen: may_be_dropped.then(|| file.clone()), ..Self::default() }
    }

    /// Also records a match.
    pub fn compare(&mut self, file: &Contents, state: &State, running: Settings) -> Comparison {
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
            *self = Self { contents: Some(file.clone()), revision, first_seen: None };
        }
        let Some(matched) = &self.contents else {
            let is_untouched = self.first_seen.as_ref() == Some(file);
            return if is_untouched { Comparison::Unknown } else { Comparison::NeverMatched };
        };
        let matched = Contents {
            config: file.config.as_ref().and(matched.config.clone()),
            settings: matched.settings.limited_to(file.settings),
        };
        // This edit was applied on another host and then rolled back.
        let was_undone = |applied| self.revision < applied && applied < state.revision;
        if matched == *file {
            Comparison::Outdated
        } else if matched.config.is_none() && file.config.is_some() && state.revision.0 > 0 {
            Comparison::NeverMatched
        } else if !matched.matches(state, running) || file.find_in(state).is_some_and(was_undone) {
            Comparison::Diverged
        } else {
            Comparison::Edited
        }
    }
}
