//! Runs a few seeds, each in its own process. Normal runs must pass, a planted bug must be found,
//! and the same seed must give the same trace.
//!
//! The seeds are fixed. If `LEASEHOLD_SEED` is set, each kind of normal run also gets one fresh seed.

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

/// Like [`simulate`], for a run that must pass with any seed. If `LEASEHOLD_SEED` is set, one more run
/// must pass, with that number added to the first seed. The output is that of the fixed seeds, since
/// the events of a run depend on its seed.
#[expect(clippy::print_stdout, reason = "the seed repeats the run")]
fn simulate_normal(first: u64, count: u64, options: &[&str]) -> Output {
    let run = |seed: u64, count: u64| {
        simulate(&[&["--seed", &seed.to_string(), "--seeds", &count.to_string()], options].concat())
    };
    if let Ok(offset) = std::env::var("LEASEHOLD_SEED") {
        let offset: u32 = offset.parse().expect("LEASEHOLD_SEED is a 32-bit number");
        let seed = first + u64::from(offset);
        println!("fresh seed: --seed {seed} {}", options.join(" "));
        let fresh = run(seed, 1);
        assert!(fresh.status.success(), "{}", text(&fresh));
    }
    run(first, count)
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
    let run = simulate_normal(1, 10, &["--hours", "0.05"]);
    assert!(run.status.success(), "{}", text(&run));
}

#[test]
fn five_directors_with_the_fast_profile_cause_no_violation() {
    let asked = ["--hours", "0.01", "--directors", "5", "--profile", "fast"];
    let run = simulate_normal(7, 1, &asked);
    assert!(run.status.success(), "{}", text(&run));
}

#[test]
fn the_faults_include_revocations_and_changes_of_timing_and_voters() {
    let run = simulate(&["--seed", "1", "--hours", "0.05", "--trace"]);
    let has = |event| text(&run).contains(&format!("(\"{event}\", "));
    let has_all = ["retimed", "revoked", "voters_changed"].into_iter().all(has);
    assert!(run.status.success() && has_all, "{}", text(&run));
}

#[test]
fn a_setting_of_the_current_format_waits_for_the_last_member_of_the_format_before() {
    let run = simulate(&["--seed", "4", "--hours", "0.05", "--trace"]);
    let was_refused = text(&run).contains("(\"too_new\", ");
    assert!(run.status.success() && was_refused, "{}", text(&run));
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
    let asked = ["--seed", "1", "--hours", "0.3", "--plant", "revocation-ignored"];
    let [first, again] = [simulate(&asked), simulate(&asked)];
    assert!(!first.status.success() && text(&first).contains("FAILED at"), "{}", text(&first));
    let found =
        |text: String| text.lines().find(|line| line.starts_with("FAILED")).map(str::to_owned);
    assert_eq!(found(text(&first)), found(text(&again)));
    assert_eq!(hash(&first), hash(&again));
}

#[test]
fn placement_settles_under_failing_links_binds_scripts_and_services() {
    let run = simulate_normal(1, 2, &["--placement", "--hours", "0.2"]);
    assert!(run.status.success(), "{}", text(&run));
}

#[test]
fn planted_placement_bugs_are_found() {
    for (plant, scenario) in [
        ("checks-claimed-early", " All("),
        ("bind-not-tested", " Restart("),
        ("late-services-always-reported", " AllSlow("),
        ("bound-without-services", " Return("),
        ("every-move-helps", " AllDropClients"),
    ] {
        let run = simulate(&["--placement", "--seed", "1", "--hours", "1", "--plant", plant]);
        assert!(!run.status.success() && text(&run).contains(scenario), "{}", text(&run));
    }
}

#[test]
fn cloud_addresses_come_to_their_holders_after_each_fault_of_the_provider() {
    let run = simulate_normal(2, 1, &["--cloud", "--hours", "0"]);
    let events = ["late", "lost", "stale", "refused", "denied", "throttled"];
    let has_all = events.iter().all(|event| text(&run).contains(&format!(" cloud_{event}: ")));
    assert!(run.status.success() && has_all, "{}", text(&run));
}

#[test]
fn planted_cloud_bugs_are_found() {
    for (plant, round) in
        [("rate-limit-unknown", "during Throttled"), ("late-call-unseen", "lacks its address")]
    {
        let run = simulate(&["--cloud", "--seed", "2", "--hours", "1", "--plant", plant]);
        assert!(!run.status.success() && text(&run).contains(round), "{}", text(&run));
    }
}

/// Runs three seeds with `--members`, by default one in each shape. Each of `events` must occur.
fn assert_passes_with(options: &[&str], events: &[&str]) {
    let run = simulate_normal(1, 3, &[&["--members", "--hours", "0.008"], options].concat());
    let has_all = events.iter().all(|event| text(&run).contains(&format!(" {event}: ")));
    assert!(run.status.success() && has_all, "{options:?}: {}", text(&run));
}

#[test]
fn starts_stops_wipes_and_rollbacks_leave_one_cluster_that_serves() {
    assert_passes_with(&["--act=faults"], &["stopped", "wiped", "rolled_back"]);
    for directors in ["--directors=4", "--directors=5"] {
        assert_passes_with(&["--act=faults", "--quorum=dynamic", directors], &["stopped"]);
    }
}

#[test]
fn any_majority_serves_after_a_shutdown() {
    assert_passes_with(&["--act=shutdown"], &["shut_down", "majority_served"]);
}

#[test]
fn one_side_serves_after_a_restore() {
    assert_passes_with(&["--act=restore"], &["restored", "forked"]);
    assert_passes_with(&["--act=restore", "--quorum=dynamic"], &["restored", "forked"]);
}

