//! Tests of when a holder opens, closes and releases a lease, and of which promises count.

use leasehold_model::{BootNanos, Epoch};

use super::super::{Closed, HolderCommand, Profile, Promise, Timing, Voter};
use super::holder_bench::{Bench, promise, promise_to_earlier_run};
use super::{A, B, C, G, at, lease, timing};
use crate::state::Revocations;
use HolderCommand::{Close, OpenUntil, Release};

fn open(epoch: u64, deadline: BootNanos, first: bool) -> HolderCommand {
    OpenUntil { group: G, epoch: Epoch(epoch), deadline, first }
}

fn close(epoch: u64, why: Closed) -> HolderCommand {
    Close { group: G, epoch: Epoch(epoch), why }
}

fn release(epoch: u64) -> HolderCommand {
    Release { group: G, epoch: Epoch(epoch) }
}

/// The promise of a voter that has applied a revocation at index 8.
fn promise_after_revocation(sent: BootNanos) -> Promise {
    Promise { must_know: 8, ..promise(sent) }
}

/// A holder that was granted epoch 7 at 1000 ms, and has no promise.
fn granted() -> Bench {
    let mut bench = Bench::new();
    bench.handle_programmed(7, at(1000));
    bench.handle_applied(&[lease(7)], at(1000));
    bench
}

/// A holder of epoch 7, open until 1980 ms.
fn opened() -> Bench {
    let mut bench = granted();
    bench.handle_quorum(promise(at(1000)), at(1010));
    assert_eq!(bench.drain(), [open(7, at(1980), true)]);
    bench
}

fn surrendered() -> Bench {
    let mut bench = opened();
    bench.holder.handle_surrender([G], at(1100));
    assert_eq!(bench.drain(), [close(7, Closed::Surrendered), release(7)]);
    bench
}

#[test]
fn a_lease_opens_only_once_the_kernel_follows_the_log_to_its_grant() {
    let mut bench = Bench::new();
    bench.handle_programmed(6, at(1000));
    bench.handle_applied(&[lease(7)], at(1000));
    bench.handle_quorum(promise(at(1000)), at(1010));
    assert_eq!(bench.drain(), []);
    // A late report of a lower index is ignored.
    bench.holder.handle_programmed(7);
    bench.handle_programmed(5, at(1020));
    assert_eq!(bench.drain(), [open(7, at(1980), true)]);
}

#[test]
fn a_grant_alone_opens_nothing() {
    let mut bench = granted();
    assert_eq!(bench.drain(), []);
    assert_eq!(bench.open_until(), None);
}

#[test]
fn a_deadline_counts_from_sending() {
    let mut bench = granted();
    bench.handle_quorum(promise(at(1000)), at(1900));
    assert_eq!(bench.drain(), [open(7, at(1980), true)]);
}

#[test]
fn a_late_promise_opens_nothing() {
    let mut bench = granted();
    bench.handle_quorum(promise(at(1000)), at(1980));
    assert_eq!(bench.drain(), []);
}

#[test]
fn promises_out_of_order_never_shorten_a_lease() {
    let mut bench = granted();
    bench.handle_quorum(promise(at(1150)), at(1160));
    bench.handle_quorum(promise(at(1000)), at(1170));
    assert_eq!(bench.drain(), [open(7, at(2130), true)]);
    assert_eq!(bench.open_until(), Some(at(2130)));
    // Nor does an overtaken promise replace its voter's newer promise.
    bench.handle_promise(A, promise(at(1300)), at(1310));
    bench.handle_promise(A, promise(at(1150)), at(1320));
    bench.handle_promise(C, promise(at(1300)), at(1330));
    assert_eq!(bench.drain(), [open(7, at(2280), false)]);
}

#[test]
fn a_duplicate_promise_changes_nothing() {
    let mut bench = opened();
    let before = bench.clone();
    bench.handle_quorum(promise(at(1000)), at(1020));
    assert_eq!(bench, before);
}

#[test]
fn a_promise_to_an_earlier_run_opens_nothing() {
    let mut bench = granted();
    bench.handle_quorum(promise_to_earlier_run(at(1000)), at(1010));
    assert_eq!(bench.drain(), []);
}

