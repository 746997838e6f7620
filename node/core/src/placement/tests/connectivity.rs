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
fn a_holder_that_is_cut_off_hands_over_despite_nopreempt_and_pins() {
    let mut world = cut();
    world.groups[0].pin = Some(NodeId(1));
    world.groups[0].instance.preempt = false;
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    let text = world.explain();
    let why = "clients do not reach it: ds2 and ds3 hear each other on eth0, but it does not hear \
               them; check its cable, switch port and VLAN";
    assert!(text.contains(why), "{text}");
    for (node, others) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        hears(&mut world, node, &others, &[]);
    }
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn a_director_whose_hellos_are_lost_is_cut_off_even_just_after_its_start() {
    let mut world = cut();
    hears(&mut world, 1, &[2, 3], &[]);
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    assert!(world.explain().contains("but they do not hear it"), "{}", world.explain());
    ways(&mut world, 1).hearing.clear();
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn nothing_moves_while_hello_results_are_uncertain() {
    // First the switch fails, and ds2 and ds3 are the last to notice. Then the switch recovers, and
    // ds2 and ds3 are the first to notice.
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
fn nothing_moves_if_all_directors_lose_each_other_and_explain_shows_it() {
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    for (node, others) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
        hears(&mut world, node, &[], &others);
    }
    assert_eq!(world.place(), Placement::default());
    let text = world.explain();
    assert!(text.contains("; it does not hear ds2 and ds3 on eth0 any more\n"), "{text}");
}

#[test]
fn a_director_that_never_received_a_hello_holds_only_if_no_other_is_better() {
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
fn a_common_fault_does_not_hide_a_fault_of_one_director() {
    let mut world = World::of(&[100, 100]);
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
fn nothing_moves_if_the_only_two_directors_lose_each_other() {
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
fn a_member_without_a_connectivity_report_is_not_compared() {
    let mut world = cut();
    world.report(1).ways = None;
    assert_eq!(world.place(), Placement::default());
    let mut world = World::of(&[100, 90, 80]);
    world.held_by(1);
    lacks(&mut world, 1, false);
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn a_director_with_a_connectivity_fault_holds_only_if_no_other_is_better() {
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
fn a_pin_outranks_a_fault_that_affects_only_some_clients() {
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
fn a_starting_director_gets_nothing_before_it_has_checked_its_routes() {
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
fn a_starting_director_keeps_its_leases() {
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
fn a_fault_counts_only_when_other_directors_have_checked_the_same_revision() {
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
    world.report(1).conditions.add("web", Code::BalancingFailed, "ip_forward is 0");
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn only_a_new_fault_of_the_pinned_director_overrides_the_pin() {
    let mut world = World::of(&[100, 100, 80]);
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

#[test]
fn a_longstanding_guess_costs_a_holder_nothing_while_it_serves() {
    let mut world = World::of(&[100, 90]);
    world.held_by(1);
    ways(&mut world, 2);
    lacks(&mut world, 1, false);
    ways(&mut world, 1).lacks[0].is_longstanding = true;
    assert_eq!(world.place(), Placement::default());
    clients::fails(&mut world, 2, true);
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn a_guess_about_the_firewall_never_overrides_a_priority() {
    let mut world = World::of(&[100, 90]);
    ways(&mut world, 2);
    lacks(&mut world, 1, false);
    ways(&mut world, 1).lacks[0].firewall = true;
    assert_eq!(world.decisions(), grant(1, Cause::Created));
    world.held_by(1);
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn a_passing_client_check_outranks_a_new_guess_about_the_firewall() {
    let mut world = World::of(&[100, 100]);
    world.held_by(1);
    ways(&mut world, 2);
    lacks(&mut world, 1, false);
    clients::passes(&mut world, 2);
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    ways(&mut world, 1).lacks[0].firewall = true;
    assert_eq!(world.place(), Placement::default());
}

#[test]
fn a_guess_about_the_firewall_does_not_count_beside_an_equal_without_a_route() {
    let mut world = World::of(&[100, 100, 50]);
    lacks(&mut world, 1, false);
    ways(&mut world, 1).lacks[0].firewall = true;
    lacks(&mut world, 2, false);
    ways(&mut world, 3);
    assert_eq!(world.decisions(), grant(1, Cause::Created));
}

#[test]
fn a_disproved_guess_excuses_a_standby_with_the_same_firewall() {
    let mut world = World::of(&[100, 100]);
    world.held_by(1);
    for node in [1, 2] {
        lacks(&mut world, node, false);
        ways(&mut world, node).lacks[0].firewall = true;
    }
    ways(&mut world, 1).lacks[0].is_hidden = true;
    assert!(!world.explain().contains("no route"), "{}", world.explain());
    assert!(crate::placement::complaints(ways(&mut world, 1), |_| String::new()).is_empty());
}
