//! Tests of which side of a fork serves. Each side is one director's resolver.

use leasehold_raft_core::state::{Entry, FORMAT, Predecessor};

use super::*;

const DS1: NodeId = NodeId(1);
const DS2: NodeId = NodeId(2);
const DS3: NodeId = NodeId(3);
const NOW: BootNanos = BootNanos(100_000_000_000);

fn apply(state: &mut State, command: Command) {
    state.apply(state.applied + 1, &Entry { at_unix_ms: 0, command });
}

fn cluster(size: u64) -> State {
    let mut state = State::default();
    let (cluster, name, address) = ("old".to_owned(), "ds1".to_owned(), "ds1:1".to_owned());
    apply(&mut state, Command::Found { cluster, name, address });
    for nth in 2..=size {
        let (name, address) = (format!("ds{nth}"), format!("ds{nth}:1"));
        apply(&mut state, Command::Enrol { name, address, role: Role::Director, replaces: None });
    }
    apply(&mut state, Command::RenewWithVoters);
    apply(&mut state, Command::CaughtUp { node: DS1, key: None });
    state
}

fn recovered(old: &State, survivor: NodeId) -> State {
    let mut state = old.clone().recovered(survivor, &format!("new{survivor}")).unwrap();
    let succession = Succession::new(old, survivor, String::new());
    state.predecessor = Some(Arc::new(Predecessor { succession, ..Predecessor::default() }));
    state
}

fn revised(mut state: State) -> State {
    Arc::make_mut(state.lineage.as_mut().unwrap()).revisions += 1;
    state
}

/// `node` after it has started on `state` as the only voter, with `peers` running.
fn director(mut state: State, node: NodeId, peers: &[NodeId]) -> ForkResolver {
    let incarnation = state.applied + node.0;
    apply(&mut state, Command::Started { node, incarnation, format: FORMAT });
    state.voters = vec![[node].into()];
    let mut contacts = Contacts::default();
    for peer in peers {
        contacts.handle_message(*peer, state.position(*peer), &state, NOW);
    }
    let mut resolver = ForkResolver::new(node, state.name_of(node), incarnation);
    let (state, ttl) = (Arc::new(state), Duration::from_secs(1));
    resolver
        .handle_view(OwnView { state, has_quorum: true, contacts, ttl, ..OwnView::default() }, NOW);
    resolver
}

/// One exchange, begun by the first side. Returns which sides may serve afterwards.
fn meet(first: &mut ForkResolver, second: &mut ForkResolver) -> [bool; 2] {
    let reply = second.handle_statement(first.statement(NOW), false, NOW);
    let last = reply.and_then(|reply| first.handle_statement(reply, false, NOW));
    assert_eq!(last.and_then(|last| second.handle_statement(last, false, NOW)), None);
    [first, second].map(|side| !side.has_lost())
}

#[track_caller]
fn assert_first_wins(sides: impl Fn() -> (ForkResolver, ForkResolver)) {
    let (mut winner, mut loser) = sides();
    assert_eq!(meet(&mut winner, &mut loser), [true, false]);
    let (mut winner, mut loser) = sides();
    assert_eq!(meet(&mut loser, &mut winner), [false, true]);
    assert_eq!(loser.proposal(), Some(Command::Yield { to: Some(winner.side(NOW).as_winner()) }));
    let codes = [winner, loser].map(|side| side.condition().map(|fork| fork.code));
    assert_eq!(codes, [Some(Code::Fork), Some(Code::ForkLost)]);
}

#[test]
fn a_majority_of_machines_beats_changes_and_removals() {
    let mut lone = revised(cluster(3));
    apply(&mut lone, Command::Remove { node: DS1 });
    assert_first_wins(|| (director(cluster(3), DS1, &[DS2]), director(lone.clone(), DS3, &[])));
}

#[test]
fn a_pair_prefers_the_side_with_changes() {
    for (changed, other) in [(DS1, DS2), (DS2, DS1)] {
        assert_first_wins(|| {
            (director(revised(cluster(2)), changed, &[]), director(cluster(2), other, &[]))
        });
    }
}

#[test]
fn a_removed_director_loses_whether_it_was_restored_or_recovered() {
    let (mut current, old) = (cluster(2), revised(cluster(2)));
    apply(&mut current, Command::Remove { node: DS2 });
    for (state, node) in [(recovered(&old, DS2), DS1), (old, DS2)] {
        assert_first_wins(|| {
            (director(current.clone(), DS1, &[]), director(state.clone(), node, &[]))
        });
    }
}

#[test]
fn a_successor_beats_the_old_voter_but_not_a_majority() {
    let successor = |size| director(recovered(&cluster(size), DS2), DS1, &[]);
    assert_first_wins(|| (successor(2), director(revised(cluster(2)), DS1, &[])));
    assert_first_wins(|| (director(cluster(3), DS1, &[DS3]), successor(3)));
}

