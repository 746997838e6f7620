//! Tests of one director's decisions, with a state that follows its proposals.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_raft_core::state::{Command, Entry, FORMAT, State};

use super::*;
use crate::quorum::votes::wanted_voters;

const DS1: NodeId = NodeId(1);
const DS2: NodeId = NodeId(2);
const SPARE: NodeId = NodeId::spare(7);
const OPEN: Action = Action::Open { previous: None };
const WITHDRAW: SpareChange = SpareChange::Withdraw { spare: SPARE };

fn at(ms: u64) -> BootNanos {
    BootNanos::default().after(Duration::from_millis(ms))
}

fn commit(state: &mut State, command: Command) {
    state.apply(state.applied + 1, &Entry { at_unix_ms: 0, command });
}

fn pair() -> State {
    let (members, voters) = (crate::fixtures::directors(2, FORMAT), vec![[DS1].into()]);
    let mut state = State { members, voters, dynamic_quorum: true, ..State::default() };
    commit(&mut state, Command::RenewWithVoters);
    state
}

/// Takes the leader's next step. Returns the size of each new voter set, or none for a handover.
fn step(state: &mut State, leader: NodeId, has_won: bool) -> Option<Vec<usize>> {
    let wanted = wanted_voters(state, &BTreeSet::new());
    let VoterStep::Replace(sets) = next_voter_step(state, &wanted, leader, has_won)? else {
        return Some(Vec::new());
    };
    state.apply_voters(state.applied + 1, sets);
    Some(state.voters.iter().map(BTreeSet::len).collect())
}

fn armed() -> State {
    let mut state = pair();
    commit(&mut state, Command::SpareVote(SpareChange::Offer { spare: SPARE, by: DS1 }));
    assert_eq!(wanted_voters(&state, &BTreeSet::new()), [DS1].into());
    commit(&mut state, Command::SpareVote(SpareChange::Confirm { spare: SPARE, by: DS2 }));
    assert_eq!(wanted_voters(&state, &[DS2].into()), [DS1].into());
    assert_eq!((step(&mut state, DS1, false), state.is_armed()), (Some(vec![1, 3]), false));
    assert_eq!((step(&mut state, DS1, false), state.is_armed()), (Some(vec![3]), true));
    state
}

fn view(state: &State) -> View<'_> {
    let ttl = Duration::from_millis(500);
    View {
        node: DS1,
        state,
        voter_sets: &state.voters,
        arbiter: ArbiterStatus::Approved,
        misses_peer: false,
        has_peer_failed: false,
        can_commit: true,
        is_peer_ready: true,
        can_serve: true,
        may_lead: true,
        ttl,
        reply_limit: ttl,
    }
}

/// The first time from `from` on at which the keeper decides on `action`.
fn time_of(action: Action, keeper: &mut SpareKeeper, view: View<'_>, from: u64) -> Option<u64> {
    (from..from + 60_000).step_by(50).find(|ms| keeper.poll(&view, at(*ms)).contains(&action))
}

#[test]
fn the_spare_leaves_through_a_joint_set_and_only_a_winner_keeps_an_unwanted_vote() {
    let mut state = armed();
    assert_eq!(step(&mut state, DS2, true), None, "the grant comes first");
    commit(&mut state, Command::SpareVote(WITHDRAW));
    assert_eq!(step(&mut state, DS2, false), Some(vec![]));
    assert_eq!(step(&mut state, DS2, true), Some(vec![3, 1]));
    step(&mut state, DS2, true);
    assert_eq!(state.sole_voter(), Some(DS2));
}

#[test]
fn a_stop_withdraws_the_spare_but_a_stop_of_both_leaves_it_among_the_voters() {
    let mut state = armed();
    for (node, expected) in [(DS1, Some(vec![])), (DS2, None)] {
        let incarnation = state.members[&node].incarnation;
        commit(&mut state, Command::Stopping { node, incarnation });
        assert_eq!((state.is_armed(), step(&mut state, DS1, false)), (false, expected));
    }
}

