//! Tests of when a member renews.

use leasehold_model::{GroupId, Role};
use leasehold_raft_core::state::{FORMAT, Lease, Member, Revocations, TimingChange};

use super::*;

const NODE: NodeId = NodeId(1);
const VOTER: NodeId = NodeId(2);

fn at(ms: u64) -> BootNanos {
    BootNanos(0).after(Duration::from_millis(ms))
}

/// A member that has got a quorum for its renewal at 1000 ms. Holders renew every 150 ms.
fn renewed() -> Renewals {
    let member = Member {
        name: "ds1".to_owned(),
        address: String::new(),
        role: Role::Director,
        drained: false,
        votes: true,
        incarnation: 1,
        format: FORMAT,
    };
    let state = Arc::new(State {
        members: [(NODE, member)].into(),
        voters: vec![[NODE, VOTER].into()],
        revocations: Some(Revocations::default()),
        ..State::default()
    });
    let timing = Timing::profile(Profile::Relaxed);
    let mut renewals = Renewals::start((NODE, 1), &state, timing, at(990)).unwrap();
    renew(&mut renewals, at(990));
    // The first quorum is news for the voters.
    renew(&mut renewals, at(1000));
    renewals
}

/// Sends a renewal, which must be due, and gets a quorum for it.
fn renew(renewals: &mut Renewals, now: BootNanos) {
    let renewal = renewals.poll_renewal(true, now).unwrap().id;
    renewals.handle_promise(VOTER, &Promise { renewal, ..Promise::default() }, now);
}

fn grant(renewals: &mut Renewals, now: BootNanos) {
    let mut state = State { applied: 7, ..State::clone(renewals.state()) };
    let lease = Lease { holder: Some(NODE), epoch: Epoch(7), ..Lease::default() };
    state.leases.insert(GroupId(1), lease);
    renewals.handle_applied(Arc::new(state), now);
}

#[test]
fn a_node_that_holds_nothing_renews_less_than_half_as_often() {
    let mut renewals = renewed();
    assert_eq!(renewals.poll_renewal(true, at(1337)), None);
    renew(&mut renewals, at(1338));
}

#[test]
fn a_standby_renews_with_every_second_promise_to_a_holder() {
    let mut renewals = renewed();
    let mut state = State { applied: 7, ..State::clone(renewals.state()) };
    state.members.insert(VOTER, state.members[&NODE].clone());
    state
        .leases
        .insert(GroupId(1), Lease { holder: Some(VOTER), epoch: Epoch(7), ..Lease::default() });
    renewals.handle_applied(Arc::new(state), at(1000));
    let renews = [1150, 1300, 1450, 1600].map(|ms| {
        let id = RenewalId { incarnation: 1, sent: at(ms) };
        let renewal = Renewal { id, applied: 7, is_well: true, ..Renewal::default() };
        renewals.handle_renewal(VOTER, &renewal, at(ms)).unwrap();
        let is_due = renewals.poll_timeout(at(ms)) <= at(ms);
        is_due.then(|| renew(&mut renewals, at(ms))).is_some()
    });
    assert_eq!(renews, [false, true, false, true]);
}

#[test]
fn a_long_ttl_spaces_a_holders_renewals() {
    let interval = |ms| Timing::with_ttl(Duration::from_millis(ms)).unwrap().holder_interval();
    let intervals = [560, 1000, 3000, 5900, 60_000].map(|ttl| interval(ttl).as_millis());
    assert_eq!(intervals, [100, 100, 300, 500, 1000]);
    for timing in Profile::ALL.map(Timing::profile) {
        assert_eq!(timing.holder_interval(), timing.renew_interval);
        assert!(timing.standby_interval() < timing.ttl / 2, "a longer silence counts as a pause");
    }
}

#[test]
fn a_grant_is_renewed_at_once_and_then_at_the_holders_interval() {
    let mut renewals = renewed();
    grant(&mut renewals, at(1001));
    renew(&mut renewals, at(1001));
    assert_eq!(renewals.poll_timeout(at(1001)), at(1151));
}

#[test]
fn two_renewals_never_share_an_instant() {
    let mut renewals = renewed();
    grant(&mut renewals, at(1000));
    assert_eq!(renewals.poll_renewal(true, at(1000)), None);
    let next = BootNanos(at(1000).0 + 1);
    assert_eq!(renewals.poll_timeout(at(1000)), next);
    renew(&mut renewals, next);
}

#[test]
fn a_renewal_without_a_promise_that_counts_is_repeated_soon_but_not_at_once() {
    let mut renewals = renewed();
    let renewal = renewals.poll_renewal(true, at(1340)).unwrap().id;
    assert_eq!(renewals.poll_timeout(at(1340)), at(1415));
    let ahead = Promise { renewal, must_know: 8, ..Promise::default() };
    renewals.handle_promise(VOTER, &ahead, at(1350));
    assert_eq!(renewals.poll_timeout(at(1350)), at(1415));
    assert_eq!(renewals.deadline(), at(1980));
}

#[test]
fn a_clock_jump_and_a_new_timing_are_each_followed_by_a_renewal_at_once() {
    let mut renewals = renewed();
    let mut state = State::clone(renewals.state());
    let timing = Timing::profile(Profile::Wan);
    state.retimed = Some(TimingChange { timing, index: 0, longer: None, auto: false });
    renewals.handle_applied(Arc::new(state), at(1010));
    renew(&mut renewals, at(1010));
    assert_eq!(renewals.poll_renewal(true, at(1020)), None);
    renewals.handle_clock_jump(at(1020));
    renew(&mut renewals, at(1020));
}
