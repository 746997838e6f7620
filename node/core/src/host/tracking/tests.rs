//! keepalived's tracking rules, one per test.

use std::time::Duration;

use leasehold_model::{
    BootNanos, Candidate, Check, CheckKind, FileCheck, ParamMatch, Protocol, RealServer, Script,
    Service, SyncGroup, TrackFile, TrackProcess, TrackScript, VirtualServer,
};
use proptest::prelude::*;

use super::*;

fn script() -> TrackScript {
    TrackScript::new(Script { command: "/bin/true".to_owned(), user: None, group: None })
}

fn process() -> TrackProcess {
    TrackProcess::new("haproxy")
}

fn of(weight: i16) -> Weight {
    Weight { weight: Some(weight), reverse: false }
}

fn reversed(weight: i16) -> Weight {
    Weight { weight: Some(weight), reverse: true }
}

fn single<T>(name: &str, value: T) -> BTreeMap<String, T> {
    BTreeMap::from([(name.to_owned(), value)])
}

/// A configuration with one instance, `VI_1`, that has this tracking.
fn config(tracking: Tracking) -> Config {
    let mut instance = Instance::new(51, "eth0");
    instance.tracking = tracking;
    instance.priority = Some(100);
    let mut config = Config { instances: single("VI_1", instance), ..Config::default() };
    config.scripts = single("chk", script());
    config.processes = single("lb", process());
    let file = TrackFile { file: "/f".to_owned(), weight: of(1), init: None, overwrite: false };
    config.files = single("load", file);
    config
}

fn verdict(config: &Config, facts: &Facts) -> (i16, bool) {
    let fit = single("VI_1", Verdict::default());
    let verdict = evaluate(config, "ds1", facts, &fit).remove("VI_1").unwrap();
    (verdict.priority_delta, verdict.fault.is_some())
}

fn reason(verdict: &Verdict) -> Option<&str> {
    verdict.fault.as_ref().map(|(_, why)| why.as_str())
}

fn failure() -> ItemState {
    ItemState::Failed("exited with 1".to_owned())
}

/// The change of priority, and whether there is a fault.
type Counted = (i16, bool);

/// A weight and its effects when healthy and unhealthy, from keepalived's
/// `initialise_*_priorities`.
const EFFECTS: [(Weight, Counted, Counted); 7] = [
    (Weight { weight: None, reverse: false }, (0, false), (0, true)),
    (Weight { weight: Some(0), reverse: false }, (0, false), (0, true)),
    (Weight { weight: Some(0), reverse: true }, (0, true), (0, false)),
    (Weight { weight: Some(20), reverse: false }, (20, false), (0, false)),
    (Weight { weight: Some(-20), reverse: false }, (0, false), (-20, false)),
    (Weight { weight: Some(20), reverse: true }, (-20, false), (0, false)),
    (Weight { weight: Some(-20), reverse: true }, (0, false), (20, false)),
];

#[test]
fn healthy_and_failed_items_count_as_in_keepalived() {
    for (weight, well, failed) in EFFECTS {
        let tracked = Tracking { scripts: single("chk", weight), ..Tracking::default() };
        let facts = |found| Facts { scripts: single("chk", found), ..Facts::default() };
        assert_eq!(
            verdict(&config(tracked.clone()), &facts(ItemState::Healthy)),
            well,
            "{weight:?}"
        );
        assert_eq!(verdict(&config(tracked), &facts(failure())), failed, "{weight:?}");

        let tracked = Tracking { processes: single("lb", weight), ..Tracking::default() };
        let facts = |found| Facts { processes: single("lb", found), ..Facts::default() };
        assert_eq!(
            verdict(&config(tracked.clone()), &facts(ItemState::Healthy)),
            well,
            "{weight:?}"
        );
        assert_eq!(verdict(&config(tracked), &facts(failure())), failed, "{weight:?}");

        let tracked = Tracking { interfaces: single("eth1", weight), ..Tracking::default() };
        let up = Facts { interfaces_up: ["eth1".to_owned()].into(), ..Facts::default() };
        assert_eq!(verdict(&config(tracked.clone()), &up), well, "{weight:?}");
        assert_eq!(verdict(&config(tracked), &Facts::default()), failed, "{weight:?}");
    }
}