#[test]
fn a_promise_counts_only_if_the_holder_has_applied_the_revocation_in_it() {
    let mut bench = granted();
    bench.handle_quorum(promise_after_revocation(at(1000)), at(1010));
    assert_eq!(bench.drain(), []);
    bench.handle_programmed(8, at(1020));
    bench.handle_applied(&[lease(8)], at(1020));
    assert_eq!(bench.drain(), [close(7, Closed::Revoked)]);
    bench.handle_quorum(promise_after_revocation(at(1030)), at(1040));
    assert_eq!(bench.drain(), [open(8, at(2010), true)]);
}

#[test]
fn a_deadline_for_another_epoch_opens_nothing() {
    let mut bench = granted();
    bench.holder.handle_deadline(at(1980), |_, epoch| epoch == Epoch(9), at(1010));
    assert_eq!(bench.drain(), []);
}

#[test]
fn a_renewal_without_a_quorum_keeps_the_deadline() {
    let mut bench = opened();
    bench.handle_promise(B, promise(at(1150)), at(1160));
    bench.handle_promise(B, promise(at(1225)), at(1230));
    assert_eq!(bench.drain(), []);
    assert_eq!(bench.open_until(), Some(at(1980)));
    // The deadline counts from the older of the quorum's renewals.
    bench.handle_promise(C, promise(at(1150)), at(1240));
    assert_eq!(bench.drain(), [open(7, at(2130), false)]);
}

#[test]
fn an_expired_lease_is_closed_before_it_is_renewed() {
    let mut bench = opened();
    bench.handle_timeout(at(1980));
    assert_eq!(bench.drain(), [close(7, Closed::Expired)]);
    bench.handle_quorum(promise(at(1980)), at(1990));
    assert_eq!(bench.drain(), [open(7, at(2960), true)]);
}

#[test]
fn a_promise_after_the_deadline_closes_first() {
    let mut bench = opened();
    bench.handle_promise(A, promise(at(1150)), at(1150));
    bench.handle_promise(B, promise(at(1150)), at(2000));
    assert_eq!(bench.drain(), [close(7, Closed::Expired), open(7, at(2130), true)]);
}

#[test]
fn expiry_wakes_the_holder() {
    let mut bench = opened();
    bench.handle_timeout(at(1979));
    assert_eq!(bench.drain(), []);
    assert_eq!(bench.holder.poll_timeout(), Some(at(1980)));
}

#[test]
fn a_revoked_lease_is_closed() {
    for next in [&[][..], &[lease(9)]] {
        let mut bench = opened();
        bench.handle_applied(next, at(1100));
        assert_eq!(bench.drain(), [close(7, Closed::Revoked)]);
    }
}

#[test]
fn a_close_cancels_a_queued_open() {
    let mut bench = granted();
    bench.handle_quorum(promise(at(1000)), at(1010));
    bench.handle_applied(&[], at(1020));
    assert_eq!(bench.drain(), [close(7, Closed::Revoked)]);
}

#[test]
fn a_surrendered_lease_never_opens_again() {
    let mut bench = surrendered();
    bench.holder.handle_surrender([G], at(1161));
    bench.handle_quorum(promise(at(1150)), at(1170));
    // Apply a state with the lease, then one without it, then a stale one that has it again.
    bench.handle_applied(&[lease(7)], at(1180));
    bench.handle_applied(&[], at(1190));
    bench.handle_applied(&[lease(7)], at(1195));
    assert_eq!(bench.drain(), []);
    assert_eq!(bench.holder.leases().count(), 0);
    // A renewal names no lease, so its promises also cover a later grant.
    bench.handle_programmed(8, at(1210));
    bench.handle_applied(&[lease(8)], at(1210));
    assert_eq!(bench.drain(), [open(8, at(2130), true)]);
}

#[test]
fn a_release_is_repeated_until_the_log_has_it() {
    let mut bench = surrendered();
    bench.handle_timeout(at(1150));
    assert_eq!(bench.drain(), []);
    assert_eq!(bench.holder.poll_timeout(), Some(at(1250)));
    for ms in [1300, 1450, 1600] {
        bench.handle_timeout(at(ms));
        assert_eq!(bench.drain(), [release(7)]);
    }
    bench.handle_applied(&[], at(1610));
    bench.handle_timeout(at(1750));
    assert_eq!(bench.drain(), []);
}

#[test]
fn a_clock_jump_closes_and_forgets_the_promises_for_earlier_renewals() {
    let mut bench = opened();
    bench.handle_clock_jump(at(1400));
    assert_eq!(bench.drain(), [close(7, Closed::ClockJump)]);
    bench.handle_quorum(promise(at(1300)), at(1410));
    assert_eq!(bench.drain(), []);
    bench.handle_quorum(promise(at(1400)), at(1420));
    assert_eq!(bench.drain(), [open(7, at(2380), true)]);
}

