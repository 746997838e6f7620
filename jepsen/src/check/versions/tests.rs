//! Tests with faulty histories and with valid ones that look faulty, and a comparison with
//! stateright's search.

use proptest::prelude::*;

use super::super::fixtures::*;
use super::*;
use crate::check::{Verdict, linearizable};
use crate::history::{Observations, Version};

fn judged(builder: &HistoryBuilder) -> Judged {
    judge(&run(builder.history(), Observations::default()))
}

#[track_caller]
fn valid(builder: &HistoryBuilder) {
    let judged = judged(builder);
    assert_eq!(judged.verdict, Verdict::Valid, "{judged:?}");
}

#[track_caller]
fn assert_violation(builder: &HistoryBuilder, wanted: &str) {
    let judged = judged(builder);
    let found = violations(&judged).iter().any(|violation| violation.what.contains(wanted));
    assert!(found, "`{wanted}` is not in {judged:?}");
}

#[test]
fn reads_and_writes_in_order_are_linearizable() {
    let mut builder = HistoryBuilder::default();
    builder.read(0, 0, 0);
    builder.write(0, 10, 4);
    builder.cas_at_once(1, Kind::Ok, (4, 20), Some(7));
    builder.cas_at_once(0, Kind::Fail, (4, 30), Some(7));
    builder.read(0, 7, 20);
    builder.write(0, 20, 7);
    valid(&builder);
}

#[test]
fn a_stale_read_is_found() {
    let mut builder = HistoryBuilder::default();
    builder.write(0, 10, 1);
    builder.read(1, 0, 0);
    assert_violation(&builder, "read (operation 2, process 1) began after write of 10");
}

#[test]
fn a_read_that_overlaps_a_write_may_see_either_side_of_it() {
    for saw in [(0, 0), (1, 10)] {
        let mut builder = HistoryBuilder::default();
        builder.invoke_read(1);
        builder.write(0, 10, 1);
        builder.ok_read(1, saw.0, saw.1);
        valid(&builder);
    }
}

#[test]
fn two_reads_that_follow_each_other_may_not_go_back() {
    let mut builder = HistoryBuilder::default();
    builder.invoke_write(0, 10);
    builder.read(1, 1, 10);
    builder.read(2, 0, 0);
    builder.ok_write(0, 10, 1);
    assert_violation(&builder, "found the older revision 0");
}

#[test]
fn a_write_in_doubt_may_take_effect_much_later_and_only_once() {
    let mut late = HistoryBuilder::default();
    late.invoke_write(9, 90);
    late.info_write(9, 90);
    late.write(0, 10, 1);
    late.read(1, 1, 10);
    late.read(1, 5, 90);
    valid(&late);
    late.write(0, 10, 6);
    late.read(1, 8, 90);
    assert_violation(&late, "shows that revision 8 existed, but no write can have created it");
}

#[test]
fn a_read_of_a_write_that_had_not_begun_is_found() {
    let mut builder = HistoryBuilder::default();
    builder.read(1, 5, 90);
    builder.invoke_write(9, 90);
    builder.info_write(9, 90);
    assert_violation(
        &builder,
        "shows that revision 5 existed, but no write can have created it by then",
    );
    let mut answered = HistoryBuilder::default();
    answered.read(1, 1, 10);
    answered.write(0, 10, 1);
    assert_violation(&answered, "shows that revision 1 existed");
}

#[test]
fn a_failed_write_that_is_read_is_found() {
    let mut builder = HistoryBuilder::default();
    builder.invoke_write(0, 10);
    builder.fail_write(0, 10);
    builder.read(1, 1, 10);
    assert_violation(&builder, "but no write can have created it");
}

#[test]
fn a_lost_update_is_found() {
    let mut builder = HistoryBuilder::default();
    builder.write(0, 10, 1);
    builder.write(0, 20, 2);
    builder.cas_at_once(1, Kind::Ok, (1, 30), Some(3));
    assert_violation(&builder, "created revision 3, whose predecessor is 2, not 1");
}

