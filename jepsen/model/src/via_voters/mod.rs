//! The model of the [lease protocol](leasehold_raft_core::lease).
//!
//! It runs the real `Voter`, `Renewer`, `Holder` and `State`, and drives them as `Renewals` and
//! `Member` in `leasehold-node-core` do. A and B are directors, and C and D are witnesses. One
//! director's clock is slow by the maximum drift.
//!
//! # What is abstract
//!
//! * *Raft* is one committed log. Each node applies it at its own pace, also in jumps. Any node may
//!   be the leader, and there is no failure detector: a revocation may come at any time.
//! * *Time* passes in ticks. A ttl is one tick or two.
//! * *The configuration* has one address, because addresses do not affect each other.
//! * *A dead daemon* is a silent one, until its guard or its next start closes the fence.
//! * *A pair's arbiter* names one winner for each spare. Either director may claim at any time.
//!
//! # What keeps the state space small
//!
//! Each reduction leaves out only runs in which nodes answer no longer, and open no earlier, than
//! in a run that is explored.
//!
//! * The first step of a run chooses its whole log. Each entry is committed as soon as the product
//!   could propose it. That loses nothing, as no node has to apply the entry.
//! * A renewal reaches a voter at once or never. A late one has the effect of a fresh one, but
//!   gives an earlier deadline. Its promise arrives at once, and again
//!   as soon as it counts.
//! * Waits end on time, and every node hears each `waited` and `cleared` at once. To make up for
//!   that, a node may act on a cleared state as late as it likes.
//! * A director renews freely only while it has a lease to lose. Any director may also renew with
//!   all voters and open its fence, and that ends the run.
//! * A claim takes effect when its win is first used, which may be late or never. Until then it could
//!   only make the peer lose.
//!
//! The scope `network` does without the second reduction. There every renewal and every promise
//! may be lost, delayed, reordered and repeated.

mod clock;
mod cluster;
mod log;
mod node;
mod planted;
mod possible;
mod scope;
mod spare_vote;
mod steps;
#[cfg(test)]
mod tests;

use stateright::{Checker, Model, Property};

use crate::report::Report;
use cluster::Cluster;
use log::Log;
use planted::Fault;
pub(crate) use planted::{PLANTS, find_counterexample};
use scope::Bounds;
pub(crate) use scope::SCOPES;
pub(crate) use scope::Scope;
use steps::Action;

const ONE_ANSWERER: &str = "one answerer";

/// The lease protocol in one scope, optionally with a bug planted in the code that drives it.
struct Protocol {
    scope: &'static Scope,
    bounds: Bounds,
    fault: Option<Fault>,
    logs: Vec<Log>,
}

/// Explores the whole scope.
pub(crate) fn check(scope: &'static Scope, bounds: Bounds) -> Report {
    let logs = scope.logs(bounds.entries);
    let described = format!("{} logs, {bounds}", logs.len());
    let protocol = Protocol { scope, bounds, fault: None, logs };
    // Search depth first: the queue of a breadth-first search would not fit in memory.
    Report::of(protocol, scope.name.to_owned(), described, |checker| checker.spawn_dfs().join())
}

impl Model for Protocol {
    /// `None` until the log is chosen.
    type State = Option<Cluster>;
    type Action = Action;

    fn init_states(&self) -> Vec<Self::State> {
        vec![None]
    }

    fn actions(&self, cluster: &Self::State, actions: &mut Vec<Action>) {
        match cluster {
            Some(cluster) => self.run(cluster.log).possible(cluster, actions),
            None => {
                let logs = self.logs.iter().enumerate();
                actions.extend(logs.map(|(log, chosen)| Action::Begin(log, chosen.to_string())));
            }
        }
    }

    fn next_state(&self, before: &Self::State, action: Action) -> Option<Self::State> {
        if let Action::Begin(log, _) = action {
            return Some(Some(self.run(log).initial(log)));
        }
        let mut cluster = before.clone()?;
        self.run(cluster.log).step(&mut cluster, &action);
        Some(Some(cluster))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ONE_ANSWERER, |model: &Self, state: &Self::State| {
                state.iter().all(|cluster| model.run(cluster.log).one_answerer(cluster))
            }),
            Property::always("no lease without a quorum", |model: &Self, state: &Self::State| {
                state.iter().all(|cluster| model.run(cluster.log).has_quorums(cluster))
            }),
            Property::sometimes(
                "the old holder answers, and the new holder answers at the end of the log",
                |model: &Self, state: &Self::State| {
                    state.iter().any(|cluster| model.run(cluster.log).changed_hands(cluster))
                },
            ),
        ];
        let goals = self.scope.goals.iter();
        properties.extend(goals.map(|(name, is_reached)| Property::sometimes(name, *is_reached)));
        properties
    }
}

/// What stays the same during a run.
#[derive(Clone, Copy)]
struct Run<'a> {
    scope: &'a Scope,
    bounds: Bounds,
    fault: Option<Fault>,
    log: &'a Log,
}

impl Protocol {
    fn run(&self, log: usize) -> Run<'_> {
        Run { scope: self.scope, bounds: self.bounds, fault: self.fault, log: &self.logs[log] }
    }
}

impl Run<'_> {
    fn has(self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }
}
