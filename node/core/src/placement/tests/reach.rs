//! Tests of connectivity faults. A fault of one director moves the VIP, and a fault of all
//! directors does not.

use leasehold_model::{Connectivity, ConnectivityFault, HelloResults, Network, Revision};

use super::*;

fn ways(world: &mut World, node: u64) -> &mut Connectivity {
    world.report(node).ways.get_or_insert_default()
}

/// Sets the hello results of `node` on eth0: it receives hellos from `some`, and has lost `lost`.
fn hears(world: &mut World, node: u64, some: &[u64], lost: &[u64]) {
    let [directors, lost] = [some, lost].map(|all| all.iter().copied().map(NodeId).collect());
    ways(world, node)
        .hearing
        .insert("eth0".to_owned(), HelloResults { directors, lost, never: false });
}

/// Three directors. ds1 holds the instance, and is cut off from the other two.
fn cut() -> World {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    hears(&mut world, 1, &[], &[2, 3]);
    hears(&mut world, 2, &[3], &[1]);
    hears(&mut world, 3, &[2], &[1]);
    world
}

fn lacks(world: &mut World, node: u64, cut_off: bool) {
    let network = Network::of([10, 0, 0, 1].into(), 24);
    let why = "no route to 10.0.0.0".to_owned();
    let lack = ConnectivityFault::new("eth0", network, cut_off, why);
    ways(world, node).lacks = vec![lack];
}