#[test]
fn restoring_all_members_together_is_no_fork() {
    assert_passes_with(&["--act=restore-all"], &["restored_with_all"]);
}

#[test]
fn one_side_serves_when_old_members_return_after_recover() {
    assert_passes_with(&["--act=recover"], &["recovered", "forked"]);
}

#[test]
fn a_drill_does_not_stop_a_healthy_cluster() {
    assert_passes_with(&["--act=drill"], &["drilled"]);
}

#[test]
fn a_cluster_that_was_recovered_twice_meets_the_old_members() {
    assert_passes_with(&["--act=recover-twice"], &["forked", "rejoined"]);
}

#[test]
fn a_fork_stays_known_while_the_log_grows() {
    assert_passes_with(&["--act=long-fork", "--directors=2"], &["left_alone", "rejoined"]);
}

#[test]
fn a_copy_serves_its_own_vip_and_leaves_the_original_alone() {
    assert_passes_with(&["--act=copy", "--directors=2"], &["copied"]);
}

#[test]
fn clients_are_served_after_failed_client_checks() {
    assert_passes_with(&["--act=dead-service", "--directors=2"], &["checks_failed"]);
    assert_passes_with(&["--act=closed-port"], &["checks_failed"]);
}

#[test]
fn a_fork_that_lasts_is_found() {
    let run = simulate(&["--members", "--act=recover", "--plant=fork-statements-lost"]);
    assert!(!run.status.success() && text(&run).contains("different histories"), "{}", text(&run));
}

#[test]
fn a_majority_that_does_not_serve_is_found() {
    let run = simulate(&["--members", "--act=shutdown", "--plant=dynamic-by-default"]);
    assert!(!run.status.success() && text(&run).contains("a majority of the"), "{}", text(&run));
}

#[test]
fn a_second_cluster_is_found() {
    let plant = "--plant=unreachable-counts-as-empty";
    let run = simulate(&["--members", "--act=faults", "--seed", "3", "--hours", "1", plant]);
    assert!(!run.status.success() && text(&run).contains("a second cluster"), "{}", text(&run));
}

/// How often `event` has occurred in all seeds of a run.
fn count(output: &Output, event: &str) -> u64 {
    let number = |rest: &str| rest.split([',', '\n']).next().unwrap().parse::<u64>().unwrap();
    text(output).split(&format!(" {event}: ")).skip(1).map(number).sum()
}

#[test]
fn a_pair_with_an_arbiter_survives_faults_and_arms_again() {
    let run = simulate_normal(1, 5, &["--arbiter", "--hours=0"]);
    let least = [("armed", 9), ("won", 3), ("survived", 3)];
    let has_all = least.iter().all(|(event, times)| count(&run, event) >= *times);
    assert!(run.status.success() && has_all, "{}", text(&run));
}

#[test]
fn a_pair_arms_again_after_a_third_member_and_after_a_restore() {
    for act in ["--act=third-member", "--act=restore"] {
        let run = simulate_normal(1, 1, &["--arbiter", "--members", "--hours=0", act]);
        assert!(run.status.success() && count(&run, "armed") >= 2, "{}", text(&run));
    }
}

#[test]
fn an_arbiter_that_names_two_winners_is_found_identically_in_two_runs() {
    let asked = ["--arbiter", "--seed=3", "--plant=two-winners"];
    let [first, again] = [simulate(&asked), simulate(&asked)];
    let is_found = text(&first).contains("FAILED at") && count(&first, "won") >= 2;
    assert!(!first.status.success() && is_found, "{}", text(&first));
    assert_eq!(hash(&first), hash(&again));
}

#[test]
fn a_promised_margin_holds() {
    for (seeds, shape) in [(3, &["--directors=2", "--witness"][..]), (1, &["--arbiter"])] {
        let options = [&["--members", "--act=margin", "--hours=0.1"], shape].concat();
        let run = simulate_normal(2, seeds, &options);
        let has_both = count(&run, "margin_held") > 0 && count(&run, "margin_denied") > 0;
        assert!(run.status.success() && has_both, "{}", text(&run));
    }
}

#[test]
fn each_lasting_outage_and_its_end_are_told_in_a_few_alerts() {
    let run = simulate_normal(1, 3, &["--alerts", "--hours=0.1"]);
    assert!(run.status.success() && count(&run, "outage_told") >= 3, "{}", text(&run));
}

#[test]
fn a_missing_alert_and_a_flood_are_found() {
    for (plant, finding) in
        [("quorum-loss-unseen", "nobody was told"), ("slow-reply-is-failure", "alert")]
    {
        let run = simulate(&["--alerts", "--seed=1", "--hours=2", "--plant", plant]);
        let is_found =
            text(&run).lines().any(|line| line.starts_with("FAILED") && line.contains(finding));
        assert!(!run.status.success() && is_found, "{}", text(&run));
    }
}

#[test]
fn a_switch_from_keepalived_is_finished_or_undone() {
    let run = simulate_normal(1, 3, &["--migration", "--hours=0.05"]);
    // Each seed begins with a switch without faults.
    let has_judged = count(&run, "switched") > 3 && count(&run, "switch_given_up") > 0;
    assert!(run.status.success() && has_judged, "{}", text(&run));
}

#[test]
fn an_early_takeover_and_a_missing_restore_are_found() {
    for (plant, findings) in [
        ("stop-not-awaited", &["beside the keepalived"][..]),
        ("restore-skipped", &["keepalived's units", "still down"]),
    ] {
        let run = simulate(&["--migration", "--seed=1", "--hours=0.5", "--plant", plant]);
        let is_found = findings.iter().any(|finding| text(&run).contains(finding));
        assert!(!run.status.success() && is_found, "{}", text(&run));
    }
}