#[test]
fn the_weight_of_a_track_entry_overrides_that_of_the_definition() {
    let well = Facts { scripts: single("chk", ItemState::Healthy), ..Facts::default() };
    let mut config =
        config(Tracking { scripts: single("chk", Weight::default()), ..Tracking::default() });
    let mut with = |own: Weight, scripts: Weight| {
        config.instances.get_mut("VI_1").unwrap().tracking.scripts = single("chk", own);
        config.scripts.get_mut("chk").unwrap().weight = scripts;
        verdict(&config, &well)
    };
    assert_eq!(with(Weight::default(), of(7)), (7, false));
    assert_eq!(with(of(9), of(7)), (9, false));
    assert_eq!(with(of(9), reversed(7)), (-9, false));
    assert_eq!(with(reversed(9), of(7)), (-9, false));
}

#[test]
fn the_number_in_a_file_times_its_weight_counts() {
    for (weight, number, expected) in [
        (None, 5, (5, false)),
        (None, -5, (-5, false)),
        (Some(of(10)), 5, (50, false)),
        (Some(of(-10)), 5, (-50, false)),
        (Some(reversed(10)), 5, (-50, false)),
        (Some(of(1)), -253, (-253, false)),
        (Some(of(1)), -254, (0, true)),
        (Some(of(-2)), 127, (0, true)),
        (Some(of(2)), 200, (253, false)),
        (Some(of(254)), i64::MAX, (253, false)),
        (Some(of(254)), i64::MIN, (0, true)),
        (Some(of(0)), 0, (0, false)),
        (Some(of(0)), 1, (0, true)),
        (Some(reversed(0)), 0, (0, true)),
        (Some(reversed(0)), 1, (0, false)),
    ] {
        let own = weight.unwrap_or_default();
        let config = config(Tracking { files: single("load", own), ..Tracking::default() });
        let facts = Facts { files: single("load", number), ..Facts::default() };
        assert_eq!(verdict(&config, &facts), expected, "{weight:?} {number}");
    }
    let config = config(Tracking { files: single("load", reversed(0)), ..Tracking::default() });
    assert_eq!(verdict(&config, &Facts::default()), (0, false), "nobody has looked yet");
    let first = evaluate(&config, "ds1", &Facts::default(), &BTreeMap::new());
    assert!(first["VI_1"].fault.is_some(), "one that starts waits");
}

#[test]
fn a_script_without_a_result_changes_neither_priority_nor_eligibility() {
    let none = Facts::default();
    let tracked = |weight| Tracking { scripts: single("chk", weight), ..Tracking::default() };
    for weight in [20, -20] {
        assert_eq!(verdict(&config(tracked(of(weight))), &none), (0, false), "{weight}");
    }
    let config = config(tracked(of(0)));
    // A new instance waits for the script's first result.
    let first = evaluate(&config, "ds1", &none, &BTreeMap::new());
    let waits = Some("script chk has no result yet");
    assert_eq!(reason(&first["VI_1"]), waits);
    assert!(!first["VI_1"].must_release());
    let second = evaluate(&config, "ds1", &none, &first);
    assert_eq!(reason(&second["VI_1"]), waits);
    let well = Facts { scripts: single("chk", ItemState::Healthy), ..Facts::default() };
    let third = evaluate(&config, "ds1", &well, &second);
    assert_eq!(third["VI_1"].fault, None);
    // An instance that had no fault when the script was added stays eligible.
    assert_eq!(evaluate(&config, "ds1", &none, &third)["VI_1"].fault, None);
}

#[test]
fn with_init_fail_a_script_has_failed_before_it_has_run() {
    for (weight, expected) in [(0, (0, true)), (20, (0, false)), (-20, (-20, false))] {
        let tracked = Tracking { scripts: single("chk", of(weight)), ..Tracking::default() };
        let mut config = config(tracked);
        config.scripts.get_mut("chk").unwrap().init_fail = true;
        assert_eq!(verdict(&config, &Facts::default()), expected, "{weight}");
        let unknown = Facts { scripts: single("chk", ItemState::Unknown), ..Facts::default() };
        assert_eq!(verdict(&config, &unknown), expected, "{weight}");
    }
}

#[test]
fn all_that_is_tracked_adds_up_and_every_fault_is_named() {
    let mut config = config(Tracking {
        endpoints: [].into(),
        interfaces: BTreeMap::from([("eth1".to_owned(), of(-30)), ("eth2".to_owned(), of(0))]),
        scripts: single("chk", of(20)),
        processes: single("lb", of(0)),
        files: single("load", of(2)),
    });
    let facts = Facts {
        scripts: single("chk", ItemState::Healthy),
        processes: single("lb", ItemState::Failed("has 0 processes, not 1".to_owned())),
        files: single("load", 4),
        ..Facts::default()
    };
    let found = evaluate(&config, "ds1", &facts, &BTreeMap::new()).remove("VI_1").unwrap();
    assert_eq!(found.priority_delta, -30 + 20 + 8);
    let why = "tracked interface eth2 is down or missing; process lb has 0 processes, not 1";
    assert_eq!(reason(&found), Some(why));
    assert!(found.must_release());
    // A tracked name without a definition is ignored.
    config.scripts.clear();
    config.processes.clear();
    config.files.clear();
    let found = evaluate(&config, "ds1", &facts, &BTreeMap::new()).remove("VI_1").unwrap();
    assert_eq!(found.priority_delta, -30);
    assert_eq!(reason(&found), Some("tracked interface eth2 is down or missing"));
    assert!(tracked_items(&config, "ds1").scripts.is_empty());
}

