//! The placement rules, one per test.

mod clients;
mod cloud;
mod conditions;
mod connections;
mod connectivity;
mod explanations;
mod failed_servers;
mod generate;
mod maintenance;
mod margin;
mod one_answerer;
mod settle;
mod wait;
mod world;

use std::time::Duration;

use leasehold_model::{Code, Condition, ForeignRouter, GroupId, NodeId, Revision, Role};

use super::*;
use crate::placement::timers::BALANCE_AFTER;
use world::World;

fn grant(to: u64, cause: Cause) -> Vec<Decision> {
    vec![Decision::Grant { group: GroupId(0), to: NodeId(to), cause }]
}

fn handover(to: u64, cause: Cause) -> Vec<Decision> {
    vec![Decision::Handover { group: GroupId(0), to: NodeId(to), cause }]
}

#[test]
fn the_highest_priority_gets_a_free_group() {
    assert_eq!(World::of(&[90, 100, 80]).decisions(), grant(2, Cause::Created));
}

#[test]
fn a_new_group_waits_for_the_first_results_of_all() {
    let mut world = World::of(&[100, 90]);
    world.report(1).conditions.add("web", Code::TrackingFault, "no result yet");
    (world.revision, world.report(1).tracked) = (Revision(1), Some(Revision(0)));
    assert_eq!(world.decisions(), []);
    let wake = world.place().wake.expect("it is looked at again");
    world.report(1).conditions.remove(&[Code::TrackingFault]);
    world.report(1).tracked = Some(world.revision);
    assert_eq!(world.decisions(), grant(1, Cause::Created));

    world.report(1).conditions.add("web", Code::TrackingFault, "no result yet");
    world.report(1).tracked = Some(Revision(0));
    world.now = wake;
    assert_eq!(world.decisions(), grant(2, Cause::Created), "a script that hangs silences nothing");
}

#[test]
fn a_spare_gets_it_only_when_nobody_else_can() {
    let mut world = World::of(&[0, 1]);
    assert_eq!(world.decisions(), grant(2, Cause::Created));
    world.silence(2);
    assert_eq!(world.decisions(), grant(1, Cause::Created));
}

#[test]
fn tracking_changes_the_priority_and_never_makes_a_spare() {
    let mut world = World::of(&[100, 90]);
    world.report(1).priority_delta.insert("web".to_owned(), -500);
    assert_eq!(world.decisions(), grant(2, Cause::Created));
    world.report(2).priority_delta.insert("web".to_owned(), i16::MIN);
    assert_eq!(world.decisions(), grant(2, Cause::Created), "1 and 1, and 1 leads");
    let mut world = World::of(&[0, 5]);
    world.report(1).priority_delta.insert("web".to_owned(), 200);
    assert_eq!(world.decisions(), grant(2, Cause::Created));
}

#[test]
fn weights_break_the_tie_among_spares() {
    let mut world = World::of(&[0, 0, 0]);
    world.held_by(1);
    for node in [1, 2] {
        world.report(node).priority_delta.insert("web".to_owned(), -60);
    }
    assert_eq!(world.decisions(), handover(3, Cause::Preempted));
    assert!(world.explain().contains("no priority (-60 by tracking)"));
    world.report(3).priority_delta.insert("web".to_owned(), -60);
    assert_eq!(world.decisions(), [], "the VIP outlives a fault of all directors");
}

/// A sync group of the instances `web` and `inside`, held by ds1.
fn synced() -> World {
    let mut world = World::of(&[100, 90]);
    let mut inside = world.groups[0].instance.clone();
    inside.interface = "eth1".to_owned();
    world.groups[0].partners.push(("inside".to_owned(), inside));
    for node in [1, 2] {
        world.report(node).interfaces_up.insert("eth1".to_owned());
    }
    world.held_by(1);
    world
}

fn hears(world: &mut World, node: u64, priority: u8) {
    let master = Some(([192, 0, 2, 9].into(), priority));
    let heard = ForeignRouter { master, ..Default::default() };
    world.report(node).foreigners.insert("web".to_owned(), heard);
}

#[test]
fn all_directors_yield_to_a_foreign_master_that_one_reports() {
    let mut world = World::of(&[100, 90]);
    hears(&mut world, 2, 150);
    assert_eq!(world.decisions(), grant(1, Cause::Created), "by default it is only reported");
    world.groups[0].instance.adverts.foreign_master = ForeignMaster::Yield;
    quiet(&mut world, 1);
    assert_eq!(world.decisions(), vec![]);
    assert!(world.explain().contains("192.0.2.9 is master with priority 150"));
    quiet(&mut world, 2);
    assert_eq!(world.decisions(), grant(1, Cause::Created));
    world.report(1).foreigners.clear();
    assert_eq!(world.decisions(), grant(2, Cause::Created), "one that has not said whom it hears");
}