#[test]
fn two_successful_cas_on_one_revision_are_found() {
    let mut builder = HistoryBuilder::default();
    builder.cas(1, Kind::Invoke, (0, 10), None);
    builder.cas(2, Kind::Invoke, (0, 20), None);
    builder.cas(1, Kind::Ok, (0, 10), Some(3));
    builder.cas(2, Kind::Ok, (0, 20), Some(4));
    assert_violation(&builder, "created revision 4, whose predecessor is 3, not 0");
    let mut same = HistoryBuilder::default();
    same.cas(1, Kind::Invoke, (0, 10), None);
    same.cas(2, Kind::Invoke, (0, 20), None);
    same.cas(1, Kind::Ok, (0, 10), Some(3));
    same.cas(2, Kind::Ok, (0, 20), Some(3));
    assert_violation(&same, "which cas of 10 on revision 0 (operation 0, process 1) also created");
}

#[test]
fn a_conflict_is_valid_unless_it_names_the_requested_or_a_stale_revision() {
    let mut lawful = HistoryBuilder::default();
    lawful.cas(1, Kind::Invoke, (0, 30), None);
    lawful.write(0, 10, 1);
    lawful.cas(1, Kind::Fail, (0, 30), Some(1));
    valid(&lawful);
    let mut same = HistoryBuilder::default();
    same.cas_at_once(1, Kind::Fail, (0, 30), Some(0));
    assert_violation(&same, "was refused, although it named the current revision 0");
    let mut stale = HistoryBuilder::default();
    stale.write(0, 10, 1);
    stale.write(0, 20, 2);
    stale.cas_at_once(1, Kind::Fail, (0, 30), Some(1));
    assert_violation(&stale, "found the older revision 1");
}

#[test]
fn one_revision_with_two_documents_is_found() {
    let mut builder = HistoryBuilder::default();
    builder.write(0, 10, 1);
    builder.read(1, 1, 11);
    assert_violation(&builder, "saw value 11 in revision 1, already seen with value 10");
    let mut first = HistoryBuilder::default();
    first.read(1, 0, 3);
    assert_violation(&first, "saw value 3 in revision 0");
}

#[test]
fn revisions_against_real_time_are_found() {
    let mut builder = HistoryBuilder::default();
    builder.write(0, 10, 5);
    builder.write(0, 20, 3);
    assert_violation(&builder, "began after write of 10");
}

#[test]
fn a_local_read_may_be_behind_but_not_ahead() {
    let mut behind = HistoryBuilder::default();
    behind.write(0, 10, 1);
    behind.write(0, 20, 2);
    behind.local_read(1, 1, 10);
    valid(&behind);
    let mut ahead = HistoryBuilder::default();
    ahead.local_read(1, 1, 10);
    ahead.write(0, 10, 1);
    assert_violation(&ahead, "local read at ds1");
}

#[test]
fn a_member_that_has_just_joined_may_know_nothing_yet() {
    let judged = |builder: &HistoryBuilder| {
        let mut run = run(builder.history(), Observations::default());
        run.setup.first = Version { revision: 5, value: 50 };
        judge(&run)
    };
    let mut builder = HistoryBuilder::default();
    builder.write(0, 60, 6);
    builder.local_read(1, 0, 0);
    assert_eq!(judged(&builder).verdict, Verdict::Valid);
    // A read that is not local must not return that old revision.
    builder.read(1, 0, 0);
    let judged = judged(&builder);
    let found = violations(&judged);
    assert!(
        found
            .iter()
            .any(|violation| violation.what.contains("older than the run's first revision"))
    );
}

