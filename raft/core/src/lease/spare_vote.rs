//! The spare vote of a pair.

use std::collections::BTreeSet;

use leasehold_model::NodeId;

use super::reached_by_quorum;

/// A spare vote that a director has won, and plays inside its own daemon.
///
/// The *spare* is a third voter that has never run. The *arbiter*, a passive store, names at most one
/// winner for it. From then on the spare mirrors that host: it makes the host's promises, has waited
/// when the host has, and stores what the host has synced. For the other director it stays silent.
///
/// So every quorum of the directors and the spare includes the winner, or both directors while there
/// is none. Any two such quorums share a real voter, which is all that Raft and the
/// [lease protocol](super) need. A win does not show that the peer has stopped, and shortens no wait.
///
/// A majority of the three need not include an earlier or later sole voter. So the spare enters and
/// leaves through a joint set, which ends only once it is cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StandIn {
    pub spare: NodeId,
    pub host: NodeId,
}

impl StandIn {
    /// The node whose answers count as those of `voter`.
    #[must_use]
    pub fn speaker_for(self, voter: NodeId) -> NodeId {
        if voter == self.spare { self.host } else { voter }
    }

    /// Whether the host needs no other member.
    #[must_use]
    pub fn is_quorum(self, voter_sets: &[BTreeSet<NodeId>]) -> bool {
        let agrees = |voter| (self.speaker_for(voter) == self.host).then_some(());
        reached_by_quorum(voter_sets, agrees).is_some()
    }

    /// Whether the spare still votes, and makes its host a quorum.
    #[must_use]
    pub fn is_in_use(self, voter_sets: &[BTreeSet<NodeId>]) -> bool {
        spare_among(voter_sets) == Some(self.spare) && self.is_quorum(voter_sets)
    }
}

#[must_use]
pub fn has_spare(voters: &BTreeSet<NodeId>) -> bool {
    voters.iter().any(|voter| voter.is_spare())
}

/// The spare in these sets. There is never more than one.
#[must_use]
pub fn spare_among(voter_sets: &[BTreeSet<NodeId>]) -> Option<NodeId> {
    voter_sets.iter().flatten().copied().find(|voter| voter.is_spare())
}
