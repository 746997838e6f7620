//! Finds the directors that could relieve a holder which still serves.

use leasehold_model::NodeId;

use super::{Comparison, Director, PlacementSlot};

/// The directors that are ready for the group. For a share, those among them that serve the instance.
pub(crate) fn ready_successors(
    comparison: &Comparison<'_>,
    directors: &[Director<'_>],
    slots: &[PlacementSlot<'_>],
    slot: &PlacementSlot<'_>,
) -> Vec<NodeId> {
    let serves = |node: NodeId| {
        slots.iter().any(|share| {
            share.name == slot.name
                && share.holder == Some(node)
                && !share.over
                && share.handover.is_none()
        })
    };
    let all = directors.iter().zip(comparison.candidacies(slot));
    all.filter(|(_, own)| own.rank.is_ready() && !own.rank.access.cannot_attach)
        .map(|(director, _)| director.node)
        .filter(|node| slot.holder != Some(*node) && (slot.owner.is_none() || serves(*node)))
        .collect()
}
