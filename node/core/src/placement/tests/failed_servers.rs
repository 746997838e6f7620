//! A move by preference waits until the next holder has found the real servers that are down.

use std::sync::Arc;

use leasehold_model::{Down, Protocol, RealName, RealServer, Service, VirtualServer};

use super::*;
use crate::placement::timers::AGREES_WITHIN;

/// A virtual server on the VIP of the `nth` group.
fn server(nth: u8) -> VirtualServer {
    let service = Service::Address(([10, 0, 0, nth], 80).into());
    let mut server = VirtualServer::new(service, Protocol::Tcp);
    server.real_servers = vec![RealServer::new(([10, 9, 0, 1], 80).into())];
    server
}

/// The real server of the `nth` group is down.
fn down(nth: u8, why: &str) -> Option<Down> {
    let server = server(nth);
    let name = RealName::new(&server, server.real_servers[0].address);
    Some(Down { named: Arc::new([(name, why.to_owned().into())].into()), ..Down::default() })
}

/// ds2 holds two groups, and knows that the real server of the first is down. ds1 has just returned,
/// with `priority` for the first group.
fn returned(priority: u8) -> World {
    let mut world = World::of(&[priority, 100]);
    world.held_by(2);
    let other = world.add("other", &[50, 100]);
    (other.holder, other.over) = (Some(NodeId(2)), false);
    let config = Arc::make_mut(&mut world.state.config);
    for group in &world.groups {
        config.instances.insert(group.name.clone(), group.instance.clone());
    }
    config.virtual_servers = vec![server(1), server(2)].into();
    world.report(2).down = down(1, "refused");
    world.report(1).down = Some(Down::default());
    world
}

fn after(change: impl FnOnce(&mut World)) -> Vec<Decision> {
    let mut world = returned(150);
    change(&mut world);
    world.decisions().into_iter().take(1).collect()
}

#[test]
fn priority_waits_until_the_rival_has_found_the_failed_server() {
    let mut world = returned(150);
    assert_eq!(world.decisions(), []);
    let why = "takes over once it finds the real servers down that the holder does, or in 30 s";
    assert!(world.explain().contains(why), "{}", world.explain());
    world.report(1).down = None;
    assert_eq!(world.decisions(), [], "it has not reported its checks yet");
    world.report(1).down = down(1, "timed out");
    assert_eq!(world.decisions(), handover(1, Cause::Preempted));
}

#[test]
fn a_lasting_disagreement_ends_the_wait_of_priority_and_of_balance() {
    for (priority, delay, cause) in
        [(150, Duration::ZERO, Cause::Preempted), (100, BALANCE_AFTER, Cause::Balanced)]
    {
        let mut world = returned(priority);
        world.place();
        world.wait(delay);
        let wake = Some(world.now.after(AGREES_WITHIN));
        assert_eq!(world.place(), Placement { decisions: Vec::new(), wake });
        world.wait(AGREES_WITHIN);
        assert_eq!(world.decisions(), handover(1, cause));
    }
}

#[test]
fn only_a_failure_that_the_rival_could_find_in_the_group_delays_the_move() {
    let moved = handover(1, Cause::Preempted);
    assert_eq!(after(|world| world.report(2).down = Some(Down::default())), moved);
    assert_eq!(after(|world| world.report(2).down = down(2, "refused")), moved);
    assert_eq!(
        after(|world| world.report(2).down = down(1, leasehold_model::DownReason::Unproven.text())),
        moved
    );
    let suspend = |world: &mut World| {
        Arc::make_mut(&mut world.state.config).virtual_servers[0].ha_suspend = true;
    };
    assert_eq!(after(suspend), moved);
}

#[test]
fn servers_without_a_name_are_compared_by_their_number() {
    let with = |unnamed: [u32; 2]| {
        after(|world| {
            for (node, unnamed) in (1..).zip(unnamed) {
                world.report(node).down = down(2, "refused").map(|down| Down { unnamed, ..down });
            }
        })
    };
    assert_eq!(with([4, 5]), []);
    assert_eq!(with([5, 5]), handover(1, Cause::Preempted));
}

#[test]
fn faults_tracking_and_operators_do_not_wait() {
    let tracks = |world: &mut World| world.report(2).priority_delta = [("web".into(), -10)].into();
    assert_eq!(after(tracks), handover(1, Cause::Preempted));
    assert_eq!(after(|world| world.drain(2)), handover(1, Cause::Drained));
    assert_eq!(after(|world| world.groups[0].pin = Some(NodeId(1))), handover(1, Cause::Moved));
    let fails =
        |world: &mut World| world.report(2).conditions.add("web", Code::BalancingFailed, "");
    assert_eq!(after(fails), handover(1, Cause::Unserviceable));
}

#[test]
fn a_director_without_results_does_not_pass_for_having_more_real_servers() {
    let mut world = returned(50);
    world.report(2).conditions.add("web", Code::TooFewRealServers, "too few");
    world.report(1).down = Some(Down { is_incomplete: true, ..Down::default() });
    assert_eq!(world.decisions(), []);
    world.report(1).down = Some(Down::default());
    assert_eq!(world.decisions(), handover(1, Cause::Unserviceable));
}
