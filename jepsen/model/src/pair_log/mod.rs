//! The model of Raft's log in a pair with a [spare vote](leasehold_raft_core::lease::StandIn).
//!
//! The model of the lease protocol assumes one committed log, and this model checks that assumption.
//! It counts votes and acknowledgements with the real `StandIn` and `reached_by_quorum`. The rest
//! restates what openraft and `raft/src/network/stand_in.rs` do:
//!
//! * The latest voters in a director's log count at once. A leader changes them only after it has
//!   committed the last change, and an entry of its own term.
//! * A leader sends entries before it has synced them. Saving a vote syncs the log.
//! * The spare has no term, vote or log. It grants its host every vote, and acknowledges what its
//!   host has synced.
//! * A restart loses the unsynced entries, the leadership and the win.
//!
//! There are no clocks or snapshots. Either director may campaign or claim at any time, and no step
//! is forced, so the runs include every freeze and cut.
//!
//! # What keeps the state space small
//!
//! * A request arrives at once or never. A director that would still accept it later has not changed
//!   its term meanwhile, and has no third node to hear from.
//! * A follower syncs and replies at once, and the leader commits as soon as it may. That only adds to
//!   the entries which must survive.
//! * A claim takes effect when its win is first used. Until then it could only make the peer lose.
//! * A director begins to play a spare only while its log names that spare. At other times nothing
//!   would ask the spare.

mod pair;
mod planted;
mod scope;
mod steps;
#[cfg(test)]
mod tests;
mod voters;

use stateright::{Checker, Model, Property};

use crate::report::Report;
use pair::Pair;
use planted::Fault;
pub(crate) use planted::{FAULTS, find_counterexample};
pub(crate) use scope::{SCOPES, Scope};
use steps::Action;

const ONE_HISTORY: &str = "one history";
const DURABLE: &str = "acknowledged is durable";

/// A pair's replication in one scope, optionally with a planted bug.
struct Replication {
    scope: Scope,
    fault: Option<Fault>,
}

/// Explores the whole scope.
pub(crate) fn check(scope: Scope) -> Report {
    let model = Replication { scope, fault: None };
    Report::of(model, scope.name.to_owned(), scope.bounds(), |checker| checker.spawn_dfs().join())
}

impl Model for Replication {
    type State = Pair;
    type Action = Action;

    fn init_states(&self) -> Vec<Pair> {
        vec![Pair::new(self.scope.voters)]
    }

    fn actions(&self, pair: &Pair, actions: &mut Vec<Action>) {
        self.possible(pair, actions);
    }

    fn next_state(&self, before: &Pair, action: Action) -> Option<Pair> {
        let mut pair = before.clone();
        self.step(&mut pair, action);
        Some(pair)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::<Self>::always(ONE_HISTORY, |_, pair| !pair.is_forked),
            Property::<Self>::always(DURABLE, |_, pair| pair.is_durable()),
            Property::<Self>::always("one leader in a term", |_, pair| pair.has_one_leader()),
        ];
        let goals = self.scope.goals.iter();
        properties.extend(goals.map(|(name, is_reached)| Property::sometimes(name, *is_reached)));
        properties
    }
}

impl Replication {
    fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }
}