#[test]
fn to_an_address_owner_only_faults_count() {
    let mut config = config(Tracking {
        scripts: single("chk", of(-20)),
        files: single("load", of(200)),
        ..Tracking::default()
    });
    let facts =
        Facts { scripts: single("chk", failure()), files: single("load", -3), ..Facts::default() };
    assert_eq!(verdict(&config, &facts), (-20, true));
    let own = Candidate { priority: Some(255), ..Candidate::default() };
    config.instances.get_mut("VI_1").unwrap().directors = single("ds1", own);
    assert_eq!(verdict(&config, &facts), (0, false));
    config.instances.get_mut("VI_1").unwrap().tracking.scripts = single("chk", of(0));
    assert_eq!(verdict(&config, &facts), (0, true));
}

#[test]
fn a_sync_groups_tracking_applies_to_each_member() {
    let mut config = config(Tracking { scripts: single("chk", of(-5)), ..Tracking::default() });
    config.instances.insert("VI_2".to_owned(), Instance::new(52, "eth1"));
    config.instances.insert("VI_3".to_owned(), Instance::new(53, "eth2"));
    let tracking = Tracking {
        scripts: single("chk", of(-9)),
        interfaces: single("eth9", of(0)),
        ..Tracking::default()
    };
    let members = vec!["VI_1".to_owned(), "VI_2".to_owned()];
    config.sync_groups = single("G", SyncGroup { members, tracking, ..SyncGroup::default() });
    let facts = Facts { scripts: single("chk", failure()), ..Facts::default() };
    let found = evaluate(&config, "ds1", &facts, &BTreeMap::new());
    // The group's weight replaces the instance's weight instead of adding to it.
    assert_eq!(found["VI_1"].priority_delta, -9);
    assert_eq!(found["VI_2"].priority_delta, -9);
    assert!(found["VI_1"].fault.is_some() && found["VI_2"].fault.is_some());
    assert_eq!(found["VI_3"], Verdict::default());
    config.instances.get_mut("VI_1").unwrap().tracking.scripts = single("chk", Weight::default());
    config.sync_groups.get_mut("G").unwrap().tracking.interfaces.clear();
    let found = evaluate(&config, "ds1", &facts, &BTreeMap::new());
    assert!(found["VI_1"].fault.is_some(), "an instance's own fault stays one");
    let remark = Some("script chk exited with 1".to_owned());
    assert_eq!(found["VI_2"], Verdict { priority_delta: -9, remark, ..Verdict::default() });
    let followed = tracked_items(&config, "ds1");
    assert!(followed.scripts.contains_key("chk") && followed.files.is_empty());
}

/// keepalived's counter. It runs from 0 to rise + fall - 1, and values from `rise` up are healthy.
struct Counter {
    result: i64,
    first: bool,
    is_healthy: Option<bool>,
}

impl Counter {
    fn handle_result(&mut self, good: bool, rise: i64, fall: i64) {
        if good {
            if self.result < rise - 1 {
                self.result += 1;
            } else {
                if self.result < rise {
                    self.is_healthy = Some(true);
                }
                self.result = rise + fall - 1;
            }
        } else if self.result > rise {
            self.result -= 1;
        } else {
            if self.result == rise || self.first {
                self.is_healthy = Some(false);
            }
            self.result = 0;
        }
        self.first = false;
    }
}

proptest! {
    #[test]
    fn a_streak_counts_as_keepalived_does(
        results in prop::collection::vec(any::<bool>(), 0..60),
        rise in 1u32..5,
        fall in 1u32..5,
        init_fail in any::<bool>(),
    ) {
        let (mut streak, mut counter) = if init_fail {
            (Streak::failed(), Counter { result: 0, first: false, is_healthy: Some(false) })
        } else {
            let result = i64::from(rise) - 1;
            (Streak::default(), Counter { result, first: true, is_healthy: None })
        };
        for good in results {
            let before = streak.is_healthy();
            let turned = streak.handle_result(good, rise, fall);
            counter.handle_result(good, i64::from(rise), i64::from(fall));
            prop_assert_eq!(streak.is_healthy(), counter.is_healthy);
            prop_assert_eq!(turned, streak.is_healthy() != before);
        }
    }
}