fn quiet(world: &mut World, node: u64) {
    let heard = ForeignRouter::default();
    world.report(node).foreigners.insert("web".to_owned(), heard);
}

#[test]
fn a_foreign_master_of_lower_priority_is_preempted_if_preempt_is_on() {
    let mut world = World::of(&[100, 90]);
    world.groups[0].instance.adverts.foreign_master = ForeignMaster::Yield;
    hears(&mut world, 1, 95);
    quiet(&mut world, 2);
    assert_eq!(world.decisions(), grant(1, Cause::Created));
    world.groups[0].instance.preempt = false;
    assert_eq!(world.decisions(), vec![]);
}

#[test]
fn a_yielded_group_stays_free_for_a_second() {
    let mut world = World::of(&[100, 90]);
    world.groups[0].cause = Cause::Yielded;
    assert_eq!(world.decisions(), vec![]);
    world.wait(Duration::from_millis(900));
    assert_eq!(world.place().wake, Some(world.now.after(Duration::from_millis(100))));
    world.wait(Duration::from_millis(100));
    assert_eq!(world.decisions(), grant(1, Cause::Yielded));
}

#[test]
fn a_sync_group_moves_when_one_of_its_instances_must() {
    let mut world = synced();
    assert_eq!(world.decisions(), vec![]);
    world.report(1).interfaces_up.remove("eth1");
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    let mut world = synced();
    world.report(1).conditions.add("inside", Code::TrackingFault, "script haproxy failed");
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    assert!(world.explain().contains("fault: script haproxy failed"), "{}", world.explain());
}

#[test]
fn a_sync_group_has_the_priority_of_its_lowest_instance() {
    let mut world = synced();
    world.report(1).priority_delta.insert("inside".to_owned(), -20);
    assert_eq!(world.decisions(), handover(2, Cause::Preempted));
    world.groups[0].partners[0].1.preempt = false;
    assert_eq!(world.decisions(), vec![], "one that may not be preempted holds the others");
}

#[test]
fn an_owner_keeps_its_priority_whatever_is_tracked() {
    let mut world = World::of(&[255, 254]);
    world.report(1).priority_delta.insert("web".to_owned(), -100);
    assert_eq!(world.decisions(), grant(1, Cause::Created));
    world.report(2).priority_delta.insert("web".to_owned(), 100);
    assert_eq!(world.decisions(), grant(1, Cause::Created), "nobody is raised to an owner's");
}

#[test]
fn ineligible_directors_get_no_grant() {
    type Spoil = fn(&mut World);
    let spoils: [(&str, Spoil); 6] = [
        ("witness", |world| world.members[0].2 = Role::Witness),
        ("unheard", |world| world.silence(1)),
        ("drained", |world| world.drain(1)),
        ("stopping", |world| world.report(1).stopping = true),
        ("interface down", |world| world.report(1).interfaces_up.clear()),
        ("unable", |world| {
            world.report(1).conditions.add("web", Code::BindFailed, "EPERM");
        }),
    ];
    for (name, spoil) in spoils {
        let mut world = World::of(&[200, 100]);
        spoil(&mut world);
        assert_eq!(world.decisions(), grant(2, Cause::Created), "{name}");
        world.silence(2);
        assert_eq!(world.decisions(), vec![], "{name}, alone");
    }
}

#[test]
fn every_interface_of_the_instance_must_be_up() {
    let mut world = World::of(&[200, 100]);
    world.groups[0].instance.virtual_ipaddress[0].dev = Some("eth1".to_owned());
    world.report(2).interfaces_up.insert("eth1".to_owned());
    assert_eq!(world.decisions(), grant(2, Cause::Created), "ds1 lacks the VIP's");
    world.report(1).interfaces_up = ["eth1".to_owned()].into();
    assert_eq!(world.decisions(), grant(2, Cause::Created), "ds1 lacks the adverts'");
}

#[test]
fn a_directors_own_interface_counts_for_it() {
    let mut world = World::of(&[200, 100]);
    let own = world.groups[0].instance.directors.get_mut("ds1").unwrap();
    own.interface = Some("ens3".to_owned());
    assert_eq!(world.decisions(), grant(2, Cause::Created));
    world.report(1).interfaces_up = ["ens3".to_owned()].into();
    assert_eq!(world.decisions(), grant(1, Cause::Created));
}

#[test]
fn an_unreachable_holder_keeps_its_lease_until_it_expires() {
    let mut world = World::of(&[100, 90]);
    world.held_by(1);
    world.silence(1);
    assert_eq!(world.decisions(), vec![]);
    world.groups[0].over = true;
    assert_eq!(world.decisions(), grant(2, Cause::Expired));
}

