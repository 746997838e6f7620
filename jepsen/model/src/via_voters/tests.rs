//! Tests that the protocol passes at small bounds, and that each planted bug is found.

use super::scope::{SHORTER_TTL, bounds};
use super::{ONE_ANSWERER, PLANTS, SCOPES, check, find_counterexample};

#[test]
fn every_scope_passes_and_reaches_a_new_holder() {
    for scope in SCOPES {
        // Just enough ticks to wait out the first ttl.
        let horizon = if scope.name == SHORTER_TTL.name { 3 } else { 2 };
        let report = check(scope, bounds(0, horizon, 1));
        assert!(report.is_good(), "{report}");
    }
}

#[test]
fn every_planted_bug_gives_two_answerers() {
    for plant in &PLANTS {
        let found = find_counterexample(plant);
        let broken = found.report.counterexample().map(|(property, _)| property);
        assert_eq!(broken, Some(ONE_ANSWERER), "{found}");
        if ["OnePromise", "RenewWhileClaiming"].contains(&found.fault.as_str()) {
            assert!(found.report.to_string().contains("no lease without a quorum: BROKEN"));
        }
    }
}