#[test]
fn a_chain_in_doubt_is_explained_only_in_its_own_order() {
    // One `cas` on revision 0 writes 10. A second `cas`, on the resulting revision, writes 20. Both
    // are in doubt, and both values are read.
    let chain = |seen: [(u64, u64); 2]| {
        let mut builder = HistoryBuilder::default();
        builder.cas(1, Kind::Invoke, (0, 10), None);
        builder.cas(1, Kind::Info, (0, 10), None);
        builder.cas(2, Kind::Invoke, (4, 20), None);
        builder.cas(2, Kind::Info, (4, 20), None);
        seen.iter().for_each(|(revision, value)| builder.read(0, *revision, *value));
        builder
    };
    valid(&chain([(4, 10), (6, 20)]));
    assert_violation(&chain([(5, 10), (6, 20)]), "shows that revision 6 existed");
}

#[test]
fn writes_in_doubt_are_reassigned_until_each_revision_is_matched() {
    // Four operations in doubt write 10: two are a `cas` on revision 0, and two are plain writes.
    // Three revisions have the value 10, with other documents between them. The matching must give
    // the first revision to a `cas`, whatever the search order. The other `cas` can't explain a
    // fourth revision.
    let mut builder = HistoryBuilder::default();
    for process in [1, 4] {
        builder.cas(process, Kind::Invoke, (0, 10), None);
        builder.cas(process, Kind::Info, (0, 10), None);
    }
    for process in 2..=3 {
        builder.invoke_write(process, 10);
        builder.info_write(process, 10);
    }
    for nth in 0..3 {
        builder.read(0, 1 + nth * 2, 10);
        builder.write(0, 50 + nth, 2 + nth * 2);
    }
    valid(&builder);
    builder.read(0, 9, 10);
    assert_violation(&builder, "shows that revision 9 existed");
}

#[test]
fn thousands_of_operations_with_many_in_doubt_are_checked_quickly() {
    let mut builder = HistoryBuilder::default();
    for nth in 0..20_000_u64 {
        builder.write(0, nth + 1, nth + 1);
        builder.read(1, nth + 1, nth + 1);
        if nth % 20 == 0 {
            builder.invoke_write(100 + nth, 1_000_000 + nth);
            builder.info_write(100 + nth, 1_000_000 + nth);
        }
    }
    let began = leasehold_lab::now_ns();
    valid(&builder);
    let took_ms = (leasehold_lab::now_ns() - began) / MS;
    assert!(took_ms < 20_000, "{took_ms} ms");
}

/// What a process does in a random history.
#[derive(Clone, Copy, Debug)]
enum Action {
    Read,
    Write(u64),
    Cas(u64, u64),
}

/// The random steps of a history with few concurrent operations. Some replies are correct, and some
/// may be wrong.
#[derive(Clone, Debug)]
struct Steps(Vec<(u64, Action, u8, u64)>);

fn steps() -> impl Strategy<Value = Steps> {
    let doing = prop_oneof![
        Just(Action::Read),
        (1..4_u64).prop_map(Action::Write),
        (0..5_u64, 1..4_u64).prop_map(|(on, value)| Action::Cas(on, value)),
    ];
    proptest::collection::vec((0..3_u64, doing, 0..12_u8, 0..5_u64), 1..14).prop_map(Steps)
}