#[test]
fn only_consecutive_results_change_a_scripts_health() {
    let mut streak = Streak::default();
    let mut after = |results: &str| {
        for result in results.chars() {
            streak.handle_result(result == '+', 3, 2);
        }
        streak.is_healthy()
    };
    assert_eq!(after(""), None);
    assert_eq!(after("+"), Some(true));
    assert_eq!(after("-+-"), Some(true));
    assert_eq!(after("-"), Some(false));
    assert_eq!(after("++-++"), Some(false));
    assert_eq!(after("+"), Some(true));
}

fn at(ms: u64) -> BootNanos {
    BootNanos(0).after(Duration::from_millis(ms))
}

#[test]
fn a_quorum_is_won_and_lost_when_the_delay_is_over() {
    let process = TrackProcess {
        quorum: 2,
        quorum_max: Some(3),
        fork_delay_ms: 100,
        terminate_delay_ms: 1000,
        ..process()
    };
    let mut quorum = Quorum::default();
    assert_eq!(quorum.is_healthy(), None);
    quorum.handle_count(1, &process, at(0));
    assert_eq!(quorum.is_healthy(), Some(false), "the first count is no change");
    quorum.handle_count(2, &process, at(10));
    assert_eq!((quorum.is_healthy(), quorum.poll_timeout()), (Some(false), Some(at(110))));
    // Another count within the same range does not restart the delay.
    quorum.handle_count(3, &process, at(60));
    quorum.handle_timeout(at(109));
    assert_eq!(quorum.is_healthy(), Some(false));
    quorum.handle_timeout(at(110));
    assert_eq!((quorum.is_healthy(), quorum.poll_timeout()), (Some(true), None));
    // A fork exceeds the maximum, but ends before the delay is over.
    quorum.handle_count(4, &process, at(200));
    assert_eq!(quorum.poll_timeout(), Some(at(300)));
    quorum.handle_count(3, &process, at(250));
    assert_eq!((quorum.is_healthy(), quorum.poll_timeout()), (Some(true), None));
    quorum.handle_count(4, &process, at(400));
    quorum.handle_count(4, &process, at(500));
    assert_eq!(quorum.is_healthy(), Some(false));
    quorum.handle_count(3, &process, at(600));
    assert_eq!(quorum.poll_timeout(), Some(at(1600)), "one ended");
    quorum.handle_timeout(at(1600));
    assert_eq!(quorum.is_healthy(), Some(true));
    quorum.handle_count(0, &process, at(2000));
    assert_eq!((quorum.is_healthy(), quorum.poll_timeout()), (Some(true), Some(at(3000))));
    quorum.handle_timeout(at(3000));
    assert_eq!(quorum.is_healthy(), Some(false));
}

#[test]
fn a_quorum_without_delays_follows_at_once_and_a_maximum_of_0_forbids() {
    let mut quorum = Quorum::default();
    let mut after = |count, process: &TrackProcess| {
        quorum.handle_count(count, process, at(0));
        quorum.is_healthy()
    };
    assert_eq!(after(0, &process()), Some(false));
    assert_eq!(after(1, &process()), Some(true));
    assert_eq!(after(900, &process()), Some(true));
    assert_eq!(after(0, &process()), Some(false));
    let forbidden = TrackProcess { quorum_max: Some(0), ..process() };
    assert_eq!(after(0, &forbidden), Some(true));
    assert_eq!(after(1, &forbidden), Some(false));
}

