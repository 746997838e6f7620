//! How a move waits for the copy of the connections, and when a firewall moves a group.

use leasehold_model::{CopyReport, CopyState, ForwardingReport};

use super::conditions::serving;
use super::*;
use crate::placement::timers::{COPIED_FOR_FAILBACK_WITHIN, COPIED_FOR_MOVE_WITHIN};

/// ds2 holds the group and copies it to ds1, whose priority is higher.
fn copying(incarnation: u64, state: CopyState) -> World {
    let mut world = World::of(&[100, 90]);
    world.held_by(2);
    let standbys = vec![(NodeId(1), incarnation, state)];
    world.report(2).copies = Some(CopyReport { groups: [GroupId(0)].into(), standbys });
    world
}

#[test]
fn a_planned_move_waits_for_the_copy_but_only_for_its_limit() {
    type Ask = fn(&mut World);
    let moves: [(Ask, _, _); 3] = [
        (|_| (), Cause::Preempted, COPIED_FOR_FAILBACK_WITHIN),
        (|world| world.drain(2), Cause::Drained, COPIED_FOR_MOVE_WITHIN),
        (|world| world.groups[0].pin = Some(NodeId(1)), Cause::Moved, COPIED_FOR_MOVE_WITHIN),
    ];
    for (ask, cause, limit) in moves {
        // The second is a copy from before the standby's restart.
        for mut world in [copying(0, CopyState::Behind), copying(7, CopyState::Current)] {
            ask(&mut world);
            let wake = Some(world.now.after(limit));
            assert_eq!(world.place(), Placement { decisions: vec![], wake }, "{cause:?}");
            world.wait(limit);
            assert_eq!(world.decisions(), handover(1, cause));
        }
        for state in [CopyState::Current, CopyState::Unsupported] {
            let mut world = copying(0, state);
            ask(&mut world);
            assert_eq!(world.decisions(), handover(1, cause), "{state:?}");
        }
    }
}

#[test]
fn a_fault_waits_for_no_copy() {
    let mut world = copying(0, CopyState::Behind);
    world.report(2).conditions.add("web", Code::TrackingFault, "script haproxy failed");
    assert_eq!(world.decisions(), handover(1, Cause::Unserviceable));
}

#[test]
fn a_holder_that_forwards_nothing_yields_only_to_a_director_without_its_chain() {
    let mut world = serving();
    let report = |chains: &[&str], is_blocked: bool| {
        let dropping = chains.iter().map(|chain| (*chain).to_owned()).collect();
        Some(ForwardingReport {
            dropping,
            blocked: is_blocked.then_some(GroupId(0)).into_iter().collect(),
        })
    };
    world.report(1).forwarding = report(&["own", "docker"], true);
    world.report(2).forwarding = report(&["own", "docker"], false);
    assert_eq!(world.decisions(), [], "ds3 is of a release that does not tell");
    world.report(3).forwarding = report(&["own"], false);
    assert_eq!(world.decisions(), handover(3, Cause::ClientCheckFailed));
    world.report(1).forwarding = report(&["own", "docker"], false);
    assert_eq!(world.decisions(), []);

    world.held_by(3);
    world.groups[0].client_check_failures = vec![NodeId(1), NodeId(2)];
    world.wait(Duration::from_secs(3600));
    assert_eq!(world.decisions(), [], "no priority brings it back");
}
