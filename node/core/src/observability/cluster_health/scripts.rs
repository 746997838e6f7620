//! Tells a standby's broken service from a script that only the holder is meant to pass, by the
//! results that holder and standby have had in common.

use leasehold_raft_core::state::{CommonResults, State};

use crate::placement::{Director, PlacementSlot};

/// The steady results that a holder shares with another director, and that `state` lacks.
pub(crate) fn new_common_results(
    state: &State,
    directors: &[Director<'_>],
    slots: &[PlacementSlot<'_>],
) -> CommonResults {
    // A result under an earlier revision may be that of another command.
    let current = || {
        let reports =
            directors.iter().filter_map(|director| Some((director.node, director.report?)));
        reports.filter(|(_, report)| report.tracked == Some(state.revision))
    };
    let holds = |node| slots.iter().any(|slot| slot.holder == Some(node));
    let mut common = CommonResults::new();
    for (holder, report) in current().filter(|(node, _)| holds(*node)) {
        for (name, result) in report.scripts.iter().filter(|(_, result)| result.is_steady) {
            if state.config.scripts.contains_key(name)
                && current()
                    .any(|(node, other)| node != holder && other.scripts.get(name) == Some(result))
            {
                common.insert((name.clone(), result.passes));
            }
        }
    }
    &common - &state.common_results
}

/// Whether a script of the group has a common result on the holder, and the opposite on `standby`.
pub(super) fn lacks_common_result(
    state: &State,
    slot: &PlacementSlot<'_>,
    holder: &Director<'_>,
    standby: &Director<'_>,
) -> bool {
    let is_tracked = |name: &str| {
        let of_group =
            state.config.sync_groups.get(slot.name).map(|group| group.tracking_at(standby.name));
        let of_instances =
            slot.members.iter().map(|(_, instance)| instance.tracking_at(standby.name));
        of_instances.chain(of_group).any(|tracking| tracking.scripts.contains_key(name))
    };
    state.common_results.iter().any(|(name, passes)| {
        let on = |director: &Director<'_>| Some(director.report?.scripts.get(name)?.passes);
        on(holder) == Some(*passes) && on(standby) == Some(!passes) && is_tracked(name)
    })
}
