//! Runs a few seeds, each in its own process. Normal runs must pass, a planted bug must be found,
//! and the same seed must give the same trace.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]

use std::process::{Command, Output};

fn simulate(arguments: &[&str]) -> Output {
    let keep = tempfile::tempdir().unwrap();
    Command::new(env!("CARGO_BIN_EXE_leasehold-simulate"))
        .args(arguments)
        .arg("--keep")
        .arg(keep.path())
        .output()
        .unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn hash(output: &Output) -> String {
    let text = text(output);
    let hash = text.split("hash ").nth(1).and_then(|rest| rest.split_whitespace().next());
    hash.unwrap_or_else(|| panic!("no hash in {text}")).to_owned()
}

#[test]
fn a_seed_replays_byte_for_byte_and_another_differs() {
    let [first, again, other] =
        ["5", "5", "6"].map(|seed| simulate(&["--seed", seed, "--hours", "0.01"]));
    assert!(first.status.success(), "{}", text(&first));
    assert_eq!(hash(&first), hash(&again));
    assert_ne!(hash(&first), hash(&other));
}

#[test]
fn half_an_hour_of_faults_causes_no_violation() {
    let run = simulate(&["--seed", "1", "--seeds", "10", "--hours", "0.05"]);
    assert!(run.status.success(), "{}", text(&run));
}

#[test]
fn five_directors_with_the_fast_profile_cause_no_violation() {
    let asked = ["--seed", "7", "--hours", "0.01", "--directors", "5", "--profile", "fast"];
    let run = simulate(&asked);
    assert!(run.status.success(), "{}", text(&run));
}

#[test]
fn the_faults_include_revocations_and_changes_of_timing_and_voters() {
    let run = simulate(&["--seed", "5", "--hours", "0.05", "--trace"]);
    let has = |event| text(&run).contains(&format!("(\"{event}\", "));
    let has_all = ["retimed", "revoked", "voters_changed"].into_iter().all(has);
    assert!(run.status.success() && has_all, "{}", text(&run));
}

#[test]
fn several_directors_answer_for_a_shared_address() {
    let run = simulate(&["--seed", "5", "--hours", "0.002", "--trace"]);
    assert!(run.status.success() && text(&run).contains("(\"shared\", "), "{}", text(&run));
}

#[test]
fn a_planted_bug_is_found_identically_in_two_runs() {
    // The run ends at the first violation. Allow ample time: any code change can delay the
    // violation.
    let asked = ["--seed", "4", "--hours", "0.3", "--plant", "no-wait-after-election"];
    let [first, again] = [simulate(&asked), simulate(&asked)];
    assert!(!first.status.success() && text(&first).contains("FAILED at"), "{}", text(&first));
    let found =
        |text: String| text.lines().find(|line| line.starts_with("FAILED")).map(str::to_owned);
    assert_eq!(found(text(&first)), found(text(&again)));
    assert_eq!(hash(&first), hash(&again));
}

#[test]
fn an_ignored_revocation_is_found() {
    let run = simulate(&["--seed", "4", "--hours", "0.3", "--plant", "revocation-ignored"]);
    assert!(!run.status.success() && text(&run).contains("FAILED at"), "{}", text(&run));
}

#[test]
fn placement_settles_under_failing_links_binds_scripts_and_services() {
    let run = simulate(&["--placement", "--seed", "1", "--seeds", "2", "--hours", "0.2"]);
    assert!(run.status.success(), "{}", text(&run));
}

#[test]
fn planted_placement_bugs_are_found() {
    for (plant, scenario) in [
        ("checks-claimed-early", " All("),
        ("bind-not-tested", " Restart("),
        ("late-services-always-reported", " AllSlow("),
    ] {
        let run = simulate(&["--placement", "--seed", "1", "--hours", "1", "--plant", plant]);
        assert!(!run.status.success() && text(&run).contains(scenario), "{}", text(&run));
    }
}

#[test]
fn starts_stops_wipes_and_rollbacks_leave_one_cluster_that_serves() {
    let run = simulate(&["--members", "--seed", "1", "--seeds", "8", "--hours", "0.005"]);
    let has_all =
        ["stopped: ", "wiped: ", "rolled_back: "].iter().all(|event| text(&run).contains(event));
    assert!(run.status.success() && has_all, "{}", text(&run));
}

#[test]
fn a_second_cluster_is_found() {
    let plant = "--plant=unreachable-counts-as-empty";
    let run = simulate(&["--members", "--seed", "4", "--hours", "1", plant]);
    assert!(!run.status.success() && text(&run).contains("a second cluster"), "{}", text(&run));
}
