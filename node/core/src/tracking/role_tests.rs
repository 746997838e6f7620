//! The rules of `follow_role`.

use leasehold_model::TrackEndpoint;

use super::*;

/// Only ds1 checks the role.
fn config() -> Config {
    let mut instance = Instance { follow_role: true, ..Instance::new(51, "eth0") };
    let own = instance.directors.entry("ds1".to_owned()).or_default();
    own.tracking.endpoints.insert("primary".to_owned(), Weight::default());
    Config {
        instances: [("db".to_owned(), instance)].into(),
        endpoints: [("primary".to_owned(), TrackEndpoint::new("http://localhost/"))].into(),
        ..Config::default()
    }
}

#[test]
fn only_a_check_that_passed_claims_the_role() {
    let failed = || ItemState::Failed("failed".to_owned());
    for (director, state, is_silent, code) in [
        ("ds1", ItemState::Healthy, false, Code::RoleClaimed),
        ("ds1", ItemState::Unknown, false, Code::TrackingPending),
        ("ds1", failed(), false, Code::RoleStandby),
        ("ds1", failed(), true, Code::TrackingFault),
        ("ds2", ItemState::Healthy, false, Code::RoleStandby),
    ] {
        let facts = Facts {
            endpoints: [("primary".to_owned(), state)].into(),
            silent_endpoints: is_silent.then(|| "primary".to_owned()).into_iter().collect(),
            ..Facts::default()
        };
        let was_fit = [("db".to_owned(), Verdict::default())].into();
        let verdict = &evaluate(&config(), director, &facts, &was_fit)["db"];
        assert_eq!(verdict.conditions().map(|found| found.code).collect::<Vec<_>>(), [code]);
    }
}

#[test]
fn a_dry_run_assumes_that_a_new_role_is_claimed() {
    let report = predict_report(&Config::default(), &config(), "ds1", &Eligibility::default());
    assert!(report.conditions.find(Some("db"), Code::RoleClaimed).is_some());
}
