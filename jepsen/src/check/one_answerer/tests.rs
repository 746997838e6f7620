//! Tests with real overlaps of two directors, and with valid histories that resemble overlaps.

use leasehold_lab::{Carried, Frame};
use proptest::prelude::*;

use super::super::fixtures::*;
use super::*;
use crate::check::{Doubt, Verdict};
use crate::history::{Effect, Fault, LeaseEvent, LeaseReport, Observations, Source};

fn judged(answers: &[(Nanos, Nanos, u8)], reports: Vec<LeaseReport>) -> Judged {
    judge(&run(Vec::new(), Observations { reports, ..seen(answers) }))
}

/// Lease reports of a move: ds1 held epoch 5, and ds2 holds epoch 8 by 200 ms.
fn moved() -> Vec<LeaseReport> {
    vec![
        lease_report(0, "ds1", LeaseEvent::Holds, 5, "ds1"),
        lease_report(200 * MS, "ds2", LeaseEvent::Cleared, 8, "ds2"),
    ]
}

fn both(
    first: Vec<(Nanos, Nanos, u8)>,
    second: Vec<(Nanos, Nanos, u8)>,
) -> Vec<(Nanos, Nanos, u8)> {
    let mut all = [first, second].concat();
    all.sort_by_key(|answer| answer.1);
    all
}

#[test]
fn holders_in_sequence_are_valid() {
    let answers = both(reign(1, 10 * MS, 100 * MS), reign(2, 150 * MS, 300 * MS));
    let judged = judged(&answers, moved());
    assert_eq!(judged.verdict, Verdict::Valid);
    assert!(judged.notes[0].contains("timestamps are accurate to 1.0 ms"), "{:?}", judged.notes);
    assert!(
        judged.notes[1].contains("every 2.0 ms"),
        "the probe interval is reported: {:?}",
        judged.notes
    );
}

/// Checks a valid move after which ds1 still sends datagrams at `stamps_ns`. Each datagram takes 1
/// ms to arrive.
fn with_late_frames(stamps_ns: &[Nanos], builder: HistoryBuilder) -> Judged {
    let answers = both(reign(1, 10 * MS, 100 * MS), reign(2, 150 * MS, 300 * MS));
    let mut observations = Observations { reports: moved(), ..seen(&answers) };
    let frame = |at_ns: &Nanos| Frame {
        received_ns: at_ns + MS,
        earliest_ns: *at_ns,
        mac: mac(1),
        carried: Carried::Udp(7),
    };
    for record in observations.neighbours.values_mut().flat_map(|seen| seen.records.values_mut()) {
        record.frames = stamps_ns.iter().map(frame).collect();
    }
    judge(&run(builder.history(), observations))
}

#[test]
fn a_frame_from_a_former_holder_is_a_violation_even_without_replies() {
    assert_eq!(with_late_frames(&[90 * MS], HistoryBuilder::default()).verdict, Verdict::Valid);
    let judged = with_late_frames(&[90 * MS, 250 * MS, 260 * MS], HistoryBuilder::default());
    let [violation] = violations(&judged) else {
        panic!("expected one violation for both: {judged:?}")
    };
    assert!(violation.what.contains("ds1 sent 2 frames of UDP from port 7"), "{violation}");
}

#[test]
fn a_disabled_fence_excuses_only_its_director_until_it_must_be_restored() {
    let judged = |node, stamp_ns| {
        let effect = Effect { unfenced_ns: 50 * MS, ..Effect::default() };
        let mut builder = HistoryBuilder::default();
        builder.fault(&Fault::new(1, "program-ahead").on(&[node]).with(effect), 220 * MS, 900 * MS);
        with_late_frames(&[stamp_ns], builder)
    };
    assert_eq!(judged("ds1", 250 * MS).verdict, Verdict::Valid);
    for (node, stamp_ns) in [("ds1", 210 * MS), ("ds1", 280 * MS), ("ds2", 250 * MS)] {
        assert_eq!(violations(&judged(node, stamp_ns)).len(), 1);
    }
}

#[test]
fn one_probe_answered_by_two_directors_is_a_violation() {
    let judged = judged(&[(10 * MS, 11 * MS, 1), (10 * MS, 12 * MS, 2)], moved());
    let [violation] = violations(&judged) else { panic!("expected one violation: {judged:?}") };
    assert!(violation.what.contains("by ds1 after 1.0 ms and by ds2 after 2.0 ms"));
}

