//! Which of two histories goes on serving. Both sides compute this from the same two statements.

use std::cmp::Reverse;

use leasehold_model::NodeId;
use leasehold_raft_core::state::{Position, Succession, Winner};

/// One side of a fork, as one of its directors sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Side {
    pub cluster: String,
    pub node: NodeId,
    pub name: String,
    pub position: Position,
    /// `Some` if the cluster was recovered from another.
    pub succession: Option<Succession>,
    /// Whether the side can renew leases.
    pub has_quorum: bool,
    /// How many running machines have this history, or 0 if this side has yielded to at least as
    /// many. So a reboot on the winner's side reverses nothing.
    pub machines: u64,
    pub members: u64,
    pub has_yielded: bool,
    /// See [`Lineage::revisions`](leasehold_raft_core::state::Lineage::revisions).
    pub revisions: u64,
}

/// The greater rank wins. The fields are compared in their order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank<'a> {
    /// A cluster that was recovered from a stale backup, or on a removed director, never beats an
    /// intact predecessor.
    is_no_false_successor: bool,
    machines: u64,
    has_not_yielded: bool,
    is_not_disowned: bool,
    /// A cluster that still has a majority of its machines needed no recovery.
    is_intact_predecessor: bool,
    is_successor: bool,
    /// Both sides had the same count at the fork, so the winner has more changes to lose.
    revisions: u64,
    applied: u64,
    tie_break: Reverse<(&'a str, NodeId, u64)>,
}

impl Side {
    /// The proof that this side was recovered from `cluster`, if it was.
    #[must_use]
    pub fn succession_of(&self, cluster: &str) -> Option<&Succession> {
        self.succession.as_ref().filter(|succession| succession.cluster == cluster)
    }

    pub(super) fn as_winner(&self) -> Winner {
        Winner {
            cluster: self.cluster.clone(),
            director: self.name.clone(),
            machines: self.machines,
        }
    }

    fn is_intact(&self) -> bool {
        self.machines > self.members / 2
    }

    /// This side's rank against `other`, which may have [disowned](super::Statement::disowns) it.
    pub(super) fn rank(&self, other: &Self, is_disowned: bool) -> Rank<'_> {
        let is_successor = self.succession_of(&other.cluster).is_some();
        let is_predecessor = other.succession_of(&self.cluster).is_some();
        Rank {
            is_no_false_successor: !(is_successor && is_disowned && other.is_intact()),
            machines: self.machines,
            has_not_yielded: !self.has_yielded,
            is_not_disowned: !is_disowned,
            is_intact_predecessor: is_predecessor && self.is_intact(),
            is_successor,
            revisions: self.revisions,
            applied: self.position.applied,
            tie_break: Reverse((&self.cluster, self.node, self.position.incarnation)),
        }
    }
}
