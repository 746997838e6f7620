//! Removes each rule of the protocol in turn. Measures the time to find a counterexample, and the
//! counterexample's length.

use stateright::{Checker, HasDiscoveries};

use super::{Fault, Lease, Scope, run};
use crate::report::Found;

/// A protocol rule to remove, and the scope and horizon in which the model finds a violation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Removed {
    pub(super) fault: Fault,
    pub(super) scope: Scope,
    pub(super) horizon: u64,
}

const fn removed(fault: Fault, scope: Scope, horizon: u64) -> Removed {
    Removed { fault, scope, horizon }
}

pub(crate) const REMOVED: [Removed; 16] = [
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

/// Searches for a counterexample breadth first, so that the result is close to the shortest.
pub(crate) fn find_counterexample(removed: Removed) -> Found {
    let lease = Lease::new(removed.scope, removed.horizon, removed.fault);
    let report =
        run(lease, |checker| checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join());
    Found { fault: format!("{:?}", removed.fault), report }
}