#[test]
fn two_replies_during_a_delay_fault_are_inconclusive() {
    let answers = [(10 * MS, 11 * MS, 1), (10 * MS, 90 * MS, 2)];
    let slow = Fault::new(1, "delay").with(Effect { delay_ns: 100 * MS, ..Effect::default() });
    let mut builder = HistoryBuilder::default();
    builder.fault(&slow, 5 * MS, 60 * MS);
    let within = run(builder.history(), Observations { reports: moved(), ..seen(&answers) });
    assert!(matches!(judge(&within).verdict, Verdict::Unknown(Doubt::Unclear(_))));
    let mut builder = HistoryBuilder::default();
    builder.fault(&slow, 1, 9 * MS);
    let past = run(builder.history(), Observations { reports: moved(), ..seen(&answers) });
    assert_eq!(violations(&judge(&past)).len(), 1);
}

#[test]
fn an_old_holders_reply_after_a_newer_epochs_reply_is_a_violation() {
    let mut answers = both(reign(1, 10 * MS, 100 * MS), reign(2, 150 * MS, 180 * MS));
    answers.extend([(182 * MS, 183 * MS, 1), (184 * MS, 185 * MS, 1)]);
    let judged = judged(&answers, moved());
    let [violation] = violations(&judged) else {
        panic!("expected one violation for both: {judged:?}")
    };
    let wanted = "ds1 sent 2 replies in 2.0 ms when the epoch was already at least 8 (shown by a \
        reply from ds2); its last epoch was 5";
    assert!(violation.what.contains(wanted), "{violation}");
}

#[test]
fn an_overlap_within_the_timestamp_error_is_valid() {
    // ds2's reply arrived at 20 ms, and the probe that ds1 replied to was sent at 20.9 ms. With a
    // timestamp error of 1 ms, ds1's reply may have been first.
    let within = [(10 * MS, 11 * MS, 1), (19 * MS, 20 * MS, 2), (20_900_000, 21_500_000, 1)];
    assert_eq!(judged(&within, moved()).verdict, Verdict::Valid);
    let beyond = [(10 * MS, 11 * MS, 1), (19 * MS, 20 * MS, 2), (21_100_000, 21_500_000, 1)];
    assert!(!violations(&judged(&beyond, moved())).is_empty());
}

#[test]
fn a_revoked_holder_may_reply_until_the_grant_is_cleared() {
    let revoked = [moved(), vec![lease_report(50 * MS, "ds2", LeaseEvent::Holds, 8, "ds2")]];
    assert_eq!(judged(&reign(1, 10 * MS, 190 * MS), revoked.concat()).verdict, Verdict::Valid);
}

#[test]
fn a_reply_after_a_cleared_grant_is_a_violation_even_if_the_new_holder_never_replies() {
    let (until, error) = (210 * MS, MS);
    let judged_until = judged(&reign(1, 10 * MS, until), moved());
    let [violation] = violations(&judged_until) else {
        panic!("expected one violation: {judged_until:?}")
    };
    assert!(violation.at_ns > 200 * MS + error && violation.what.contains("already at least 8"));
    assert_eq!(judged(&reign(1, 10 * MS, 200 * MS), moved()).verdict, Verdict::Valid);
}

#[test]
fn a_reply_after_the_holder_reported_its_end_is_a_violation() {
    let ended = vec![
        lease_report(0, "ds1", LeaseEvent::Serves, 5, "ds1"),
        lease_report(50 * MS, "ds1", LeaseEvent::Ended, 5, "ds1"),
    ];
    assert!(!violations(&judged(&reign(1, 10 * MS, 80 * MS), ended.clone())).is_empty());
    assert_eq!(judged(&reign(1, 10 * MS, 50 * MS), ended).verdict, Verdict::Valid);
}

#[test]
fn a_return_under_a_newer_epoch_is_valid() {
    let back =
        [moved(), vec![lease_report(400 * MS, "ds1", LeaseEvent::Serves, 11, "ds1")]].concat();
    let there = both(reign(1, 10 * MS, 100 * MS), reign(2, 150 * MS, 300 * MS));
    let answers = both(there, reign(1, 390 * MS, 500 * MS));
    assert_eq!(judged(&answers, back).verdict, Verdict::Valid);
}

/// ds1 keeps replying throughout ds2's short epoch, and ds2 never replies. Later ds1 is granted the
/// group again.
#[test]
fn a_grant_explains_nothing_before_it_is_applied() {
    let answers = reign(1, 10 * MS, 500 * MS);
    let later = lease_report(400 * MS, "ds1", LeaseEvent::Holds, 11, "ds1");
    let guessed = [moved(), vec![later.clone()]].concat();
    assert_eq!(judged(&answers, guessed).verdict, Verdict::Valid, "the report may have been late");
    let source = Source { channel: "log".to_owned(), ..later.source.clone() };
    let applied = [moved(), vec![LeaseReport { source, ..later }]].concat();
    let violation = judged(&answers, applied);
    let [only] = violations(&violation) else { panic!("expected one violation") };
    assert!(only.what.contains("when the epoch was already at least 8"), "{}", only.what);
}

