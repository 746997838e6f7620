//! An operator reverses a verdict.

use super::*;

/// Runs the command that the side's condition gives.
fn overrule(side: &mut ForkResolver) {
    let remedy = side.conditions().pop().unwrap().1.remedy.unwrap();
    let (_, rest) = remedy.split_once("`leasehold overrule ").expect("a command");
    let fork = ForkId::parse(rest.split_once('`').unwrap().0).unwrap();
    assert_eq!(side.commit(Command::Overrule { fork }), Outcome::Done);
}

/// A forgotten machine, and the three machines that it has beaten because their recovery was stale.
fn wrong_verdict() -> (ForkResolver, ForkResolver) {
    let mut old = cluster(2);
    let mut new = grown(recovered(&old, DS2));
    apply(&mut old, Command::Started { node: DS2, incarnation: 5, format: FORMAT });
    let mut old = director(old, DS1, &[]);
    assert_eq!(meet(&mut old, &mut new), [true, false]);
    (old, new)
}

#[test]
fn the_chosen_side_opens_once_the_other_has_closed_and_the_choice_can_be_reversed() {
    let (mut old, mut new) = wrong_verdict();
    overrule(&mut new);
    assert!(!new.serves(VIP), "the other side still answers");
    assert_eq!(meet(&mut old, &mut new), [false, true]);
    assert_eq!(meet(&mut new.restarted(), &mut old.restarted()), [true, false]);
    overrule(&mut old);
    assert_eq!(meet(&mut old, &mut new), [true, false]);
}

#[test]
fn the_choice_holds_against_a_side_that_returns_much_later() {
    let (mut old, new) = wrong_verdict();
    let mut new = new.restarted();
    assert!(!new.serves(VIP), "silence ends no verdict");
    overrule(&mut new);
    assert!(new.serves(VIP));
    (0..2 * DIGESTS_KEPT).for_each(|_| drop(old.commit(Command::Discard)));
    assert_eq!(meet(&mut old, &mut new), [false, true]);
}

#[test]
fn if_both_sides_are_chosen_one_still_wins() {
    let (mut old, mut new) = wrong_verdict();
    let position = Some(new.view.state.position(DS1));
    let verdict = Verdict { position, claims: old.claims.clone(), ..Verdict::default() };
    old.commit(Command::Forks(Forks { verdicts: vec![verdict], ..old.logged.clone() }));
    overrule(&mut old);
    overrule(&mut new);
    assert_eq!(meet(&mut old, &mut new), [true, false]);
}

#[test]
fn the_choice_gives_no_rank_to_a_later_copy_or_recovery() {
    let (mut winner, mut chosen) =
        (director(cluster(3), DS1, &[DS2]), director(cluster(3), DS3, &[]));
    assert_eq!(meet(&mut winner, &mut chosen), [true, false]);
    overrule(&mut chosen);
    let backup = State::clone(&chosen.view.state);
    assert_first_wins(|| {
        (director(backup.clone(), DS1, &[DS2]), director(backup.clone(), DS3, &[]))
    });
    assert_first_wins(|| (director(cluster(3), DS2, &[DS1]), director(backup.clone(), DS3, &[])));
    assert_eq!(meet(&mut winner, &mut director(recovered(&backup, DS3), DS1, &[])), [true, false]);
}

#[test]
fn a_third_side_ends_no_verdict_about_the_winner() {
    let (mut winner, mut loser) =
        (director(cluster(3), DS1, &[DS2]), director(cluster(3), DS3, &[]));
    assert_eq!(meet(&mut winner, &mut loser), [true, false]);
    let (mut loser, mut copy) = (loser.restarted(), director(cluster(3), DS2, &[DS1]));
    copy.commit(serve(&[101]));
    assert_eq!(meet(&mut loser, &mut copy), [false, false]);
}

#[test]
fn the_choice_between_two_clusters_moves_only_what_was_contested() {
    let (mut production, mut copy) = super::claims::two_clusters();
    production.commit(serve(&[VIP, 102]));
    meet(&mut production, &mut copy);
    copy.commit(serve(&[101, 102]));
    meet(&mut production, &mut copy);
    overrule(&mut copy);
    meet(&mut production, &mut copy);
    copy.commit(serve(&[VIP, 101, 102]));
    assert_eq!(meet(&mut production, &mut copy), [true, false]);
    assert_eq!([production.serves(102), copy.serves(102)], [false, true]);
    assert_eq!(production.forks.loss(), None, "production must not be told to rejoin its copy");
}