#[test]
fn a_drill_with_an_old_backup_loses() {
    let mut current = cluster(2);
    apply(&mut current, Command::Started { node: DS2, incarnation: 5, format: FORMAT });
    for survivor in [DS1, DS2] {
        let drill = revised(recovered(&cluster(2), survivor));
        assert_first_wins(|| {
            (director(current.clone(), DS1, &[]), director(drill.clone(), DS1, &[]))
        });
    }
}

#[test]
fn a_succession_with_the_wrong_key_closes_nothing() {
    let mut old = director(cluster(2), DS1, &[]);
    let mut new = director(recovered(&cluster(2), DS2), DS1, &[]);
    let reply = new.handle_statement(old.statement(NOW), false, NOW).unwrap();
    assert!(old.handle_statement(reply, true, NOW).unwrap().disowns);
    assert!(!old.has_lost());
}

#[test]
fn of_two_recovered_clusters_that_with_changes_wins() {
    let [first, second] = [DS1, DS2].map(|survivor| recovered(&cluster(2), survivor));
    assert_first_wins(|| {
        (director(revised(second.clone()), DS1, &[]), director(first.clone(), DS1, &[]))
    });
}

#[test]
fn a_side_without_a_quorum_waits_and_then_wins() {
    let (mut booting, mut restored) =
        (director(cluster(3), DS1, &[DS2]), director(cluster(3), DS3, &[]));
    booting.view.has_quorum = false;
    assert_eq!((meet(&mut booting, &mut restored), booting.proposal()), ([false, true], None));
    booting.view.has_quorum = true;
    assert_eq!(meet(&mut booting, &mut restored), [true, false]);
}

#[test]
fn a_decision_outlasts_the_winners_faults() {
    let mut winner = director(revised(cluster(4)), DS1, &[DS2]);
    let mut loser = director(cluster(4), DS3, &[NodeId(4)]);
    assert_eq!(meet(&mut winner, &mut loser), [true, false]);
    winner.view.contacts = Contacts::default();
    assert_eq!(meet(&mut loser, &mut winner), [false, true]);
    loser.handle_view(loser.view.clone(), NOW.after(RIVAL_LISTED_FOR));
    assert!(loser.has_lost());
}

#[test]
fn if_both_sides_have_yielded_the_better_side_serves_again() {
    let [mut first, mut second] = [(DS1, "ds2"), (DS2, "ds1")].map(|(node, other)| {
        let winner = Winner { cluster: "old".to_owned(), director: other.to_owned(), machines: 1 };
        director(State { yielded_to: Some(winner), ..cluster(2) }, node, &[])
    });
    assert_eq!(meet(&mut second, &mut first), [false, true]);
    assert_eq!(first.proposal(), Some(Command::Yield { to: None }));
}

#[test]
fn a_replayed_statement_closes_nothing() {
    let (mut winner, mut loser) =
        (director(cluster(3), DS1, &[DS2]), director(cluster(3), DS3, &[]));
    let reply = winner.handle_statement(loser.statement(NOW), false, NOW).unwrap();
    loser.handle_statement(winner.statement(NOW), false, NOW);
    loser.handle_statement(reply, false, NOW.after(STATEMENT_FRESH_FOR));
    assert_eq!(loser.condition(), None);
}

#[test]
fn members_of_one_history_find_no_fork_and_search_only_for_missing_members() {
    let mut behind = director(cluster(2), DS1, &[]);
    let mut ahead = director(State::clone(&behind.view.state), DS2, &[DS1]);
    assert_eq!([meet(&mut behind, &mut ahead), meet(&mut ahead, &mut behind)], [[true; 2]; 2]);
    assert_eq!((behind.condition(), ahead.condition()), (None, None));
    assert_eq!(behind.search(NOW).map(|search| search.members), Some([DS2].into()));
    assert!(ahead.search(NOW).is_some_and(|search| search.is_routine));
    Arc::make_mut(&mut ahead.view.state).voters = vec![[DS1, DS2].into()];
    assert_eq!(ahead.search(NOW), None);
}

#[test]
fn one_forgotten_machine_does_not_stop_a_larger_cluster_that_was_recovered_from_a_backup() {
    let (mut old, mut new) = (cluster(2), recovered(&cluster(2), DS2));
    apply(&mut old, Command::Started { node: DS2, incarnation: 5, format: FORMAT });
    let (name, address) = ("ds3".to_owned(), "ds3:1".to_owned());
    apply(&mut new, Command::Enrol { name, address, role: Role::Director, replaces: None });
    let joined = NodeId(new.applied);
    assert_first_wins(|| (director(new.clone(), DS1, &[joined]), director(old.clone(), DS1, &[])));
}

#[test]
fn a_side_that_has_yielded_serves_again_once_it_is_the_majority() {
    let mut lone = director(revised(cluster(3)), DS3, &[]);
    let mut growing = director(cluster(3), DS1, &[]);
    assert_eq!(meet(&mut lone, &mut growing), [true, false]);
    growing.view = director(cluster(3), DS1, &[DS2]).view;
    assert_eq!(meet(&mut lone, &mut growing), [false, true]);
}