#[test]
fn a_director_without_any_grant_must_not_reply() {
    let answers = reign(3, 10 * MS, 30 * MS);
    let violation = judged(&answers, moved());
    assert!(violations(&violation)[0].what.contains("it had no earlier grant"));
    let mut lacking = run(Vec::new(), Observations { reports: moved(), ..seen(&answers) });
    lacking.setup.grants_complete = false;
    assert!(matches!(judge(&lacking).verdict, Verdict::Unknown(Doubt::Unclear(_))));
}

#[test]
fn without_grants_a_quick_return_is_a_violation_and_a_slow_one_inconclusive() {
    let mut quick = reign(1, 10 * MS, 14 * MS);
    quick.extend([(16 * MS, 17 * MS, 2), (20 * MS, 21 * MS, 1)]);
    assert_eq!(violations(&judged(&quick, Vec::new())).len(), 1);
    let mut slow = reign(1, 10 * MS, 100 * MS);
    slow.extend([reign(2, 150 * MS, 200 * MS), reign(1, 300 * MS, 400 * MS)].concat());
    let Verdict::Unknown(Doubt::Unclear(why)) = judged(&slow, Vec::new()).verdict else {
        panic!("expected an unclear verdict")
    };
    assert!(why.contains("1 time,"), "{why}");
}

#[test]
fn alternating_replies_count_as_repeated_returns() {
    let turns: Vec<(Nanos, Nanos, u8)> = (0..10_u8)
        .map(|nth| (u64::from(nth) * 4 * MS, (u64::from(nth) * 4 + 1) * MS, nth % 2 + 1))
        .collect();
    let judged = judged(&turns, Vec::new());
    let [violation] = violations(&judged) else { panic!("expected one violation: {judged:?}") };
    assert!(violation.what.ends_with("(the first of 8 cases in 28.0 ms)"), "{violation}");
}

#[test]
fn duplicates_far_apart_are_separate_incidents() {
    let both = |at_ms: Nanos| [(at_ms * MS, at_ms * MS + 1, 1), (at_ms * MS, at_ms * MS + 2, 2)];
    let answers = [both(10), both(12), both(2_000), both(2_001)].concat();
    let mut run = run(Vec::new(), seen(&answers));
    run.setup.quickest_return_ns = 0;
    let judged = judge(&run);
    let [early, late] = violations(&judged) else { panic!("expected two violations: {judged:?}") };
    assert!(early.what.ends_with("(the first of 2 cases in 2.0 ms)"), "{early}");
    assert_eq!((early.at_ns, late.at_ns), (10 * MS, 2_000 * MS));
}

#[test]
fn two_replies_from_a_shared_mac_are_a_violation() {
    let shared = Mac([0, 0, 0x5e, 0, 1, 51]);
    let mut twice = run(Vec::new(), seen(&[(10 * MS, 11 * MS, 1), (10 * MS, 12 * MS, 1)]));
    assert_eq!(judge(&twice).verdict, Verdict::Valid, "one director may repeat itself");
    let observed = twice.observations.neighbours.get_mut("client").expect("the fixture has it");
    let record = observed.records.get_mut(&vip()).expect("the fixture has it");
    record.replies.iter_mut().for_each(|answer| answer.mac = shared);
    let judged = judge(&twice);
    assert_eq!(violations(&judged).len(), 1, "{judged:?}");
}

#[test]
fn lost_frames_are_inconclusive_and_no_replies_give_nothing_to_judge() {
    let mut lossy = run(Vec::new(), Observations { reports: moved(), ..seen(&[(10, 20, 1)]) });
    lossy.observations.neighbours.get_mut("client").expect("the fixture has it").frames_lost = 3;
    assert!(matches!(judge(&lossy).verdict, Verdict::Unknown(Doubt::Unclear(_))));
    let silent = judged(&[], moved());
    assert!(matches!(silent.verdict, Verdict::Unknown(Doubt::NothingToJudge(_))));
}

#[test]
fn a_reply_timestamped_before_its_probe_is_not_used_for_ordering() {
    // ds2's reply to the probe sent at 30 ms arrived late, after ds1's last reply. The wall clock
    // had stepped back by then, so the reply has too early a timestamp.
    let answers = [(10 * MS, 11 * MS, 1), (30 * MS, MS, 2), (35 * MS, 36 * MS, 1)];
    let judged = judged(&answers, moved());
    assert_eq!(judged.verdict, Verdict::Valid, "{judged:?}");
    assert!(judged.notes[0].contains("1 timestamped before the probe"), "{:?}", judged.notes);
}

