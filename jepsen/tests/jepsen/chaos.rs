//! Short chaos runs on real processes, disks and packets. Needs root.
//!
//! The seed is fixed, but `LEASEHOLD_SEED` is added to it. So a test must pass with any seed, or name
//! its own.

use std::sync::atomic::AtomicBool;

use leasehold_jepsen::check::{OverallVerdict, Verdict};
use leasehold_jepsen::history::Outcome;
use leasehold_jepsen::nemesis::Kind;
use leasehold_jepsen::run::{DiskKind, Profile, Report, Settings, run};
use leasehold_lab::flows::NAT_PORT;
use leasehold_lab::{Carried, find_binary};

/// The seed fixes the faults and their parameters. Their exact timing still depends on the machine.
const SEED: u64 = 7;

#[test]
fn half_a_minute_of_chaos_violates_no_guarantee() {
    let kinds = [
        Kind::KillDaemon,
        Kind::KillBoth,
        Kind::StopDaemon,
        Kind::StopBoth,
        Kind::CleanStop,
        Kind::ProgramAhead,
        Kind::PartitionHalves,
        Kind::IsolateHolder,
        Kind::AddressRemoved,
        Kind::Move,
        Kind::FsyncFailing,
        Kind::TornWrite,
        Kind::Reboot,
    ];
    let report = assert_passes(&Settings { seconds: 30, ballast: 40, ..settings(3, &kinds) });
    assert!(installed(&report, &kinds) >= 3, "too few faults were injected");
}

#[test]
fn balanced_clients_are_tickled_and_only_under_a_grant() {
    let kinds = [Kind::Move, Kind::KillDaemon, Kind::StopBoth, Kind::IsolateHolder];
    let report = assert_passes(&settings(3, &kinds));
    let tickles = format!("of {}", Carried::Tickle(NAT_PORT));
    let mut notes = report.judged.iter().flat_map(|(_, judged)| &judged.notes);
    assert!(notes.any(|note| note.contains(&tickles)), "no frame {tickles} was judged");
}

#[test]
fn a_pair_serves_through_stops_cuts_and_the_death_of_its_standby() {
    // Each of these faults has an outage limit.
    let report = assert_passes(&Settings { first: None, ..settings(2, &Kind::OF_A_PAIR) });
    assert_eq!(installed(&report, &Kind::OF_A_PAIR), Kind::OF_A_PAIR.len());
}

#[test]
fn two_directors_and_a_witness_serve_after_a_shutdown_and_a_wipe() {
    assert_acts_pass(&with_witness(&[Kind::Shutdown, Kind::Wipe]));
}

#[test]
fn the_old_voter_of_a_recovered_pair_yields() {
    assert_acts_pass(&settings(2, &[Kind::Recover]));
}

#[test]
fn a_pair_serves_beside_a_drill_and_returns_from_a_lost_majority_as_its_status_says() {
    assert_acts_pass(&settings(2, &[Kind::Drill, Kind::LostMajority]));
}

#[test]
fn a_vip_returns_from_a_standby_that_fails_its_client_check() {
    let report = assert_passes(&settings(2, &[Kind::CheckClosedStandby]));
    assert_eq!(installed(&report, &[Kind::CheckClosedStandby]), 1);
}

#[test]
fn a_promised_margin_holds_after_a_dead_service_and_when_a_host_fails_twice() {
    let kinds = [Kind::MarginDeadService, Kind::MarginFailsTwice];
    assert_eq!(installed(&assert_passes(&with_witness(&kinds)), &kinds), kinds.len());
}

#[test]
fn failing_real_servers_cost_no_request_and_leave_no_client_hanging() {
    let report = assert_passes(&with_witness(&[Kind::RealServers]));
    assert_valid(&report, &["real-servers"]);
}

#[test]
fn checked_streams_outlive_their_directors() {
    let report = assert_passes(&settings(3, &[Kind::Streams]));
    assert_valid(&report, &["streams"]);
}

#[test]
fn reloads_pauses_and_rollbacks_lose_nothing_when_the_leader_dies() {
    let kinds = [Kind::Reload, Kind::Confirmed, Kind::Unconfirmed, Kind::Pause];
    // With this seed, both changes lose their leader, and no two acts overlap.
    let report = assert_passes(&Settings { seed: 37713, ..with_witness(&kinds) });
    let details = ["SIGHUP", "leader killed", "leader killed", "pause"];
    for (kind, detail) in kinds.into_iter().zip(details) {
        let mut done = report.faults.iter().filter(|fault| fault.outcome == Outcome::Installed);
        assert!(done.any(|fault| fault.kind == kind && fault.legend.contains(detail)), "{kind:?}");
    }
    assert_valid(&report, &["versions", "durability", "confirmation"]);
}

/// The time is enough for one fault of each kind, even on a slow machine.
///
/// The first fault has an outage limit and lasts longer than that, so `availability` must judge it.
fn settings(directors: usize, kinds: &[Kind]) -> Settings {
    Settings {
        binary: find_binary().expect("the program under test is built"),
        seed: SEED + seed_offset(),
        seconds: 300,
        directors,
        witness: false,
        arbiter: None,
        profile: Profile::Default,
        kinds: kinds.to_vec(),
        first: Some(if directors == 2 { Kind::PairKillStandby } else { Kind::FirewallLeader }),
        rounds: Some(1),
        disk: DiskKind::Layer,
        ballast: 0,
        keep: None,
    }
}

/// Two directors and a witness.
fn with_witness(kinds: &[Kind]) -> Settings {
    Settings { directors: 2, witness: true, ..settings(3, kinds) }
}

fn seed_offset() -> u64 {
    let parse = |text: String| text.parse::<u32>().expect("LEASEHOLD_SEED is a 32-bit number");
    std::env::var("LEASEHOLD_SEED").map_or(0, parse).into()
}

fn installed(report: &Report, kinds: &[Kind]) -> usize {
    let records = report.faults.iter().filter(|record| kinds.contains(&record.kind));
    records.filter(|record| record.outcome == Outcome::Installed).count()
}

fn assert_acts_pass(settings: &Settings) {
    let report = assert_passes(settings);
    assert_eq!(installed(&report, &settings.kinds), settings.kinds.len());
    assert_valid(&report, &["majority", "one-history"]);
}

fn assert_valid(report: &Report, checkers: &[&str]) {
    for &name in checkers {
        let judged = report.judged.iter().find(|(checker, _)| checker.name == name);
        assert_eq!(judged.expect("a checker").1.verdict, Verdict::Valid, "{name}");
    }
}

#[expect(clippy::print_stdout, reason = "a failed test shows the run")]
fn assert_passes(settings: &Settings) -> Report {
    println!("seed {}: {}", settings.seed, settings.command());
    let report = run(settings, &AtomicBool::new(false), |line| println!("{line}"));
    let report = report.expect("the testbed works");
    println!("{report}");
    assert_ne!(report.sum(), OverallVerdict::Broken, "run saved in {}", report.folder.display());
    assert_valid(&report, &["one-answerer", "way-out", "availability"]);
    assert_eq!(report.failures, Vec::<String>::new());
    let [acknowledged, ..] = report.operations.get("cas").copied().unwrap_or_default();
    assert!(acknowledged >= 5, "too few changes were acknowledged");
    let _ = std::fs::remove_dir_all(&report.folder);
    report
}
