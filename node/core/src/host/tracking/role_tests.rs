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
    let report = predict_report(&Config::default(), &config(), "ds1", &MemberReport::default());
    assert!(report.conditions.find(Some("db"), Code::RoleClaimed).is_some());
}

/// The verdict of `readers`, which tracks `entry`, while only the endpoint `passing` passes.
fn readers(entry: &str, passing: &str, status: u16, is_silent: bool) -> Verdict {
    let text = format!(
        "[instance.db]\nvirtual_router_id = 1\ninterface = 'eth0'\nfollow_role = true\n\
         virtual_ipaddress = ['10.0.0.1/24']\ntrack_endpoint.primary = 0\n\
         [instance.readers]\nvirtual_router_id = 2\ninterface = 'eth0'\n\
         virtual_ipaddress = ['10.0.0.2/24']\ntrack_endpoint.{entry}\n\
         [endpoint]\nprimary.url = 'http://localhost:8008/primary'\n\
         replica.url = 'http://127.0.0.1:8008/replica'\nweb.url = 'http://localhost/'"
    );
    let config = leasehold_node_config::document::parse_toml("test.toml", &text).0.unwrap();
    let mut facts = Facts::default();
    for name in config.endpoints.keys() {
        facts.endpoints.insert(name.clone(), ItemState::Failed("failed".to_owned()));
        facts.failed_statuses.extend((name != passing).then(|| (name.clone(), status)));
    }
    facts.endpoints.insert(passing.to_owned(), ItemState::Healthy);
    facts.silent_endpoints.extend(is_silent.then(|| "replica".to_owned()));
    let verdicts = evaluate(&config, "ds1", &facts, &BTreeMap::new());
    verdicts["readers"].clone()
}

fn of_readers(entry: &str, passing: &str, is_silent: bool) -> Vec<Code> {
    let verdict = readers(entry, passing, 503, is_silent);
    let faults = verdict.conditions().filter(|found| found.severity > Severity::Notice);
    faults.map(|found| found.code).collect()
}

#[test]
fn a_role_does_not_excuse_an_http_error() {
    for (status, code, severity) in [
        (503, Code::RoleStandby, Severity::Notice),
        (404, Code::TrackingFault, Severity::Warning),
        (500, Code::TrackingFault, Severity::Warning),
    ] {
        assert_eq!(readers("replica = 0", "primary", status, false).fault.unwrap().0, code);
        let weighted = readers("replica = 50", "primary", status, false);
        assert_eq!(weighted.conditions().next().unwrap().severity, severity);
    }
}

#[test]
fn a_pause_overrides_a_check_for_replicas() {
    let verdict = readers("replica = 0", "primary", 503, false);
    assert!(verdict.must_release() && !verdict.overrides_pause());
}

#[test]
fn a_check_for_replicas_is_meant_to_fail_only_on_the_primary() {
    for (entry, passing, code) in [
        ("replica = 0", "replica", None),
        ("replica = 0", "primary", Some(Code::RoleStandby)),
        ("replica = 0", "web", Some(Code::TrackingFault)),
        ("replica = 50", "primary", None),
        ("replica = 50", "web", Some(Code::TrackingWarning)),
        ("primary.reverse = true", "primary", Some(Code::RoleStandby)),
        ("web.reverse = true", "web", Some(Code::TrackingFault)),
        ("web = 0", "primary", Some(Code::TrackingFault)),
    ] {
        assert_eq!(of_readers(entry, passing, false), Vec::from_iter(code), "{entry}, {passing}");
    }
    assert_eq!(of_readers("replica = 0", "primary", true), [Code::TrackingFault]);
}