#[test]
fn a_released_group_is_granted_for_the_reason_of_its_release() {
    let mut world = World::of(&[100, 90]);
    world.groups[0].cause = Cause::DaemonDied;
    world.silence(1);
    assert_eq!(world.decisions(), grant(2, Cause::DaemonDied));
}

#[test]
fn the_holder_wins_among_equal_priorities() {
    let mut world = World::of(&[100, 100]);
    world.held_by(2);
    world.wait(Duration::from_secs(3600));
    assert_eq!(world.place(), Placement::default());
    world.groups[0].over = true;
    assert_eq!(world.decisions(), grant(2, Cause::Expired));
    world.groups[0].holder = Some(NodeId(1));
    assert_eq!(world.decisions(), grant(1, Cause::Expired), "though it leads");
}

#[test]
fn free_groups_are_spread_over_equal_directors_with_the_leader_last() {
    let mut world = World::empty(3);
    for name in ["a", "b", "c", "d"] {
        world.add(name, &[100, 100, 100]);
    }
    let to: Vec<u64> = world.decisions().iter().map(|decision| decision.to().0).collect();
    assert_eq!(to, [2, 3, 1, 2]);
}

#[test]
fn a_higher_priority_preempts() {
    let mut world = World::of(&[100, 90]);
    world.held_by(2);
    assert_eq!(world.decisions(), handover(1, Cause::Preempted));
}

#[test]
fn without_preempt_a_healthy_holder_keeps_it() {
    let mut world = World::of(&[100, 90]);
    world.groups[0].instance.preempt = false;
    world.held_by(2);
    assert_eq!(world.place(), Placement::default());
    world.drain(2);
    assert_eq!(world.decisions(), handover(1, Cause::Drained));
}

#[test]
fn preemption_waits_for_its_delay_and_sets_a_wake_up() {
    let mut world = World::of(&[100, 90]);
    world.groups[0].instance.preempt_delay_ms = 5000;
    world.held_by(2);
    let due = world.now.after(Duration::from_secs(5));
    assert_eq!(world.place(), Placement { decisions: vec![], wake: Some(due) });
    world.wait(Duration::from_millis(4999));
    assert_eq!(world.place(), Placement { decisions: vec![], wake: Some(due) });
    world.wait(Duration::from_millis(1));
    assert_eq!(world.decisions(), handover(1, Cause::Preempted));
}

#[test]
fn a_break_in_eligibility_starts_the_delay_anew() {
    let mut world = World::of(&[100, 90]);
    world.groups[0].instance.preempt_delay_ms = 5000;
    world.held_by(2);
    world.place();
    world.wait(Duration::from_secs(4));
    world.report(1).interfaces_up.clear();
    world.place();
    world.report(1).interfaces_up.insert("eth0".to_owned());
    let due = world.now.after(Duration::from_secs(5));
    assert_eq!(world.place().wake, Some(due));
}

#[test]
fn a_priority_that_rises_starts_the_delay_anew_and_one_that_falls_does_not() {
    let mut world = World::of(&[100, 90]);
    world.groups[0].instance.preempt_delay_ms = 5000;
    world.held_by(2);
    world.report(1).priority_delta.insert("web".to_owned(), -20);
    assert_eq!(world.place(), Placement::default());
    world.wait(Duration::from_secs(60));
    world.report(1).priority_delta.clear();
    assert_eq!(world.place().wake, Some(world.now.after(Duration::from_secs(5))));
    world.wait(Duration::from_secs(5));
    world.report(1).priority_delta.insert("web".to_owned(), -5);
    assert_eq!(world.decisions(), handover(1, Cause::Preempted));
}

#[test]
fn a_pin_outranks_priority_while_its_node_is_eligible() {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    world.groups[0].pin = Some(NodeId(3));
    assert_eq!(world.decisions(), handover(3, Cause::Moved));
    world.held_by(3);
    assert_eq!(world.place(), Placement::default(), "pinned where it is");
    world.report(3).interfaces_up.clear();
    assert_eq!(world.decisions(), handover(1, Cause::Unserviceable));
    world.held_by(2);
    assert_eq!(world.decisions(), handover(1, Cause::Preempted), "the pin does not count");
}

