//! A model checker that explores the lease protocol in every order of events.
//!
//! Two models run the real state machines of `leasehold-raft-core`. The model in `via_voters` checks
//! the [lease protocol](leasehold_raft_core::lease). That in `pair_log` checks that a pair with a
//! spare vote keeps one log.
//!
//! A state space with every kind of event is too large. Each [`Scope`] therefore allows a few
//! events of some kinds, and is explored exhaustively. The simulation in `jepsen/sim` mixes all
//! kinds at random.

mod pair_log;
mod report;
mod via_voters;

use std::fmt;
use std::str::FromStr;

pub use report::{Found, Report};

/// The events that one check explores.
#[derive(Clone, Copy, Debug)]
pub struct Scope(Model);

#[derive(Clone, Copy, Debug)]
enum Model {
    ViaVoters(&'static via_voters::Scope),
    PairLog(pair_log::Scope),
}

/// Replacements for a scope's own bounds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// The last tick, or the last term in the scopes of a pair's log.
    pub horizon: Option<u64>,
    /// How many entries are added to the scope's logs.
    pub entries: Option<usize>,
}

impl Scope {
    pub fn all() -> impl Iterator<Item = Self> {
        let via_voters = via_voters::SCOPES.into_iter().map(Model::ViaVoters);
        via_voters.chain(pair_log::SCOPES.map(Model::PairLog)).map(Self)
    }

    /// Explores the whole scope.
    #[must_use]
    pub fn check(self, limits: Limits) -> Report {
        match self.0 {
            Model::ViaVoters(scope) => via_voters::check(scope, scope.deep.with(limits)),
            Model::PairLog(scope) => pair_log::check(scope.with(limits)),
        }
    }
}

/// Plants each bug in turn, and searches for a counterexample.
pub fn find_planted_bugs() -> impl Iterator<Item = Found> {
    let via_voters = via_voters::PLANTS.iter().map(via_voters::find_counterexample);
    via_voters.chain(pair_log::FAULTS.into_iter().map(pair_log::find_counterexample))
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Model::ViaVoters(scope) => f.write_str(scope.name),
            Model::PairLog(scope) => f.write_str(scope.name),
        }
    }
}

impl FromStr for Scope {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::all().find(|scope| scope.to_string() == name).ok_or_else(|| {
            let names: Vec<String> = Self::all().map(|scope| scope.to_string()).collect();
            format!("use one of {}", names.join(", "))
        })
    }
}