#[test]
fn only_an_answer_that_names_this_director_for_this_spare_is_a_win() {
    let state = armed();
    let alone = View { misses_peer: true, ..view(&state) };
    for (spare, answer, used_at) in [
        (SPARE, Ok(Record::WonBy(DS1)), Some(0)),
        (SPARE, Ok(Record::WonBy(DS2)), None),
        (SPARE, Ok(Record::Open), None),
        (SPARE, Ok(Record::Missing), None),
        (SPARE, Err("timed out".to_owned()), None),
        (NodeId::spare(6), Ok(Record::WonBy(DS1)), None),
    ] {
        let mut keeper = SpareKeeper::default();
        assert_eq!(time_of(Action::Claim(SPARE), &mut keeper, alone, 0), Some(0));
        keeper.handle_claimed(spare, answer);
        assert_eq!(time_of(Action::Use(SPARE), &mut keeper, alone, 0), used_at);
        if used_at.is_some() {
            assert_eq!(time_of(Action::Propose(WITHDRAW), &mut keeper, alone, 0), Some(1000));
        }
    }
}

#[test]
fn a_lone_director_that_calls_another_store_is_told_to_undo_that() {
    let state = armed();
    let (alone, mut keeper) = (View { misses_peer: true, ..view(&state) }, SpareKeeper::default());
    assert_eq!(time_of(Action::Claim(SPARE), &mut keeper, alone, 0), Some(0));
    keeper.handle_claimed(SPARE, Ok(Record::Missing));
    let condition = keeper.condition(&alone).unwrap();
    assert!(condition.remedy.unwrap().ends_with("undo any change of [cluster.arbiter]"));
}

#[test]
fn a_director_claims_later_or_never_if_its_win_would_help_less() {
    let state = armed();
    let alone = View { misses_peer: true, ..view(&state) };
    let to_peer = [state.voters[0].clone(), [DS2].into()];
    for (view, expected) in [
        (view(&state), None),
        (View { can_serve: false, ..alone }, Some(1000)),
        (View { can_commit: false, ..view(&state) }, Some(3000)),
        (View { may_lead: false, ..alone }, None),
        (View { voter_sets: &to_peer, ..alone }, None),
    ] {
        assert_eq!(time_of(Action::Claim(SPARE), &mut SpareKeeper::default(), view, 0), expected);
    }
}

#[test]
fn the_second_failed_read_is_a_warning_and_withdraws_the_spare() {
    let (state, mut keeper) = (armed(), SpareKeeper::default());
    for (ms, severity, actions) in
        [(0, Severity::Notice, vec![]), (1000, Severity::Warning, vec![Action::Propose(WITHDRAW)])]
    {
        assert_eq!(time_of(Action::Read(SPARE), &mut keeper, view(&state), 0), Some(ms));
        keeper.handle_read(SPARE, Err("refused".to_owned()), at(ms));
        assert_eq!(keeper.poll(&view(&state), at(ms)), actions);
        assert_eq!(keeper.condition(&view(&state)).unwrap().severity, severity);
    }
}

#[test]
fn a_pair_arms_at_once_after_its_peer_was_lost_and_otherwise_ever_later() {
    let (state, mut keeper) = (pair(), SpareKeeper::default());
    let untested = View { arbiter: ArbiterStatus::Unapproved, ..view(&state) };
    assert_eq!(time_of(OPEN, &mut SpareKeeper::default(), untested, 0), None);
    for (from, has_peer_failed, expected) in [
        (0, false, 0),
        (0, false, 5000),
        (5000, false, 15_000),
        (16_000, true, 16_000),
        (17_000, true, 17_000),
        (17_000, false, 37_000),
        (200_000, false, 205_000),
    ] {
        keeper.poll(&View { has_peer_failed, is_peer_ready: false, ..view(&state) }, at(from));
        assert_eq!(time_of(OPEN, &mut keeper, view(&state), from), Some(expected));
        keeper.handle_opened(SPARE, Ok(None), at(expected));
    }
}

#[test]
fn failed_openings_slow_down_and_the_second_is_a_warning() {
    let (state, mut keeper) = (pair(), SpareKeeper::default());
    for (from, expected) in [(0, 0), (0, 1000), (1000, 3000), (3000, 7000)] {
        keeper.handle_death(at(from));
        assert_eq!(time_of(OPEN, &mut keeper, view(&state), from), Some(expected));
        keeper.handle_opened(SPARE, Err("refused".to_owned()), at(expected));
        assert_eq!(keeper.condition(&view(&state)).is_some(), expected > 0);
    }
}

