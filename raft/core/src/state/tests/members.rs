//! Tests of the rule that a director keeps a vote.

use super::*;
use crate::state::Withdrawal;

const BOTH: [Withdrawal; 2] = [Withdrawal::Vote, Withdrawal::Membership];

/// Beside a witness of `format`, both directors are withdrawn at once. Returns the second's outcome.
fn race(format: u8, first: Withdrawal, second: Withdrawal) -> Outcome {
    let (mut log, b) = log();
    let (name, address) = ("w".to_owned(), "w:7400".to_owned());
    log.apply(Command::Enrol { name, address, role: Role::Witness, replaces: None });
    for (node, format) in [(NodeId(log.index), format), (A, FORMAT), (b, FORMAT)] {
        log.apply(Command::Started { node, incarnation: 1, format });
    }
    let [earlier, later] = [(b, first), (A, second)].map(|(node, what)| {
        log.state.with_author("ops", log.state.withdrawal(node, what).unwrap())
    });
    assert_eq!(later.format() > 10, format > 10);
    assert_eq!(log.apply(earlier), Outcome::Done);
    let votes = log.state.members.get(&b).map(|member| member.votes);
    assert_eq!(votes, (first == Withdrawal::Vote).then_some(false));
    assert!(log.state.withdrawal(A, second).is_err());
    log.apply(later)
}

#[test]
fn of_two_withdrawals_at_once_the_second_is_refused() {
    for first in BOTH {
        for second in BOTH {
            let Outcome::Refused(why) = race(FORMAT, first, second) else { panic!("{second:?}") };
            assert!(why.starts_with("ds1 is the last director that votes"), "{why}");
        }
    }
}

#[test]
fn the_entries_of_format_10_are_applied_as_before() {
    for what in BOTH {
        assert_eq!(race(10, what, what), Outcome::Done);
    }
}
