//! A model checker that explores the lease protocol in every order of events.
//!
//! The model runs the real state machines of `leasehold-raft-core` (`Holder`, `Grantor`, `State`,
//! `Acknowledgements` and `takeover`), with a ttl of a few ticks. Consensus is abstract: a vote is
//! a promise, and a leader and one other voter commit an entry in one step. The next leader may or
//! may not have a deposed leader's uncommitted entry.
//!
//! The network can lose any message, or deliver it at any time to any node that believes it is the
//! leader. It can also duplicate a limited number of messages. One clock is slower than the others
//! by the maximum allowed drift.
//!
//! A state space with every kind of event is too large. Each [`Scope`] therefore allows a few
//! events of some kinds, and is explored exhaustively. The simulation in `jepsen/sim` mixes all
//! kinds at random.

mod cluster;
mod planted;
mod possible;
mod scope;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use leasehold_raft_core::state::State;
use stateright::{Checker, CheckerBuilder, Expectation, Model, Property};

pub use cluster::Cluster;
use cluster::Item;
pub use planted::{Found, REMOVED, Removed, find_counterexample};
pub use scope::{Fault, Scope};
pub use steps::Action;

/// The lease protocol in one scope, optionally with a bug planted in the code that drives it.
pub struct Lease {
    scope: Scope,
    horizon: u64,
    fault: Fault,
    /// A cache of the state that each log produces, because replaying a log is slow.
    states: Mutex<HashMap<Vec<Item>, Arc<State>>>,
}

/// The result of one check.
#[derive(Debug)]
pub struct Report {
    scope: Scope,
    horizon: u64,
    states: usize,
    elapsed: Duration,
    verdicts: Vec<Verdict>,
}

#[derive(Debug)]
struct Verdict {
    property: &'static str,
    always: bool,
    /// A counterexample to an "always" property, or an example of a "sometimes" property.
    path: Option<Vec<String>>,
}

impl Lease {
    #[must_use]
    pub fn new(scope: Scope, horizon: u64, fault: Fault) -> Self {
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
#[must_use]
pub fn check(scope: Scope, horizon: u64) -> Report {
    // Search depth first: the queue of a breadth-first search would not fit in memory.
    run(Lease::new(scope, horizon, Fault::None), |checker| checker.spawn_dfs().join())
}

fn run<C: Checker<Lease>>(
    lease: Lease,
    explore: impl FnOnce(CheckerBuilder<Lease>) -> C,
) -> Report {
    let (scope, horizon) = (lease.scope, lease.horizon);
    let begun = Instant::now();
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let checker = explore(lease.checker().threads(threads));
    let verdicts = checker
        .model()
        .properties()
        .into_iter()
        .map(|property| Verdict {
            property: property.name,
            always: property.expectation == Expectation::Always,
            path: checker.discovery(property.name).map(|path| {
                path.into_actions().into_iter().map(|action| format!("{action:?}")).collect()
            }),
        })
        .collect();
    let states = checker.unique_state_count();
    Report { scope, horizon, states, elapsed: begun.elapsed(), verdicts }
}

impl Verdict {
    fn is_good(&self) -> bool {
        self.always == self.path.is_none()
    }
}

impl Report {
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.verdicts.iter().all(Verdict::is_good)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scope, horizon, states, elapsed, verdicts } = self;
        let elapsed = elapsed.as_secs_f64();
        writeln!(f, "{scope}: checked {states} states up to tick {horizon} in {elapsed:.1} s")?;
        for verdict in verdicts {
            let (word, kind) = match (verdict.is_good(), verdict.always) {
                (true, true) => ("holds", "always"),
                (true, false) => ("happens", "sometimes"),
                (false, true) => ("BROKEN", "always"),
                (false, false) => ("NEVER HAPPENS", "sometimes"),
            };
            writeln!(f, "  {kind}: {}: {word}", verdict.property)?;
            if !verdict.is_good() {
                for (number, action) in verdict.path.iter().flatten().enumerate() {
                    writeln!(f, "    {:>2} {action}", number + 1)?;
                }
            }
        }
        Ok(())
    }
}
