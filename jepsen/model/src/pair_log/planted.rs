//! Removes each rule of the spare vote in turn, and searches for two histories and a lost entry.

use stateright::{Checker, HasDiscoveries};

use super::scope::{ARMING, REARMING};
use super::{DURABLE, ONE_HISTORY, Replication, Scope};
use crate::report::{Found, Report};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A director plays the spare without an answer that names it.
    TimeoutWins,
    /// A win counts for a later spare too.
    OldWinCounts,
    /// A win counts in both halves of a joint set.
    WinIsQuorum,
    /// The spare acknowledges entries that its host has not synced.
    SpareBeforeSync,
    /// The spare enters without a joint set.
    NoJointIn,
    /// The spare leaves without a joint set.
    NoJointOut,
}

/// Each bug, with a scope in which it is found.
pub(crate) const FAULTS: [(Fault, Scope); 6] = [
    (Fault::TimeoutWins, ARMING.small()),
    (Fault::OldWinCounts, REARMING.small()),
    (Fault::WinIsQuorum, ARMING.small()),
    (Fault::SpareBeforeSync, ARMING.small()),
    (Fault::NoJointIn, ARMING.small()),
    (Fault::NoJointOut, ARMING.small()),
];

/// Searches breadth first, so that the counterexample is close to the shortest.
pub(crate) fn find_counterexample((fault, scope): (Fault, Scope)) -> Found {
    let model = Replication { scope, fault: Some(fault) };
    let report = Report::of(model, scope.name.to_owned(), scope.bounds(), |checker| {
        checker.finish_when(HasDiscoveries::AllOf([ONE_HISTORY, DURABLE].into())).spawn_bfs().join()
    });
    Found { fault: format!("{fault:?}"), report }
}