#[test]
fn an_ineligible_holder_hands_over_to_any_eligible_director() {
    type Spoil = fn(&mut World);
    let spoils: [(Spoil, Cause); 4] = [
        (|world| world.drain(1), Cause::Drained),
        (|world| world.report(1).stopping = true, Cause::Stopped),
        (|world| world.report(1).interfaces_up.clear(), Cause::Unserviceable),
        (
            |world| {
                world.report(1).conditions.add("web", Code::BindFailed, "EPERM");
            },
            Cause::Unserviceable,
        ),
    ];
    for (spoil, cause) in spoils {
        let mut world = World::of(&[100, 90, 0]);
        world.groups[0].instance.preempt = false;
        world.held_by(1);
        spoil(&mut world);
        assert_eq!(world.decisions(), handover(2, cause));
        world.silence(2);
        assert_eq!(world.decisions(), handover(3, cause), "a spare");
        world.silence(3);
        assert_eq!(world.decisions(), vec![], "nobody else: it stays");
    }
}

#[test]
fn a_handover_under_way_is_decided_again_only_when_its_target_is_lost() {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    world.drain(1);
    world.groups[0].handover = Some(NodeId(3));
    assert_eq!(world.decisions(), vec![]);
    world.silence(3);
    assert_eq!(world.decisions(), handover(2, Cause::Drained));
}

#[test]
fn balancing_moves_one_group_at_a_time_after_a_delay() {
    let mut world = World::empty(2);
    for name in ["a", "b", "c", "d"] {
        let group = world.add(name, &[100, 100]);
        group.holder = Some(NodeId(1));
        group.over = false;
    }
    let due = world.now.after(BALANCE_AFTER);
    assert_eq!(world.place(), Placement { decisions: vec![], wake: Some(due) });
    world.wait(BALANCE_AFTER);
    let first = world.decisions();
    assert_eq!(first, handover(2, Cause::Balanced));
    world.groups[0].handover = Some(NodeId(2));
    assert_eq!(world.decisions(), vec![], "one at a time");
    world.carry_out(&first);
    let second = world.decisions();
    assert_eq!(second.len(), 1);
    world.carry_out(&second);
    assert_eq!(world.place(), Placement::default(), "two and two");
}

#[test]
fn balancing_waits_for_other_decisions() {
    let mut world = World::empty(2);
    for name in ["a", "b", "c", "d"] {
        let group = world.add(name, &[100, 100]);
        group.holder = Some(NodeId(1));
        group.over = name == "a";
    }
    world.place();
    world.wait(BALANCE_AFTER);
    assert_eq!(world.decisions(), grant(1, Cause::Expired));
}

#[test]
fn groups_without_preempt_are_not_balanced() {
    let mut world = World::empty(2);
    for name in ["a", "b", "c", "d"] {
        let group = world.add(name, &[100, 100]);
        group.instance.preempt = false;
        group.holder = Some(NodeId(1));
        group.over = false;
    }
    world.place();
    world.wait(BALANCE_AFTER);
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn the_successor_is_the_handover_target_or_else_the_best_director() {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    assert_eq!(world.successor(1), Some(NodeId(2)));
    world.groups[0].handover = Some(NodeId(3));
    assert_eq!(world.successor(1), Some(NodeId(3)));
    world.silence(3);
    assert_eq!(world.successor(1), Some(NodeId(2)));
    world.silence(2);
    assert_eq!(world.successor(1), None);
}

#[test]
fn an_impaired_director_holds_only_if_no_other_is_better() {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    world.groups[0].instance.preempt = false;
    assert_eq!(world.place(), Placement::default());
    world.report(1).conditions.add("web", Code::BalancingFailed, "no scheduler twos");
    let moved = world.place().decisions;
    let to = NodeId(2);
    let [Decision::Handover { to: is, cause, .. }] = moved[..] else { panic!("{moved:?}") };
    assert_eq!((is, cause), (to, Cause::Unserviceable));
    world.carry_out(&moved);
    assert!(world.explain().contains("but impaired: no scheduler twos"));
    world.groups[0].instance.preempt = true;
    assert_eq!(world.place(), Placement::default(), "ds1's priority is no reason to go back");
    world.report(2).conditions.add("web", Code::BalancingFailed, "no scheduler twos");
    world.report(3).conditions.add("web", Code::BalancingFailed, "no scheduler twos");
    let moved = world.place().decisions;
    assert_eq!(moved.len(), 1, "where all are, priority counts again");
    assert_eq!(moved[0].to(), NodeId(1));
}

#[test]
fn before_its_bind_probe_a_director_does_not_preempt_but_keeps_its_leases() {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(2);
    world.report(1).conditions.insert(Some("web"), Condition::bind_untested());
    assert_eq!(world.place(), Placement::default());
    world.report(1).conditions.remove(&[Code::BindUntested]);
    let moved = world.place().decisions;
    assert_eq!(moved.iter().map(Decision::to).collect::<Vec<_>>(), [NodeId(1)]);
    world.carry_out(&moved);
    world.report(1).conditions.insert(Some("web"), Condition::bind_untested());
    assert_eq!(world.place(), Placement::default());
}