#[test]
fn replies_from_two_observers_are_combined() {
    let first_replies = reign(1, 10 * MS, 100 * MS);
    let second_replies = reign(2, 50 * MS, 60 * MS);
    let mut both = run(Vec::new(), Observations { reports: moved(), ..seen(&first_replies) });
    let second = seen(&second_replies).neighbours.remove("client").expect("the fixture has it");
    both.observations.neighbours.insert("second".to_owned(), second);
    assert!(!violations(&judge(&both)).is_empty());
}

/// A valid scenario for one VIP. Each holding period has a director, a length and the gap that
/// follows it. The VIP is probed every 2 ms. Each probe has an outbound delay, a return delay and a
/// timestamp error.
#[derive(Clone, Debug)]
struct Scenario {
    reigns: Vec<(u8, Nanos, Nanos)>,
    delays: Vec<(Nanos, Nanos, Nanos)>,
    report_delays: Vec<Nanos>,
}

fn scenarios() -> impl Strategy<Value = Scenario> {
    let reign = (1..=3_u8, 1..60_u64, 0..5_u64);
    let delay = (0..9 * MS, 0..9 * MS, 0..=2 * MS);
    let delays = proptest::collection::vec(delay, 50);
    let report_delays = proptest::collection::vec(0..100 * MS, 10);
    (proptest::collection::vec(reign, 1..10), delays, report_delays).prop_map(
        |(reigns, delays, report_delays)| Scenario {
            reigns: reigns.iter().map(|(by, long, gap)| (*by, long * MS, gap * MS)).collect(),
            delays,
            report_delays,
        },
    )
}

/// Simulates and checks a scenario. Each holder keeps replying for `overstay_ns` after it should
/// have stopped.
fn simulate(scenario: &Scenario, overstay_ns: Nanos) -> Judged {
    let mut reigns: Vec<(u8, Nanos, Nanos)> = Vec::new();
    let mut all_reports = Vec::new();
    let mut now_ns = 100 * MS;
    for (nth, (by, long_ns, gap_ns)) in scenario.reigns.iter().enumerate() {
        reigns.push((*by, now_ns, now_ns + long_ns));
        let epoch = nth as u64 * 3 + 1;
        let seen_ns = now_ns + scenario.report_delays[nth];
        all_reports.push(lease_report(
            seen_ns,
            "ds1",
            LeaseEvent::Cleared,
            epoch,
            &format!("ds{by}"),
        ));
        now_ns += long_ns + gap_ns;
    }
    let mut answers = Vec::new();
    for (nth, (there_ns, back_ns, wrong_ns)) in
        (0..now_ns / (2 * MS)).zip(scenario.delays.iter().cycle())
    {
        let sent_ns = nth * 2 * MS;
        let reached_ns = sent_ns + there_ns;
        let holders = reigns
            .iter()
            .filter(|(_, from, until)| (*from..until + overstay_ns).contains(&reached_ns));
        for (by, ..) in holders {
            // The timestamp is up to 1 ms early or late, which is the stated error.
            let arrived_ns = (reached_ns + back_ns + wrong_ns).saturating_sub(MS);
            answers.push((sent_ns, arrived_ns.max(sent_ns), *by));
        }
    }
    answers.sort_by_key(|answer| answer.1);
    let mut run = run(Vec::new(), Observations { reports: all_reports, ..seen(&answers) });
    // Disable proof 3: with up to 18 ms of delay, a valid history can look like a quick return.
    run.setup.quickest_return_ns = 0;
    judge(&run)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// A valid scenario gives no violation, whatever the delays and the permitted timestamp errors.
    #[test]
    fn a_valid_scenario_has_no_violation(scenario in scenarios()) {
        let judged = simulate(&scenario, 0);
        prop_assert!(!matches!(judged.verdict, Verdict::Invalid(_)), "{judged:?}");
    }

    /// The checker detects a holder that keeps replying for longer than the sum of all delays. The
    /// next holder must start at once for this.
    #[test]
    fn a_holder_that_overstays_is_detected(mut scenario in scenarios()) {
        scenario.reigns.truncate(1);
        scenario.reigns[0] = (1, 60 * MS, 0);
        scenario.reigns.push((2, 60 * MS, 0));
        let judged = simulate(&scenario, 40 * MS);
        prop_assert!(!violations(&judged).is_empty());
    }
}
