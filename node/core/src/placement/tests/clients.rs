//! What the members' views as clients show, and when they move a group.

use std::net::IpAddr;

use leasehold_model::{ClientCheck, ClientCheckResult, ClientFailure, Network, UnansweredPings};

use super::conditions::{health, serving};
use super::*;
use crate::observability::cluster_health::HealthVerdict::{self, Degraded, Down};

const VIP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

pub(super) fn passes(world: &mut World, node: u64) -> &mut ClientCheckResult {
    world.groups[0].instance.client_check = Some(ClientCheck::Port(80));
    let result =
        ClientCheckResult { epoch: Epoch(0), failure: None, has_passed: false, was_steady: false };
    world.report(node).client_view.checks.entry(VIP).insert_entry(result).into_mut()
}

pub(super) fn fails(world: &mut World, node: u64, is_reachable: bool) -> &mut ClientCheckResult {
    let result = passes(world, node);
    result.failure = Some(ClientFailure { why: "refused".to_owned(), is_reachable });
    result
}

fn misses_pings(world: &mut World, node: u64, has_answered: bool) {
    let view = &mut world.report(node).client_view;
    view.pinged.insert(Network::of(VIP, 24));
    view.unanswered.insert(VIP, UnansweredPings { epoch: Epoch(0), has_answered });
}

#[track_caller]
fn assert_stays(world: &mut World, verdict: HealthVerdict) {
    assert_eq!((world.decisions(), health(world).verdict), (vec![], verdict));
}

#[test]
fn a_check_moves_the_group_if_all_members_see_it_fail_under_this_lease() {
    let mut world = serving();
    (world.groups[0].pin, world.groups[0].instance.preempt) = (Some(NodeId(1)), false);
    fails(&mut world, 2, true);
    passes(&mut world, 3);
    assert_stays(&mut world, HealthVerdict::Ok);
    fails(&mut world, 3, false).epoch = Epoch(7);
    assert_stays(&mut world, HealthVerdict::Ok);
    fails(&mut world, 3, false);
    assert_eq!(world.decisions(), handover(2, Cause::ClientCheckFailed));
    assert!(world.explain().contains("fails from ds2 and ds3: refused"), "{}", world.explain());
}

#[test]
fn a_holder_that_drops_connections_keeps_the_group_but_a_forewarning_excuses_nothing() {
    for code in [Code::ConntrackFull, Code::SourcePortsLow] {
        let mut world = serving();
        fails(&mut world, 2, true);
        fails(&mut world, 3, true);
        let shortage = Condition::new(code, "it has none left");
        world.report(1).conditions.insert(None, shortage.clone().as_forewarning());
        assert_eq!(world.decisions(), handover(2, Cause::ClientCheckFailed));
        world.report(1).conditions.insert(None, shortage);
        assert_stays(&mut world, Down);
        assert!(health(&mut world).conditions[0].line().ends_with(code.remedy()));
    }
}

#[test]
fn a_holder_that_the_leader_cannot_reach_stays_only_while_its_table_is_full() {
    let mut world = serving();
    world.lags.insert(NodeId(1), Lag::Unreached);
    assert_ne!(world.decisions(), []);
    world.report(1).conditions.insert(None, Condition::new(Code::ConntrackFull, "it is full"));
    assert_eq!(world.decisions(), []);
}

#[test]
fn a_member_that_gets_no_log_does_not_keep_the_group_on_a_failing_holder() {
    let mut world = serving();
    fails(&mut world, 2, true);
    passes(&mut world, 3).epoch = Epoch(7);
    assert_eq!(world.decisions(), []);
    world.lags.insert(NodeId(3), Lag::Stuck);
    assert_eq!(world.decisions(), handover(2, Cause::ClientCheckFailed));
}

#[test]
fn a_witness_alone_moves_nothing_and_neither_does_a_director_that_may_be_cut_off() {
    let mut world = serving();
    world.members[2].2 = Role::Witness;
    fails(&mut world, 3, true);
    assert_stays(&mut world, Degraded);
    world.report(3).client_view.checks.clear();
    fails(&mut world, 2, false);
    assert_stays(&mut world, Degraded);
    fails(&mut world, 2, true);
    assert_eq!(world.decisions(), handover(2, Cause::ClientCheckFailed));
}

#[test]
fn nothing_moves_to_a_director_that_is_known_to_fail_too() {
    for code in [Code::TooFewRealServers, Code::BalancingFailed] {
        let mut world = serving();
        (1..=3).for_each(|node| world.report(node).conditions.add("web", code, "broken"));
        fails(&mut world, 2, true);
        assert_stays(&mut world, Down);
    }
}

#[test]
fn pings_move_nothing_and_alarm_only_if_they_were_answered_before() {
    let mut world = serving();
    misses_pings(&mut world, 2, false);
    misses_pings(&mut world, 3, false);
    assert_stays(&mut world, HealthVerdict::Ok);
    misses_pings(&mut world, 2, true);
    assert_stays(&mut world, Degraded);
    world.report(3).client_view.unanswered.clear();
    assert_stays(&mut world, HealthVerdict::Ok);

    misses_pings(&mut world, 3, true);
    world.report(1).conditions.insert(None, Condition::new(Code::ConntrackFull, "it is full"));
    assert_stays(&mut world, Down);
    assert!(health(&mut world).conditions[0].line().contains("nf_conntrack_max"));
}

#[test]
fn a_failed_director_takes_over_once_it_has_restarted_or_the_holder_is_impaired() {
    let mut world = serving();
    world.held_by(2);
    world.drain(3);
    (world.groups[0].cause, world.groups[0].instance.preempt) = (Cause::ClientCheckFailed, false);
    fails(&mut world, 1, true);
    assert_eq!(world.decisions(), handover(1, Cause::ClientCheckFailed));
    world.groups[0].client_check_failures = vec![NodeId(1)];
    world.report(2).conditions.add("web", Code::BalancingFailed, "no IPVS");
    assert_eq!(world.decisions(), handover(1, Cause::Unserviceable));
}
