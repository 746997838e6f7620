//! Tests of the quorum's setting.

use super::*;

/// A pair with the default setting, and a third member that has not caught up.
fn almost_three() -> (Log, NodeId) {
    let (mut log, b) = log();
    log.apply(Command::AutoQuorum);
    for node in [A, b] {
        log.apply(Command::CaughtUp { node, key: None });
    }
    let third = log.admit("w", Role::Witness);
    log.apply(Command::Started { node: third, incarnation: 1, format: FORMAT });
    (log, third)
}

#[test]
fn the_default_is_fixed_from_three_members_on() {
    let (mut log, third) = almost_three();
    assert!(log.state.dynamic_quorum);
    log.apply(Command::CaughtUp { node: third, key: None });
    assert!(!log.state.dynamic_quorum);
    assert!(log.state.clone().recovered(A, "new").unwrap().dynamic_quorum);
    let (name, address) = ("w".to_owned(), "w:7400".to_owned());
    log.apply(Command::Enrol { name, address, role: Role::Witness, replaces: Some(third) });
    assert!(!log.state.dynamic_quorum, "a reinstalled host is still the third member");
    log.apply(Command::Remove { node: NodeId(log.index) });
    assert!(log.state.dynamic_quorum);
}

#[test]
fn an_explicit_setting_never_changes() {
    for is_dynamic in [false, true] {
        let (mut log, node) = almost_three();
        log.apply(Command::DynamicQuorum(is_dynamic));
        for command in [Command::CaughtUp { node, key: None }, Command::Remove { node }] {
            log.apply(command);
            assert_eq!(log.state.dynamic_quorum, is_dynamic);
        }
    }
}

#[test]
fn the_founder_sets_the_quorum_once_even_if_two_members_joined_first() {
    let mut state = State::default();
    let [cluster, name, address] = ["c", "ds1", "ds1:7400"].map(str::to_owned);
    let entry = |command| Entry { at_unix_ms: 0, command };
    state.apply(1, &entry(Command::Found { cluster, name, address }));
    let member = state.members[&NodeId(1)].clone();
    state.members.extend([(NodeId(2), member.clone()), (NodeId(3), member)]);
    assert!(state.lacks_default_quorum());
    state.apply(4, &entry(Command::AutoQuorum));
    assert!(!state.dynamic_quorum, "three members keep a fixed quorum");
    assert!(!state.lacks_default_quorum());
}

#[test]
fn the_founder_sets_the_quorum_even_after_a_first_change_but_not_after_a_recovery() {
    let mut state = State::default();
    let [cluster, name, address] = ["c", "ds1", "ds1:7400"].map(str::to_owned);
    state.apply(1, &Entry { at_unix_ms: 0, command: Command::Found { cluster, name, address } });
    state.revision.0 = 1;
    assert!(state.lacks_default_quorum());
    assert!(!state.recovered(NodeId(1), "new").unwrap().lacks_default_quorum());
}
