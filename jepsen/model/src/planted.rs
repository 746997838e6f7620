//! Removes each rule of the protocol in turn. Measures the time to find a counterexample, and the
//! counterexample's length.

use std::fmt;

use stateright::{Checker, HasDiscoveries};

use super::{Fault, Lease, Report, Scope, run};

/// A protocol rule to remove, and the scope and horizon in which the model finds a violation.
#[derive(Clone, Copy, Debug)]
pub struct Removed {
    pub fault: Fault,
    pub scope: Scope,
    pub horizon: u64,
}

const fn removed(fault: Fault, scope: Scope, horizon: u64) -> Removed {
    Removed { fault, scope, horizon }
}

pub const REMOVED: [Removed; 16] = [
    removed(Fault::DeadlineFromReceipt, Scope::Silence, 4),
    removed(Fault::NoElectedWait, Scope::Elections, 1),
    removed(Fault::NoBlock, Scope::Silence, 4),
    removed(Fault::NoQuorum, Scope::Silence, 4),
    removed(Fault::NoDrift, Scope::Silence, 4),
    removed(Fault::GuardSpeaksFirst, Scope::Crashes, 2),
    removed(Fault::GuardLetsLive, Scope::Crashes, 3),
    removed(Fault::NoFence, Scope::Silence, 4),
    removed(Fault::ReleaseBeforeClose, Scope::Handover, 2),
    removed(Fault::ForgetfulVoter, Scope::Restarts, 1),
    removed(Fault::NoSelfAcknowledgement, Scope::Elections, 1),
    removed(Fault::RetireBySilence, Scope::Moves, 4),
    removed(Fault::NoRetiring, Scope::Moves, 2),
    removed(Fault::OpenUnprogrammed, Scope::Returns, 2),
    removed(Fault::NoStarted, Scope::Crashes, 2),
    removed(Fault::ReportApplied, Scope::Moves, 2),
];

/// The result of a search with one rule removed.
#[derive(Debug)]
pub struct Found {
    removed: Removed,
    report: Report,
}

/// Searches for a counterexample breadth first, so that the result is close to the shortest.
#[must_use]
pub fn find_counterexample(removed: Removed) -> Found {
    let lease = Lease::new(removed.scope, removed.horizon, removed.fault);
    let report =
        run(lease, |checker| checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join());
    Found { removed, report }
}

impl Found {
    pub const HEAD: &str = "| removed rule | scope | ticks | found | steps | states | seconds |\n\
                            | --- | --- | --- | --- | --- | --- | --- |";

    /// The number of steps in the counterexample, if one was found.
    #[must_use]
    pub fn steps(&self) -> Option<usize> {
        let broken =
            self.report.verdicts.iter().find(|verdict| verdict.always && !verdict.is_good())?;
        broken.path.as_ref().map(Vec::len)
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Removed { fault, scope, horizon } = self.removed;
        let (found, steps) = match self.steps() {
            Some(steps) => ("yes", steps.to_string()),
            None => ("NO", "-".to_owned()),
        };
        let Report { states, elapsed, .. } = &self.report;
        let elapsed = elapsed.as_secs_f64();
        write!(
            f,
            "| {fault:?} | {scope} | {horizon} | {found} | {steps} | {states} | {elapsed:.1} |"
        )
    }
}
