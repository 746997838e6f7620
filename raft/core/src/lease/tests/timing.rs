//! Tests of timing validation and deadline arithmetic.

use std::time::Duration;

use super::super::{Profile, Timing};
use super::{at, timing};

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn broken(change: impl FnOnce(&mut Timing)) -> String {
    let mut changed = timing();
    change(&mut changed);
    let broken = changed.check().unwrap_err();
    broken.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

#[test]
fn every_profile_is_safe_and_named() {
    for (name, profile) in
        ["fastest", "fast", "default", "relaxed", "wan", "lifetime"].into_iter().zip(Profile::ALL)
    {
        assert_eq!(name.parse(), Ok(profile));
        assert_eq!(profile.to_string(), name);
        assert_eq!(Timing::profile(profile).name(), Some(profile));
        assert_eq!(Timing::profile(profile).check(), Ok(()));
    }
    let unknown = "slow".parse::<Profile>().unwrap_err().to_string();
    assert_eq!(
        unknown,
        r#""slow" is not a timing profile; use fastest, fast, default, relaxed, wan or lifetime"#
    );
}

#[test]
fn each_rule_refuses_a_value_just_past_its_limit() {
    assert_eq!(
        broken(|t| t.ttl = ms(449)),
        "ttl is 449ms, but must be at least 3 * renew_interval, 450ms"
    );
    assert_eq!(
        broken(|t| t.margin = ms(150)),
        "margin is 150ms, but must be less than renew_interval, 150ms"
    );
    assert_eq!(
        broken(|t| t.heartbeat = ms(76)),
        "heartbeat is 76ms, but must be at most half of election_min, 75ms"
    );
    assert_eq!(
        broken(|t| t.election_min = ms(300)),
        "election_min is 300ms, but must be less than election_max, 300ms"
    );
    assert_eq!(
        broken(|t| t.max_clock_drift_ppm = 100_001),
        "max_clock_drift_ppm is 100001, but must be at most 100000"
    );
    assert_eq!(broken(|t| t.slack = ms(0)), "slack is 0ns, but must be more than 0");
}

#[test]
fn each_rule_allows_a_value_at_its_limit() {
    let mut edge = timing();
    edge.ttl = ms(450);
    edge.margin = ms(149);
    edge.heartbeat = ms(75);
    edge.max_clock_drift_ppm = 100_000;
    assert_eq!(edge.check(), Ok(()));
}

#[test]
fn all_broken_rules_are_named_at_once() {
    let all = broken(|t| {
        t.ttl = ms(100);
        t.heartbeat = ms(0);
        t.max_clock_drift_ppm = 200_000;
    });
    assert_eq!(all.split("; ").count(), 3, "{all}");
}

#[test]
fn huge_settings_do_not_overflow() {
    let mut absurd = timing();
    absurd.ttl = Duration::MAX;
    absurd.election_max = Duration::MAX;
    absurd.heartbeat = Duration::MAX;
    assert!(absurd.check().is_err());
    assert_eq!(absurd.expiry(at(1)).0, u64::MAX);
}

#[test]
fn the_holder_stops_before_a_voter_has_waited_the_lease_out() {
    let timing = timing();
    assert_eq!(timing.holder_deadline(at(5000)), at(5980));
    // The ttl of 1000 ms, plus 1 % drift, plus the margin of 20 ms.
    assert_eq!(timing.expiry(at(5000)), at(6030));
    assert_eq!(timing.stretched(Duration::from_nanos(1)), Duration::from_nanos(2));
}

#[test]
fn every_ttl_in_range_is_safe_and_keeps_rafts_timing() {
    for ttl in (30..7000).chain([600_000]).map(ms) {
        let timing = Timing::with_ttl(ttl).unwrap();
        assert_eq!((timing.ttl, timing.check()), (ttl, Ok(())));
        assert!(timing.for_control().outlasts_election());
    }
    assert_eq!(Timing::with_ttl(ms(560)).unwrap().name(), Some(Profile::Default));
    let refused = Timing::with_ttl(ms(29)).unwrap_err().to_string();
    assert_eq!(refused, "ttl is 29ms, but must be from 30ms to 600s");
    assert!(Timing::with_ttl(ms(600_001)).is_err());
}
