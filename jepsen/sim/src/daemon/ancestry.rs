//! Which change of the configuration was built on which. After a fork, this shows whether each
//! acknowledged change is still live or saved.

use std::collections::BTreeSet;

use leasehold_model::Config;
use leasehold_raft::state::State;

/// The `router_id` key that stores the id of a configuration's last change.
const KEY: &str = "change";

#[derive(Debug, Default)]
pub(crate) struct Ancestry {
    /// By the id of each proposed change: the change that it was built on.
    parents: Vec<Option<usize>>,
    /// The acknowledged changes, without those that the operator has saved or destroyed.
    owed: BTreeSet<usize>,
}

impl Ancestry {
    /// Gives `config`, a change of `base`, an id.
    pub(super) fn mark(&mut self, config: &mut Config, base: &State) -> usize {
        let change = self.parents.len();
        self.parents.push(last_change(base));
        config.global.router_id.insert(KEY.to_owned(), change.to_string());
        change
    }

    pub(super) fn acknowledge(&mut self, change: usize) {
        self.owed.insert(change);
    }

    /// The configuration of `state` is now in a file.
    pub(crate) fn save(&mut self, state: &State) {
        self.owed = &self.owed - &self.changes_in(state);
    }

    /// The operator overwrites `state`. Nobody can keep the changes that none of the `others` has.
    pub(crate) fn destroy<'a>(&mut self, state: &State, others: impl Iterator<Item = &'a State>) {
        let kept = others.flat_map(|other| self.changes_in(other)).collect();
        self.owed = &self.owed - &(&self.changes_in(state) - &kept);
    }

    /// The acknowledged changes that are neither in `live` nor saved.
    pub(crate) fn lost(&self, live: &State) -> BTreeSet<usize> {
        &self.owed - &self.changes_in(live)
    }

    fn changes_in(&self, state: &State) -> BTreeSet<usize> {
        std::iter::successors(last_change(state), |change| self.parents[*change]).collect()
    }
}

fn last_change(state: &State) -> Option<usize> {
    state.config.global.router_id.get(KEY)?.parse().ok()
}