#[test]
fn processes_match_by_comm_or_by_command_line() {
    let name = |text: &str, param_match, full_command| {
        let words: Vec<_> = text.split(' ').map(ToOwned::to_owned).collect();
        let process = TrackProcess { param_match, full_command, ..process() };
        ProcessName::new(&process, &words).unwrap()
    };
    let exact = |text: &str| name(text, ParamMatch::Exact, false);
    let command = b"/usr/sbin/haproxy\0-f\0/etc/haproxy.cfg\0";
    let found = |pattern: ProcessName| pattern.matches(b"haproxy", command);
    assert!(found(exact("haproxy")));
    assert!(!found(exact("hapro")));
    assert!(!exact("haproxy").is_full());
    assert!(exact("a-name-that-is-longer").matches(b"a-name-that-is-", b""));
    assert!(found(exact("/usr/sbin/haproxy")));
    assert!(!found(name("haproxy", ParamMatch::Exact, true)));
    assert!(found(name("/usr/sbin/haproxy", ParamMatch::Exact, true)));
    assert!(found(exact("/usr/sbin/haproxy -f /etc/haproxy.cfg")));
    assert!(!found(exact("/usr/sbin/haproxy -f")));
    let partial = |text: &str| name(text, ParamMatch::Partial, false);
    assert!(found(partial("/usr/sbin/haproxy -f")));
    assert!(!found(partial("/usr/sbin/haproxy -f /etc")));
    assert!(!found(partial("/usr/sbin/haproxy -f /etc/haproxy.cfg -D")));
    let initial = |text: &str| name(text, ParamMatch::Initial, false);
    assert!(found(initial("/usr/sbin/haproxy -f /etc")));
    assert!(found(initial("/usr/sbin/haproxy")));
    assert!(!found(initial("/usr/sbin/haproxy -D")));
    assert!(!found(initial("/usr/sbin/haproxy - /etc")));
    assert!(!found(initial("/usr/sbin/haproxy -f /etc/haproxy.cfg -D")));
    assert_eq!(ProcessName::new(&process(), &[]), None);
}

#[test]
fn the_file_of_a_file_check_is_tracked_without_affecting_instances() {
    let mut real = RealServer::new("192.0.2.1:80".parse().unwrap());
    let check = |name: &str| {
        let check = FileCheck { track_file: name.to_owned(), weight: of(5) };
        Check::new(CheckKind::File(check))
    };
    real.checks = vec![Check::new(CheckKind::Tcp), check("load"), check("unknown")];
    let service = Service::Address("192.0.2.9:80".parse().unwrap());
    let mut server = VirtualServer::new(service, Protocol::Tcp);
    server.real_servers = vec![real];
    let mut config = config(Tracking::default());
    config.virtual_servers = vec![server].into();
    assert_eq!(tracked_items(&config, "ds1").files.into_keys().collect::<Vec<_>>(), ["load"]);
    let facts = Facts { files: single("load", -300), ..Facts::default() };
    assert_eq!(verdict(&config, &facts), (0, false));
}

#[test]
fn text_that_is_not_a_number_gets_a_warning() {
    for plain in ["", "\n", "0", "-7\n", " +010", "0x10", "12 of 14"] {
        assert_eq!(content_warning(plain), None, "{plain:?}");
    }
    assert_eq!(
        content_warning("abc\ndef").as_deref(),
        Some("\"abc\" is not a number, and counts as 0")
    );
    assert!(content_warning("- 7").is_some() && content_warning("99999999999").is_some());
}

#[test]
fn invalid_file_content_is_a_remark_on_the_instance() {
    let odd_files = single("load", "no number".to_owned());
    let facts = Facts { files: single("load", 0), file_warnings: odd_files, ..Facts::default() };
    let remark = |tracking| {
        evaluate(&config(tracking), "ds1", &facts, &BTreeMap::new())["VI_1"].remark.clone()
    };
    assert_eq!(remark(Tracking::default()), None, "it does not follow the file");
    let files = single("load", Weight::default());
    let reported = remark(Tracking { files, ..Tracking::default() });
    assert_eq!(reported.as_deref(), Some("tracked file load: no number"));
}

#[test]
fn a_script_that_cannot_start_neither_passes_nor_fails() {
    let unusable = ItemState::Unusable("is missing".to_owned());
    let facts = Facts { scripts: single("chk", unusable), ..Facts::default() };
    for (weight, severity) in [(of(0), Severity::Ineligible), (of(-20), Severity::Impaired)] {
        let config = config(Tracking { scripts: single("chk", weight), ..Tracking::default() });
        let verdicts = evaluate(&config, "ds1", &facts, &BTreeMap::new());
        let condition = Condition::script_cannot_start("chk", "is missing").with_severity(severity);
        assert_eq!(verdicts["VI_1"], Verdict { unusable: vec![condition], ..Verdict::default() });
    }
}

#[test]
fn remarks_beyond_the_limit_are_counted() {
    let names = || ["a", "b", "c", "d", "e"].map(str::to_owned).into_iter();
    let odd_files = names().map(|name| (name, "odd".to_owned())).collect();
    let files = names().map(|name| (name, Weight::default())).collect();
    let (config, facts) = (
        config(Tracking { files, ..Tracking::default() }),
        Facts { file_warnings: odd_files, ..Facts::default() },
    );
    let remark = evaluate(&config, "ds1", &facts, &BTreeMap::new())["VI_1"].remark.clone();
    assert!(remark.unwrap().ends_with("file c: odd; and 2 more in the log"));
}
