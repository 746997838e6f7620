//! Tests of the windowed search. Its agreement with the `versions` checker is tested there.

use super::super::fixtures::*;
use super::*;
use crate::check::{Doubt, Verdict};
use crate::history::Observations;

fn judged(builder: &HistoryBuilder) -> Judged {
    judge(&run(builder.history(), Observations::default()))
}

#[test]
fn a_history_in_order_is_linearizable_however_long() {
    let mut builder = HistoryBuilder::default();
    for revision in 1..=500 {
        builder.write(0, revision * 10, revision);
        builder.read(1, revision, revision * 10);
    }
    let judged = judged(&builder);
    assert_eq!(judged.verdict, Verdict::Valid);
    assert!(judged.notes[0].starts_with("1000 operations in windows"), "{:?}", judged.notes);
}

#[test]
fn a_stale_read_is_found_within_a_window_and_in_a_later_one() {
    let mut builder = HistoryBuilder::default();
    builder.write(0, 10, 1);
    builder.write(0, 20, 2);
    builder.read(1, 1, 10);
    assert_eq!(violations(&judged(&builder)).len(), 1);
    let mut builder = HistoryBuilder::default();
    for revision in 1..=100 {
        builder.write(0, revision * 10, revision);
    }
    let stale = 3 * WINDOW;
    (0..stale).for_each(|_| builder.read(1, 7, 70));
    let found = violations(&judged(&builder)).len();
    assert!(found >= 3, "windows of only stale reads must be reported too; found {found}");
}

#[test]
fn no_window_ends_while_an_operation_is_under_way() {
    let mut builder = HistoryBuilder::default();
    builder.invoke_write(0, 999);
    for revision in 2..=40 {
        builder.write(1, revision * 10, revision);
    }
    builder.ok_write(0, 999, 1);
    for revision in 41..=60 {
        builder.write(1, revision * 10, revision);
    }
    let judged = judged(&builder);
    assert_eq!(judged.verdict, Verdict::Valid, "{judged:?}");
    assert!(judged.notes[0].contains("40 skipped because too many overlap"), "{:?}", judged.notes);
}

#[test]
fn a_write_in_doubt_may_take_effect_in_a_later_window() {
    let mut builder = HistoryBuilder::default();
    builder.invoke_write(9, 999);
    builder.info_write(9, 999);
    for revision in 1..=50 {
        builder.write(0, revision * 10, revision);
    }
    builder.read(1, 60, 999);
    builder.read(1, 60, 999);
    assert_eq!(judged(&builder).verdict, Verdict::Valid);
}

#[test]
fn a_window_with_too_many_overlaps_is_skipped_and_reported() {
    let mut builder = HistoryBuilder::default();
    let many = u64::try_from(WINDOW).expect("small") + 1;
    (0..many).for_each(|process| builder.invoke_write(process, process));
    (0..many).for_each(|process| builder.ok_write(process, process, process + 1));
    let judged = judged(&builder);
    assert!(matches!(judged.verdict, Verdict::Unknown(Doubt::NothingToJudge(_))));
    assert!(judged.notes[0].contains("9 skipped because too many overlap"), "{:?}", judged.notes);
}

/// The worst possible window must finish quickly. All operations overlap, in the reverse of the
/// search order. Two relevant writes are in doubt, and no order explains the last read.
#[test]
fn the_worst_case_window_is_searched_in_time() {
    let mut builder = HistoryBuilder::default();
    let writes = u64::try_from(WINDOW - DOUBTS).expect("small");
    let doubts = u64::try_from(DOUBTS).expect("small");
    for process in 0..doubts {
        builder.invoke_write(100 + process, 100 + process);
        builder.info_write(100 + process, 100 + process);
    }
    (0..writes).for_each(|process| builder.invoke_write(process, process + 1));
    (50..50 + doubts).for_each(|process| builder.invoke_read(process));
    (0..writes).for_each(|process| builder.ok_write(process, process + 1, writes - process));
    builder.ok_read(50, 20, 100);
    builder.ok_read(51, 20, 101);
    let began = leasehold_lab::now_ns();
    assert_eq!(violations(&judged(&builder)).len(), 1);
    let took_ms = (leasehold_lab::now_ns() - began) / MS;
    assert!(took_ms < 60_000, "{took_ms} ms");
}
