//! Tests that a pair's log passes at small bounds, and that each planted bug is found within them.

use super::{DURABLE, FAULTS, ONE_HISTORY, SCOPES, check, find_counterexample};

#[test]
fn every_scope_passes_and_reaches_a_takeover() {
    for scope in SCOPES {
        let report = check(scope.small());
        assert!(report.is_good(), "{report}");
    }
}

#[test]
fn every_planted_bug_loses_a_committed_entry() {
    for found in FAULTS.map(find_counterexample) {
        let broken = found.report.counterexample().map(|(property, _)| property);
        assert_eq!(broken, Some(ONE_HISTORY), "{found}");
        assert!(found.report.to_string().contains(&format!("{DURABLE}: BROKEN")), "{found}");
    }
}