#[test]
fn a_side_that_has_lost_twice_serves_after_both_printed_commands() {
    let (mut winner, mut loser) =
        (director(revised(cluster(2)), DS1, &[]), director(cluster(2), DS2, &[]));
    assert_eq!(meet(&mut winner, &mut loser), [true, false]);
    let mut successor = director(recovered(&winner.view.state, DS1), DS1, &[]);
    let mut loser = loser.restarted();
    for _ in 0..2 {
        assert_eq!(meet(&mut successor, &mut loser), [true, false]);
        overrule(&mut loser);
    }
    assert_eq!(meet(&mut successor, &mut loser), [false, true]);
}

/// Logs that ds1, the only voter, has a new address.
fn renumber(side: &mut ForkResolver) {
    let address = "copy:1".to_owned();
    assert_eq!(side.commit(Command::Address { node: DS1, address }), Outcome::Done);
}

/// The disks of `side`, on which ds1 has started again.
fn booted(side: &ForkResolver) -> ForkResolver {
    director(State::clone(&side.view.state), DS1, &[DS2])
}

fn copy_of(side: &ForkResolver) -> ForkResolver {
    let mut copy = booted(side);
    renumber(&mut copy);
    copy
}

#[test]
fn a_copy_of_the_chosen_side_does_not_beat_the_overruled_side() {
    let (mut winner, mut chosen) =
        (director(cluster(3), DS1, &[DS2, DS3]), director(cluster(3), DS3, &[]));
    assert_eq!(meet(&mut winner, &mut chosen), [true, false]);
    overrule(&mut chosen);
    assert_eq!(meet(&mut winner, &mut copy_of(&chosen)), [true, false]);
    assert_eq!(meet(&mut winner, &mut booted(&chosen)), [false, true]);
}

#[test]
fn only_the_winner_gives_a_vip_back_and_not_its_copy() {
    let (mut winner, mut loser) =
        (director(cluster(3), DS1, &[DS2]), director(cluster(3), DS3, &[]));
    assert_eq!(meet(&mut winner, &mut loser), [true, false]);
    let (mut loser, mut copy) = (loser.restarted(), copy_of(&winner));
    copy.commit(serve(&[101]));
    assert_eq!(meet(&mut loser, &mut copy), [false, false]);
    // This is the daemon that the loser has met.
    renumber(&mut winner);
    winner.commit(serve(&[102]));
    assert_eq!(meet(&mut loser, &mut winner), [true, false]);
}

#[test]
fn a_chosen_side_that_is_renumbered_keeps_what_the_other_side_has_given_up() {
    for is_separate in [false, true] {
        let (mut other, mut chosen) =
            (director(cluster(3), DS1, &[DS2, DS3]), director(cluster(3), DS3, &[]));
        if is_separate {
            chosen.commit(serve(&[101]));
            meet(&mut other, &mut chosen);
            chosen.commit(serve(&[VIP, 101]));
        }
        assert_eq!(meet(&mut other, &mut chosen), [true, false]);
        overrule(&mut chosen);
        assert_eq!(meet(&mut other, &mut chosen), [false, true]);
        assert_eq!(meet(&mut other.restarted(), &mut copy_of(&chosen)), [false, true]);
    }
}

#[test]
fn a_chosen_side_that_loses_elsewhere_logs_what_it_gives_back() {
    let (mut other, mut chosen) =
        (director(cluster(3), DS1, &[DS2]), director(cluster(3), DS3, &[]));
    chosen.commit(serve(&[VIP, 101]));
    meet(&mut other, &mut chosen);
    overrule(&mut chosen);
    assert_eq!(meet(&mut other, &mut chosen), [false, true]);
    let mut third = director(cluster(3), DS2, &[DS1]);
    third.commit(serve(&[101]));
    meet(&mut third, &mut chosen);
    assert_eq!(meet(&mut other, &mut chosen), [true, false]);
    assert!(!chosen.restarted().serves(VIP), "silence ends no verdict");
}

#[test]
fn the_winner_gives_the_command_that_the_loser_accepts() {
    let (old, new) = wrong_verdict();
    let fork = new.forks.loss().unwrap().id().unwrap();
    let remedy = old.conditions().pop().unwrap().1.remedy.unwrap();
    assert!(
        remedy.contains(&format!("`leasehold overrule {fork}` on a director of {}", new.name)),
        "{remedy}"
    );
}
