//! What takes a lease from a holder that renews, but neither reports nor gets the log.

use leasehold_node_config::document::parse_toml;
use leasehold_raft_core::state::Note;

use super::cluster::CONFIG;
use super::*;
use crate::placement::timers::GRACE_TTLS;

const RULE: &str = "virtual_rules = ['from 192.0.2.0/24 table 100']\n";
const OTHER_RULE: &str = "virtual_rules = ['from 192.0.2.1 table 100']\n";
const MAIL: &str = "[instance.mail]\nvirtual_router_id = 2\ninterface = 'eth0'\n\
                    virtual_ipaddress = ['192.0.2.2/24']\ndirector.ds1.priority = 150\n";
const MOVE: Command = Command::Pin { group: GROUP, node: DS3 };
const DRAIN: Command = Command::Drain { node: DS1, drained: true };

fn change(more: &str) -> Command {
    let config = Arc::new(parse_toml("test.toml", &format!("{CONFIG}{more}")).0.unwrap());
    Command::Apply { config, if_revision: None, note: Some(Note::default()) }
}

/// ds1 applies these changes, and is then cut off from the log.
fn silent_after(changes: &[&str]) -> Cluster {
    let mut cluster = Cluster::serving();
    for more in changes {
        cluster.commit(change(more));
        cluster.run(200);
    }
    cluster.without_raft.insert(DS1);
    assert_eq!(cluster.run(TTL_MS + 2010), 0);
    assert!(cluster.reports.get(DS1).is_none());
    cluster
}

#[test]
#[ignore = "slow"]
fn a_move_a_drain_and_a_rollback_revoke_the_lease() {
    for (command, to) in [(MOVE, DS3), (DRAIN, DS2), (change(OTHER_RULE), DS2), (change(""), DS2)] {
        let mut cluster = silent_after(&[OTHER_RULE, RULE]);
        cluster.commit(command);
        assert!(cluster.run(3 * TTL_MS) <= MARGINS_MS);
        assert_eq!(cluster.answerer(), Some(to));
    }
}

#[test]
#[ignore = "slow"]
fn the_rollback_of_a_new_instance_revokes_the_lease_once_its_holder_is_overdue() {
    for group in ["", "[sync_group.both]\nmembers = ['web', 'mail']"] {
        let mut cluster = silent_after(&[&format!("{MAIL}{RULE}{group}")]);
        cluster.commit(change(""));
        cluster.run((GRACE_TTLS + 3) * TTL_MS);
        assert_eq!((cluster.answerer(), cluster.state.retiring.len()), (Some(DS2), 0));
    }
}

#[test]
#[ignore = "slow"]
fn neither_a_rollback_that_the_holder_knows_nor_another_change_moves_anything() {
    let mut cluster = silent_after(&[RULE, ""]);
    for more in ["preempt = false", OTHER_RULE, ""] {
        cluster.commit(change(more));
        cluster.assert_undisturbed();
    }
}

#[test]
#[ignore = "slow"]
fn a_rollback_waits_until_a_successor_has_applied_it() {
    let mut cluster = silent_after(&[RULE]);
    cluster.commit(Command::Drain { node: DS3, drained: true });
    cluster.without_log.insert(DS2);
    cluster.commit(change(""));
    cluster.assert_undisturbed();
    cluster.without_log.clear();
    assert!(cluster.run(3 * TTL_MS) <= MARGINS_MS);
    assert_eq!(cluster.answerer(), Some(DS2));
}

#[test]
#[ignore = "slow"]
fn no_command_takes_down_a_group_that_has_no_successor() {
    let only_here = "director.ds2.never_holds = true\ndirector.ds3.never_holds = true";
    let mut cluster = silent_after(&[&format!("{RULE}{MAIL}{only_here}")]);
    cluster.commit(change(&format!("{MAIL}{only_here}")));
    cluster.commit(MOVE);
    cluster.commit(DRAIN);
    cluster.assert_undisturbed();
}

#[test]
#[ignore = "slow"]
fn the_holders_other_groups_leave_at_the_same_time() {
    let mut cluster = silent_after(&[MAIL]);
    assert_eq!(cluster.state.held_by(DS1).len(), 2);
    cluster.commit(MOVE);
    cluster.run(1);
    assert!(cluster.state.held_by(DS1).is_empty());
}