#[test]
fn a_holder_that_hears_no_other_hands_over_whatever_preempt_and_pins_say() {
    let mut world = cut();
    world.groups[0].pin = Some(NodeId(1));
    world.groups[0].instance.preempt = false;
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    let told = world.explain();
    let why = "clients do not reach it: ds2 and ds3 hear each other on eth0, but it does not hear \
               them; check its cable, switch port and VLAN";
    assert!(told.contains(why), "{told}");
    for (node, others) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        hears(&mut world, node, &others, &[]);
    }
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn one_that_is_not_heard_is_cut_off_too_and_so_is_one_that_has_just_started() {
    let mut world = cut();
    hears(&mut world, 1, &[2, 3], &[]);
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    assert!(world.explain().contains("but they do not hear it"), "{}", world.explain());
    ways(&mut world, 1).hearing.clear();
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn while_the_others_are_in_doubt_of_each_other_nobody_is_judged() {
    // The switch fails and ds2 and ds3 notice last. Or it recovers and they notice first.
    let mut world = cut();
    hears(&mut world, 2, &[], &[1]);
    hears(&mut world, 3, &[], &[1]);
    assert_eq!(world.place(), Placement::default());
    hears(&mut world, 1, &[], &[]);
    hears(&mut world, 2, &[3], &[]);
    hears(&mut world, 3, &[2], &[]);
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn directors_that_all_lost_each_other_stay_and_that_is_told() {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    for (node, others) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        hears(&mut world, node, &[], &others);
    }
    assert_eq!(world.place(), Placement::default());
    let told = world.explain();
    assert!(told.contains("; it does not hear ds2 and ds3 on eth0 any more\n"), "{told}");
}

#[test]
fn a_director_that_never_heard_the_others_holds_where_nobody_does_better() {
    let mut world = cut();
    ways(&mut world, 1)
        .hearing
        .insert("eth0".to_owned(), HelloResults { never: true, ..HelloResults::default() });
    hears(&mut world, 2, &[3], &[]);
    hears(&mut world, 3, &[2], &[]);
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    world.drain(2);
    world.drain(3);
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn a_lack_of_all_directors_hides_no_lack_of_one() {
    let mut world = World::of(&[100, 90]);
    world.held_by(1);
    lacks(&mut world, 1, false);
    lacks(&mut world, 2, false);
    let filtered = ConnectivityFault { firewall: true, ..ways(&mut world, 1).lacks[0].clone() };
    ways(&mut world, 1).lacks.push(filtered.clone());
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    ways(&mut world, 2).lacks.push(filtered);
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn of_two_directors_that_lost_each_other_none_is_judged() {
    let mut world = World::of(&[100, 90]);
    world.held_by(1);
    hears(&mut world, 1, &[], &[2]);
    hears(&mut world, 2, &[], &[1]);
    assert_eq!(world.place(), Placement::default());
    assert!(world.explain().contains("it does not hear ds1 on eth0"), "{}", world.explain());
    world.silence(2);
    assert!(!world.explain().contains("on eth0"), "it is only down: {}", world.explain());
}

#[test]
fn a_member_of_an_earlier_version_says_nothing_and_is_not_compared() {
    let mut world = cut();
    world.report(1).ways = None;
    assert_eq!(world.place(), Placement::default());
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    lacks(&mut world, 1, false);
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn one_that_lacks_what_another_has_holds_where_nobody_does_better() {
    for cut_off in [false, true] {
        let mut world = World::of(&[100, 90, 80]);
        for node in 1..=3 {
            ways(&mut world, node);
        }
        lacks(&mut world, 1, cut_off);
        assert_eq!(world.decisions(), grant(2, Cause::Created));
        lacks(&mut world, 2, cut_off);
        assert_eq!(world.decisions(), grant(3, Cause::Created), "the only one that has it");
        world.drain(3);
        assert_eq!(world.decisions(), grant(1, Cause::Created), "the one that does better can't");
        assert!(world.explain().contains("no route to 10.0.0.0"), "{}", world.explain());
        lacks(&mut world, 3, cut_off);
        assert_eq!(world.decisions(), grant(1, Cause::Created));
        assert!(!world.explain().contains("no route"), "all lack it: the network is made so");
    }
}

#[test]
fn a_pin_outranks_a_lack_with_which_some_clients_are_served() {
    let mut world = World::of(&[100, 90]);
    world.held_by(1);
    world.groups[0].pin = Some(NodeId(1));
    ways(&mut world, 2);
    lacks(&mut world, 1, false);
    assert_eq!(world.place(), Placement::default());
    lacks(&mut world, 1, true);
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn one_that_has_just_started_gets_nothing_before_it_knows_its_ways() {
    let mut world = World::of(&[100, 90]);
    world.held_by(2);
    ways(&mut world, 2);
    ways(&mut world, 1).looking = true;
    assert_eq!(world.place(), Placement::default());
    ways(&mut world, 1).looking = false;
    assert_eq!(world.decisions(), handover(1, Cause::Preempted));
}

/// Otherwise, in a new cluster, the first director to finish its checks would take every group from
/// the directors that started earlier.
#[test]
fn one_that_has_just_started_keeps_what_it_was_given() {
    let mut world = World::of(&[100, 100]);
    world.held_by(1);
    ways(&mut world, 1).looking = true;
    ways(&mut world, 2);
    assert_eq!(world.place(), Placement::default());
    lacks(&mut world, 1, true);
    ways(&mut world, 1).looking = false;
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn the_first_director_to_look_at_a_new_network_is_not_punished_for_it() {
    let mut world = World::of(&[100, 90]);
    world.held_by(1);
    lacks(&mut world, 1, false);
    ways(&mut world, 1).lacks[0].since = Revision(7);
    ways(&mut world, 2).revision = Revision(5);
    assert_eq!(world.place(), Placement::default());
    ways(&mut world, 2).revision = Revision(7);
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn a_suspect_director_is_better_than_a_holder_that_is_known_to_fail() {
    let mut world = World::of(&[100, 90]);
    world.held_by(1);
    ways(&mut world, 1);
    lacks(&mut world, 2, false);
    world.report(1).impaired.insert("web".to_owned(), "ip_forward is 0".to_owned());
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn a_pin_ends_by_a_new_lack_of_its_own_director_alone() {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    world.groups[0].pin = Some(NodeId(1));
    world.silence(3);
    lacks(&mut world, 1, false);
    lacks(&mut world, 2, false);
    assert_eq!(world.place(), Placement::default());
    let lack = ways(&mut world, 2).lacks.remove(0);
    assert_eq!(world.place(), Placement::default(), "another got better");
    ways(&mut world, 1)
        .lacks
        .push(ConnectivityFault { interface: "eth7".to_owned(), ..lack.clone() });
    assert_eq!(world.place(), Placement::default(), "the instance does not use that link");
    ways(&mut world, 1).lacks.push(ConnectivityFault { firewall: true, ..lack });
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn a_new_group_that_tracks_a_script_waits_for_first_results() {
    let mut world = World::of(&[100, 100]);
    world.groups[0].instance.tracking.scripts.insert("chk".to_owned(), Default::default());
    (world.revision, world.report(2).tracked) = (Revision(1), Some(Revision(0)));
    assert_eq!(world.decisions(), []);
    world.report(2).tracked = Some(world.revision);
    assert_eq!(world.decisions(), grant(2, Cause::Created));
}
