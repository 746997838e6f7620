//! Which of two histories serves a claim that both have. Both sides compute this from the same two
//! statements, and only while both have a quorum.

use std::cmp::Reverse;

use leasehold_model::NodeId;
use leasehold_raft_core::state::{Position, Succession};

/// One side of a fork, as one of its directors sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Side {
    pub cluster: String,
    pub node: NodeId,
    pub name: String,
    pub position: Position,
    /// The recoveries that have led to this cluster, the oldest first.
    pub successions: Vec<Succession>,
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

/// What counts for or against a side, in its meeting with one other side.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Standing {
    /// This side has lost to another side, and so would not serve what it wins here.
    pub(super) has_lost_elsewhere: bool,
    /// See [`Verdict::overrules`](leasehold_raft_core::state::Verdict::overrules). 0 unless an operator
    /// has chosen this side.
    pub(super) overrules: u32,
    /// See [`Statement::disowns`](super::Statement::disowns).
    pub(super) is_disowned: bool,
    /// Only this side has added the claim after it had seen it in a separate cluster.
    pub(super) is_late: bool,
    /// Either side may have members of format 9, whose ranking must be followed.
    pub(super) ranks_as_format_9: bool,
}

/// The greater rank wins. The fields are compared in their order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank<'a> {
    would_serve: bool,
    overrules: u32,
    /// A cluster that was recovered from an old backup, or on a removed director, never beats its
    /// predecessor.
    is_no_stale_recovery: bool,
    had_claim_first: bool,
    machines: u64,
    has_not_yielded: bool,
    is_not_disowned: bool,
    /// A cluster that still has a majority of its machines needed no recovery.
    is_intact_predecessor: bool,
    is_successor: bool,
    /// Both sides had the same count at the fork, so the winner has more changes to lose.
    revisions: u64,
    applied: u64,
    tie_break: Reverse<(&'a str, NodeId, u64, Option<u64>)>,
}

impl Side {
    /// The proof that this side descends from `cluster`, if it does.
    #[must_use]
    pub fn succession_of(&self, cluster: &str) -> Option<&Succession> {
        self.successions.iter().find(|succession| succession.cluster == cluster)
    }

    fn is_intact(&self) -> bool {
        self.machines > self.members / 2
    }

    /// This side's rank against `other`.
    pub(super) fn rank(&self, other: &Self, standing: Standing) -> Rank<'_> {
        let Standing { has_lost_elsewhere, overrules, is_disowned, is_late, ranks_as_format_9 } =
            standing;
        let is_successor = self.succession_of(&other.cluster).is_some();
        let is_predecessor = other.succession_of(&self.cluster).is_some();
        let is_stale = is_successor && is_disowned && (other.is_intact() || !ranks_as_format_9);
        let Position { applied, incarnation, digest, .. } = self.position;
        Rank {
            would_serve: !has_lost_elsewhere,
            // The operator has not decided on what this side adds later.
            overrules: if is_late { 0 } else { overrules },
            is_no_stale_recovery: !is_stale,
            had_claim_first: !is_late,
            machines: self.machines,
            has_not_yielded: !self.has_yielded,
            is_not_disowned: !is_disowned,
            is_intact_predecessor: is_predecessor && self.is_intact(),
            is_successor,
            revisions: self.revisions,
            applied,
            tie_break: Reverse((&self.cluster, self.node, incarnation, digest)),
        }
    }
}
