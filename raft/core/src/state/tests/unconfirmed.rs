//! Tests of unconfirmed changes and of transactions.

use super::*;
use crate::state::Note;

fn apply(vip: &str, if_revision: Option<Revision>) -> Command {
    Command::apply_whole(config(&[("a-web", &[vip])]), if_revision, Note::default())
}

impl Log {
    pub(super) fn apply_unconfirmed(&mut self) -> Revision {
        let change = Box::new(apply("192.0.2.77", None));
        self.apply(Command::Unconfirmed { change, within_ms: 1000 });
        assert!(self.state.unconfirmed.is_some());
        self.state.revision
    }

    pub(super) fn revert(&mut self, revision: Revision) -> Outcome {
        self.apply(Command::Revert { revision, note: Note::default() })
    }
}

#[test]
fn of_confirmation_and_rollback_only_the_first_counts() {
    let (mut log, _) = log();
    let before = log.state.config.clone();
    let first = log.apply_unconfirmed();
    log.revert(first);
    assert_eq!(log.state.config, before);
    let second = log.apply_unconfirmed();
    assert!(matches!(log.apply(Command::Confirm { revision: first }), Outcome::Refused(_)));
    assert_eq!(log.revert(first), Outcome::Stale, "another director's late rollback");
    log.apply(Command::Confirm { revision: second });
    assert_eq!((log.revert(second), log.state.revision), (Outcome::Stale, second));
}

#[test]
fn no_other_change_is_acknowledged_meanwhile_even_if_it_is_the_same() {
    let (mut log, _) = log();
    log.apply_unconfirmed();
    for vip in ["192.0.2.77", "192.0.2.78"] {
        assert!(matches!(log.apply(apply(vip, None)), Outcome::Refused(_)));
    }
}

#[test]
fn a_snapshot_keeps_what_the_rollback_restores() {
    let (mut log, _) = log();
    log.apply_unconfirmed();
    let mut packed = log.state.clone();
    let changes: Vec<_> = packed.pack().map(Some).collect();
    let read: State = serde_json::from_slice(&serde_json::to_vec(&packed).unwrap()).unwrap();
    assert_eq!(read.unpack(changes).unwrap().unconfirmed, log.state.unconfirmed);
}

#[test]
fn a_transaction_applies_all_or_nothing() {
    let (mut log, _) = log();
    let current = log.state.revision;
    for (expected, is_applied) in [(Revision(1), false), (current, true)] {
        let commands = vec![Command::DynamicQuorum(true), apply("192.0.2.77", Some(expected))];
        log.apply(Command::Transaction(commands));
        assert_eq!([log.state.dynamic_quorum, log.state.revision != current], [is_applied; 2]);
    }
}

#[test]
fn a_removed_instance_returns_with_its_pin() {
    let (mut log, _) = log();
    log.apply(Command::Pin { group: MAIL, node: A });
    let revision = log.apply_unconfirmed();
    assert!(log.state.pins.is_empty());
    log.revert(revision);
    assert!(log.state.pins.values().eq([&A]));
}
