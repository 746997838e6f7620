//! Chooses the leader's next change of the voters while a spare enters or leaves.

use std::collections::BTreeSet;

use leasehold_model::NodeId;
use leasehold_raft_core::lease::has_spare;
use leasehold_raft_core::state::State;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterStep {
    /// Log these voter sets, once the last change is cleared.
    Replace(Vec<BTreeSet<NodeId>>),
    /// The peer is to keep the only vote. By leading first, it shows that it can.
    HandOver,
}

/// `wanted` are the [wanted voters](crate::quorum::votes::wanted_voters). They or the voters of `state` must
/// have a spare. `has_won` says that `leader` uses that spare.
#[must_use]
pub fn next_voter_step(
    state: &State,
    wanted: &BTreeSet<NodeId>,
    leader: NodeId,
    has_won: bool,
) -> Option<VoterStep> {
    let sets = match state.voters.as_slice() {
        [sole] if !has_spare(sole) => vec![sole.clone(), wanted.clone()],
        [armed] if armed == wanted => return None,
        [_] if !has_won && !wanted.contains(&leader) => return Some(VoterStep::HandOver),
        // Both directors stop before the spare has begun to leave, so either can return alone.
        [_] if !has_won && state.stopped.contains_key(&leader) => return None,
        [armed] => vec![armed.clone(), [leader].into()],
        joint if joint.contains(wanted) => vec![wanted.clone()],
        joint => vec![joint.iter().find(|voters| !has_spare(voters))?.clone()],
    };
    Some(VoterStep::Replace(sets))
}
