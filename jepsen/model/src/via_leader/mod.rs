//! The model of [renewals with the leader](leasehold_raft_core::lease::via_leader).
//!
//! The model runs the real state machines of `leasehold-raft-core` (`Holder`, `Grantor`, `State`,
//! `Acknowledgements` and `takeover`), with a ttl of a few ticks. Consensus is abstract: a vote is
//! a promise, and a leader and one other voter commit an entry in one step. The next leader may or
//! may not have a deposed leader's uncommitted entry.
//!
//! The network can lose any message, or deliver it at any time to any node that believes it is the
//! leader. It can also duplicate a limited number of messages. One clock is slower than the others
//! by the maximum allowed drift.

mod cluster;
mod planted;
mod possible;
mod scope;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use leasehold_raft_core::state::State;
use stateright::{Checker, CheckerBuilder, Model, Property};

use crate::report::Report;
use cluster::{Cluster, Item};
pub(crate) use planted::{REMOVED, find_counterexample};
use scope::Fault;
pub(crate) use scope::Scope;
use steps::Action;

/// The lease protocol in one scope, optionally with a bug planted in the code that drives it.
struct Lease {
    scope: Scope,
    horizon: u64,
    fault: Fault,
    /// A cache of the state that each log produces, because replaying a log is slow.
    states: Mutex<HashMap<Vec<Item>, Arc<State>>>,
}

impl Lease {
    fn new(scope: Scope, horizon: u64, fault: Fault) -> Self {
        Self { scope, horizon, fault, states: Mutex::new(HashMap::new()) }
    }

    /// The state after applying `log`.
    fn state(&self, log: &[Item]) -> Arc<State> {
        let mut states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = states.get(log) {
            return Arc::clone(known);
        }
        let made = Arc::new(cluster::replay(log));
        states.insert(log.to_vec(), Arc::clone(&made));
        made
    }
}

impl Model for Lease {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        vec![self.initial()]
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        self.possible(cluster, actions);
    }

    fn next_state(&self, before: &Cluster, action: Action) -> Option<Cluster> {
        let mut cluster = before.clone();
        self.step(&mut cluster, action);
        // Skip actions that do not change the state.
        (cluster != *before).then_some(cluster)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always("one answerer", |model: &Self, cluster: &Cluster| {
                model.one_answerer(cluster)
            }),
            Property::always("no lease without a quorum", |model: &Self, cluster: &Cluster| {
                model.no_lease_without_quorum(cluster)
            }),
            Property::sometimes(
                "a new holder gets the lease and opens its fence",
                |model: &Self, cluster: &Cluster| model.changed_hands(cluster),
            ),
        ];
        if self.scope == Scope::Moves {
            let name = "a moved address is served by its new group";
            properties.push(Property::sometimes(name, |model: &Self, cluster: &Cluster| {
                model.address_moved(cluster)
            }));
        }
        properties
    }
}

/// Explores the whole scope.
pub(crate) fn check(scope: Scope, horizon: u64) -> Report {
    // Search depth first: the queue of a breadth-first search would not fit in memory.
    run(Lease::new(scope, horizon, Fault::None), |checker| checker.spawn_dfs().join())
}

fn run<C: Checker<Lease>>(
    lease: Lease,
    explore: impl FnOnce(CheckerBuilder<Lease>) -> C,
) -> Report {
    let (scope, bounds) = (lease.scope.to_string(), format!("up to tick {}", lease.horizon));
    Report::of(lease, scope, bounds, explore)
}
