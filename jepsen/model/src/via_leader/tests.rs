//! Tests that the protocol passes at small bounds, and that each planted bug is found.

use stateright::{Checker, HasDiscoveries};

use super::planted::Removed;
use super::{Lease, REMOVED, Scope, check, run};

#[test]
fn every_scope_passes_at_a_small_horizon() {
    for scope in Scope::ALL {
        let horizon = match scope {
            Scope::Elections | Scope::Restarts => 1,
            Scope::Silence
            | Scope::Election
            | Scope::Crashes
            | Scope::Handover
            | Scope::Moves
            | Scope::Returns => 2,
        };
        let report = check(scope, horizon);
        assert!(report.counterexample().is_none(), "{report}");
        // The other scopes need a longer horizon to reach their "sometimes" properties.
        assert!(report.is_good() || !matches!(scope, Scope::Moves | Scope::Returns), "{report}");
    }
}

#[test]
fn every_planted_bug_is_found() {
    for Removed { fault, scope, horizon } in REMOVED {
        let report = run(Lease::new(scope, horizon, fault), |checker| {
            checker.finish_when(HasDiscoveries::AnyFailures).spawn_dfs().join()
        });
        assert!(report.counterexample().is_some(), "{fault:?} was not found: {report}");
    }
}
