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
}

/// What the file held when it last matched the cluster. It is stored in the data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMatch {
    contents: Option<Contents>,
    /// The revision that had the configuration of `contents`.
    revision: Revision,
}

impl LastMatch {
    /// The record for a file that a member sees for the first time, as after an upgrade or a
    /// reinstallation. The file counts as untouched if the history has it, or may have dropped it.
    #[must_use]
    pub fn assume(file: &Contents, state: &State) -> Self {
        let dropped = Some(state.dropped()).filter(|dropped| dropped.0 > 0);
        match file.find_in(state).or(dropped).filter(|revision| *revision < state.revision) {
            Some(revision) => Self { contents: Some(file.clone()), revision },
            None => Self::default(),
        }
    }

    /// Also records a match.
    pub fn compare(&mut self, file: &Contents, state: &State, running: Settings) -> Comparison {
        if file.matches(state, running) {
            let matched = self.contents.get_or_insert_default();
            matched.settings = file.settings;
            // A file that is half written must not erase the record.
            if file.config.is_some() || state.revision.0 == 0 {
                (matched.config, self.revision) = (Some(state.config.clone()), state.revision);
            }
            return Comparison::Matches;
        }
        let Some(matched) = &self.contents else { return Comparison::NeverMatched };
        let matched = Contents {
            config: file.config.as_ref().and(matched.config.clone()),
            settings: matched.settings.limited_to(file.settings),
        };
        // This edit was applied on another host and then rolled back.
        let was_undone = |applied| self.revision < applied && applied < state.revision;
        if matched == *file {
            Comparison::Outdated
        } else if matched.config.is_none() && file.config.is_some() {
            Comparison::NeverMatched
        } else if !matched.matches(state, running) || file.find_in(state).is_some_and(was_undone) {
            Comparison::Diverged
        } else {
            Comparison::Edited
        }
    }
}