/// Builds a history from the steps. Each step begins an operation of its process, or completes the
/// process's open operation. A completion has the correct result, is in doubt, or has a wrong
/// revision.
fn play(steps: &Steps) -> HistoryBuilder {
    let mut builder = HistoryBuilder::default();
    let mut open: BTreeMap<u64, (u64, Action, Option<Version>, bool)> = BTreeMap::new();
    let mut now = Version::default();
    let mut next_process = 10;
    let mut names: BTreeMap<u64, u64> = BTreeMap::new();
    for (slot, doing, chance, lie) in &steps.0 {
        let process = *names.entry(*slot).or_insert(*slot);
        let Some((_, doing, took, refused)) = open.remove(slot) else {
            // The operation takes effect either now or when it completes.
            let early = chance % 2 == 0;
            let effect = early.then(|| take(*doing, &mut now));
            let (took, refused) = effect.map_or((None, false), |(at, no)| (Some(at), no));
            open.insert(*slot, (process, *doing, took, refused));
            match *doing {
                Action::Read => builder.invoke_read(process),
                Action::Write(value) => builder.invoke_write(process, value),
                Action::Cas(on, value) => builder.cas(process, Kind::Invoke, (on, value), None),
            }
            continue;
        };
        if *chance < 3 {
            names.insert(*slot, next_process);
            next_process += 1;
            match doing {
                Action::Read => builder.push(
                    crate::history::Process::Client(process),
                    Kind::Info,
                    F::Read(Read::default()),
                ),
                Action::Write(value) => builder.info_write(process, value),
                Action::Cas(on, value) => builder.cas(process, Kind::Info, (on, value), None),
            }
            continue;
        }
        let (mut at, refused) = took.map_or_else(|| take(doing, &mut now), |at| (at, refused));
        if *chance > 9 {
            at.revision = *lie;
        }
        match doing {
            Action::Read => builder.ok_read(process, at.revision, at.value),
            Action::Write(value) => builder.ok_write(process, value, at.revision),
            Action::Cas(on, value) => {
                let kind = if refused { Kind::Fail } else { Kind::Ok };
                builder.cas(process, kind, (on, value), Some(at.revision));
            }
        }
    }
    builder
}

/// Applies an operation to the model register. Returns the resulting version, and whether the
/// operation was refused.
fn take(doing: Action, now: &mut Version) -> (Version, bool) {
    let write = |now: &mut Version, value| {
        if now.value != value {
            *now = Version { revision: now.revision + 1, value };
        }
    };
    match doing {
        Action::Read => (*now, false),
        Action::Write(value) => {
            write(now, value);
            (*now, false)
        }
        Action::Cas(on, value) if on == now.revision => {
            write(now, value);
            (*now, false)
        }
        Action::Cas(..) => (*now, true),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// The `versions` checker and the search agree on valid and on corrupted histories. There is
    /// one exception: `versions` is more lenient when a `cas` in doubt names a guessed revision.
    #[test]
    fn agrees_with_the_search_checker(steps in steps()) {
        let history = play(&steps).history();
        let calls = calls(&history).expect("the history is well-formed");
        let first = Version::default();
        let by_order = check(first, &calls);
        let by_search = linearizable::is_linearizable_whole(first, &calls);
        let known = &by_order.known;
        let guesses = calls.iter().any(|call| {
            let is_guess = |cas: &Cas| !known.contains_key(&cas.if_revision);
            call.kind() == Kind::Info && matches!(call.f(), F::Cas(cas) if is_guess(cas))
        });
        let is_linearizable = by_order.violations.is_empty();
        if guesses && !by_search {
            return Ok(());
        }
        prop_assert_eq!(is_linearizable, by_search, "{}", crate::history::to_edn(&history));
    }

    /// An uncorrupted history has no violation. Otherwise the test above could pass with two
    /// checkers that reject everything.
    #[test]
    fn an_uncorrupted_history_is_linearizable(steps in steps()) {
        let truth = steps.0.into_iter().map(|(a, b, chance, c)| (a, b, chance % 10, c)).collect();
        let history = play(&Steps(truth)).history();
        let calls = calls(&history).expect("the history is well-formed");
        let order = check(Version::default(), &calls);
        prop_assert!(order.violations.is_empty(), "{}", crate::history::to_edn(&history));
    }
}

#[test]
fn a_reload_of_a_stale_file_must_not_make_a_revision() {
    // The file had value 10, or was edited to 30, when another change made revision 2.
    for value in [10, 30] {
        let mut builder = HistoryBuilder::default();
        builder.cas_at_once(0, Kind::Info, (0, 10), None);
        builder.read(1, 1, 10);
        builder.write(1, 20, 2);
        builder.cas_at_once(2, Kind::Info, (1, 30), None);
        assert_eq!(judged(&builder).verdict, Verdict::Valid);
        builder.read(1, 3, value);
        violations(&judged(&builder));
    }
}
