//! Tests of when an operator's move counts as finished.

use super::*;
use crate::placement::{FailoverPreview, Pin, PinOutcome};

fn pin(site: &mut LeaderWithDirectors, node: NodeId) -> Pin {
    site.commit(Command::Pin { group: GROUP, node });
    Pin { group: GROUP, node, index: site.state.applied }
}

fn is_moving(site: &LeaderWithDirectors) -> bool {
    let input = PlacementInput::new(&site.state, &site.leader.reports, |_, _| false);
    FailoverPreview::of(&site.state, &input.directors(), &input.slots(), DS3).moving
}

#[test]
fn a_grant_that_was_decided_earlier_overtakes_a_pin() {
    let mut site = LeaderWithDirectors::new(1);
    let replaces = site.state.leases[&GROUP].epoch;
    let first = pin(&mut site, DS2);
    assert_eq!(first.outcome(&site.state), None);
    site.commit(Command::Grant { group: GROUP, holder: DS1, replaces, cause: Cause::Created });
    assert_eq!(first.outcome(&site.state), Some(PinOutcome::Overtaken));
    let second = pin(&mut site, DS2);
    // The grant has revoked a lease, which the voters wait out first.
    site.run(2 * TTL);
    assert_eq!(second.outcome(&site.state), Some(PinOutcome::Arrived));
}

#[test]
fn a_group_that_is_leaving_the_pinned_director_has_not_arrived() {
    let mut site = LeaderWithDirectors::new(1);
    let epoch = site.state.leases[&GROUP].epoch;
    site.commit(Command::Handover { group: GROUP, epoch, to: DS2, cause: Cause::Preempted });
    assert_eq!(pin(&mut site, DS1).outcome(&site.state), None);
}

#[test]
fn another_command_cancels_a_pending_move() {
    for command in [
        Command::Unpin { group: GROUP },
        Command::Pin { group: GROUP, node: DS3 },
        Command::Drain { node: DS2, drained: true },
    ] {
        let mut site = LeaderWithDirectors::new(1);
        let pending = pin(&mut site, DS2);
        site.commit(command);
        assert_eq!(pending.outcome(&site.state), Some(PinOutcome::Cancelled));
    }
}

#[test]
fn the_preview_shows_a_move_from_its_reason_to_its_end() {
    let mut site = LeaderWithDirectors::new(1);
    for drained in [true, false] {
        site.commit(Command::Drain { node: DS1, drained });
        assert!(is_moving(&site), "before the leader has decided");
        site.settle();
        assert!(is_moving(&site), "before the holder has released");
        site.run(TTL);
        assert!(!is_moving(&site));
    }
    for node in [DS1, DS2, DS3] {
        site.commit(Command::Drain { node, drained: true });
    }
    assert!(!is_moving(&site), "no director could take it");
}
