//! Short chaos runs with a fixed seed, on real processes, disks and packets. Needs root.

use std::sync::atomic::AtomicBool;

use leasehold_jepsen::check::OverallVerdict;
use leasehold_jepsen::history::Outcome;
use leasehold_jepsen::nemesis::Kind;
use leasehold_jepsen::run::{DiskKind, Profile, Settings, run};
use leasehold_lab::find_binary;

/// The seed fixes the faults and their parameters. Their exact timing still depends on the machine.
const SEED: u64 = 7;

#[test]
fn half_a_minute_of_chaos_violates_no_guarantee() {
    let settings = Settings {
        binary: find_binary().expect("the program under test is built"),
        seed: SEED,
        seconds: 30,
        directors: 3,
        witness: false,
        profile: Profile::Relaxed,
        kinds: vec![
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
        ],
        disk: DiskKind::Layer,
        ballast: 40,
        keep: None,
    };
    assert_passes(&settings);
}

#[test]
fn a_pair_serves_through_stops_cuts_and_the_death_of_its_standby() {
    assert_passes(&Settings {
        binary: find_binary().expect("the program under test is built"),
        seed: SEED,
        seconds: 40,
        directors: 2,
        witness: false,
        profile: Profile::Default,
        kinds: Kind::OF_A_PAIR.to_vec(),
        disk: DiskKind::Layer,
        ballast: 0,
        keep: None,
    });
}

#[expect(clippy::print_stdout, reason = "a failed test shows the run")]
fn assert_passes(settings: &Settings) {
    let report = run(settings, &AtomicBool::new(false), |line| println!("{line}"));
    let report = report.expect("the testbed works");
    println!("{report}");
    assert_ne!(report.sum(), OverallVerdict::Broken, "run saved in {}", report.folder.display());
    assert_eq!(report.failures, Vec::<String>::new());
    let installed = report.faults.iter().filter(|record| record.outcome == Outcome::Installed);
    assert!(installed.count() >= 3, "too few faults were injected");
    let [acknowledged, ..] = report.operations.get("cas").copied().unwrap_or_default();
    assert!(acknowledged >= 5, "too few changes were acknowledged");
    let _ = std::fs::remove_dir_all(&report.folder);
}