#[test]
fn a_record_that_was_never_offered_is_deleted_even_if_it_appears_late() {
    let (state, mut keeper, delete) = (pair(), SpareKeeper::default(), Action::Delete(SPARE));
    keeper.handle_opened(SPARE, Err("timed out".to_owned()), at(0));
    assert_eq!(time_of(delete, &mut keeper, view(&state), 0), Some(0));
    assert_eq!(time_of(delete, &mut keeper, view(&state), 0), Some(30_000));
    keeper.handle_not_deleted(SPARE, at(30_000));
    assert_eq!(time_of(delete, &mut keeper, view(&state), 30_000), Some(60_000));
    keeper.handle_opened(SPARE, Ok(None), at(60_000));
    assert_eq!(time_of(delete, &mut keeper, view(&armed()), 60_000), None);
}

#[test]
fn a_failback_waits_for_an_armed_minute_but_not_for_ever_and_not_after_a_clean_stop() {
    let (unarmed, armed, mut stopped) = (pair(), armed(), pair());
    stopped.stopped.insert(DS2, 1);
    let failed = |state| View { has_peer_failed: true, ..view(state) };
    let (back, steady) = (view(&unarmed), view(&armed));
    let without_arbiter = View { arbiter: ArbiterStatus::Absent, ..failed(&unarmed) };
    // Each view begins at its second.
    for (course, expected) in [
        (vec![(0, failed(&armed)), (200, back), (202, steady)], Some(261)),
        (vec![(0, failed(&armed)), (1, steady), (50, failed(&armed)), (51, steady)], Some(110)),
        (vec![(0, failed(&unarmed)), (11, back)], Some(129)),
        (vec![(0, failed(&stopped)), (30, failed(&unarmed)), (31, back)], None),
        (vec![(0, failed(&unarmed)), (11, view(&stopped)), (20, steady)], Some(79)),
        (vec![(0, without_arbiter)], None),
    ] {
        let mut keeper = SpareKeeper::default();
        let delayed = (0..300).filter(|second| {
            let (_, view) = course.iter().rfind(|(from, _)| from <= second).unwrap();
            keeper.poll(view, at(second * 1000));
            keeper.delays_failback()
        });
        assert_eq!(delayed.max(), expected);
    }
}

#[test]
fn an_open_record_is_deleted_only_once_its_spare_has_left() {
    let (mut state, mut keeper) = (armed(), SpareKeeper::default());
    keeper.arming.poll(&view(&state), at(0));
    commit(&mut state, Command::SpareVote(WITHDRAW));
    for expected in [vec![], vec![Action::Delete(SPARE)]] {
        step(&mut state, DS1, false);
        assert_eq!(keeper.poll(&view(&state), at(0)), [Action::Read(SPARE)]);
        keeper.handle_read(SPARE, Ok(Record::Open), at(0));
        assert_eq!(keeper.poll(&view(&state), at(0)), expected);
    }
}

fn approved(arbiter: &str) -> Option<ConfiguredArbiter<&str>> {
    Some(ConfiguredArbiter { arbiter, is_approved: true })
}

#[test]
fn a_replaced_arbiter_decides_its_spare_and_then_deletes_the_record() {
    let (mut state, mut chooser) = (armed(), ArbiterChooser::default());
    chooser.choose(&view(&state), approved("old"), None);
    commit(&mut state, Command::SpareVote(WITHDRAW));
    for (arbiter, status, obsolete) in [
        (Some("old"), ArbiterStatus::Unapproved, None),
        (Some("new"), ArbiterStatus::Approved, Some((SPARE, "old"))),
    ] {
        step(&mut state, DS1, false);
        let choice = chooser.choose(&view(&state), approved("new"), None);
        assert_eq!(choice, Choice { arbiter, status, obsolete });
    }
}

#[test]
fn a_new_setting_takes_over_a_voting_spare_only_after_a_lasting_failure() {
    let (state, mut chooser) = (armed(), ArbiterChooser::default());
    chooser.choose(&view(&state), approved("old"), None);
    for (configured, severity, expected) in [
        (approved("new"), Severity::Notice, "old"),
        (None, Severity::Warning, "old"),
        (approved("new"), Severity::Warning, "new"),
    ] {
        let condition = Condition::new(Code::ArbiterFailing, "refused").with_severity(severity);
        let choice = chooser.choose(&view(&state), configured, Some(&condition));
        assert_eq!(choice.arbiter, Some(expected));
    }
}