#[test]
fn a_promise_under_a_shorter_ttl_counts_for_a_longer_ttl_and_is_waited_out_by_it() {
    let longer = Timing::profile(Profile::Wan);
    let mut voter = Voter::new(&Revocations::default(), timing(), at(0));
    voter.promise(A, at(1000));
    let mut bench = opened();
    bench.handle_timing(longer, at(1020));
    assert_eq!(bench.drain(), [open(7, at(6900), false)]);
    // A voter that applies a later revocation has applied the change too.
    voter.handle_applied(&Revocations { of_leases: [(A, 9)].into(), of_rules: 0 }, longer);
    voter.handle_timeout(at(6900));
    assert_eq!(voter.waited(), 0);
    voter.handle_timeout(longer.expiry(at(1000)));
    assert_eq!(voter.waited(), 9);
}

/// Checks every event in every phase: the resulting phase, and the commands.
#[test]
fn every_event_in_every_phase_has_the_expected_effect() {
    type Event = (&'static str, fn(&mut Bench));
    let events: [Event; 10] = [
        ("held", |b| b.handle_applied(&[lease(7)], at(1200))),
        ("regranted", |b| b.handle_applied(&[lease(9)], at(1200))),
        ("gone", |b| b.handle_applied(&[], at(1200))),
        ("promised", |b| b.handle_quorum(promise(at(1150)), at(1200))),
        ("behind", |b| b.handle_quorum(promise_after_revocation(at(1150)), at(1200))),
        ("no quorum", |b| b.handle_promise(A, promise(at(1150)), at(1200))),
        ("surrender", |b| b.holder.handle_surrender([G], at(1200))),
        ("earlier run", |b| b.handle_quorum(promise_to_earlier_run(at(1150)), at(1200))),
        ("jump", |b| b.handle_clock_jump(at(1200))),
        ("late", |b| b.handle_timeout(at(5000))),
    ];
    type Row = (&'static str, fn() -> Bench, [&'static str; 10]);
    let rows: [Row; 3] = [
        (
            "closed",
            granted,
            [
                "closed",
                "closed 9: revoked",
                "none: revoked",
                "open: opens",
                "closed",
                "closed",
                "surrendered: surrendered, releases",
                "closed",
                "closed",
                "closed",
            ],
        ),
        (
            "open",
            opened,
            [
                "open",
                "closed 9: revoked",
                "none: revoked",
                "open: extends",
                "open",
                "open",
                "surrendered: surrendered, releases",
                "open",
                "closed: clock-jump",
                "closed: expired",
            ],
        ),
        (
            "surrendered",
            surrendered,
            [
                "surrendered",
                "closed 9",
                "none",
                "surrendered",
                "surrendered",
                "surrendered",
                "surrendered",
                "surrendered",
                "surrendered",
                "surrendered: releases",
            ],
        ),
    ];
    for (phase, make, expected) in rows {
        for ((event, apply), expected) in events.iter().zip(expected) {
            let mut bench = make();
            apply(&mut bench);
            assert_eq!(summary(&mut bench), expected, "{event} while {phase}");
        }
    }
}

fn summary(bench: &mut Bench) -> String {
    let actions: Vec<&str> = bench
        .drain()
        .iter()
        .map(|command| match command {
            OpenUntil { first: true, .. } => "opens",
            OpenUntil { first: false, .. } => "extends",
            Close { why: Closed::Expired, .. } => "expired",
            Close { why: Closed::Revoked, .. } => "revoked",
            Close { why: Closed::Surrendered, .. } => "surrendered",
            Close { why: Closed::ClockJump, .. } => "clock-jump",
            Close { why: Closed::ForkLost, .. } => "fork-lost",
            Release { .. } => "releases",
        })
        .collect();
    let phase = match bench.holder.leases().next() {
        None => "none".to_owned(),
        Some(lease) => {
            let phase = match (lease.open_until, lease.surrendered) {
                (None, false) => "closed",
                (Some(_), false) => "open",
                (None, true) => "surrendered",
                (Some(_), true) => "open though surrendered",
            };
            if lease.epoch == Epoch(7) {
                phase.to_owned()
            } else {
                format!("{phase} {}", lease.epoch)
            }
        }
    };
    if actions.is_empty() { phase } else { format!("{phase}: {}", actions.join(", ")) }
}
