//! Whether a cluster has any use for an arbiter.

use std::collections::BTreeSet;

use leasehold_model::{Code, Condition, NodeId, Role};
use leasehold_raft_core::lease::spare_among;
use leasehold_raft_core::state::State;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Used,
    /// The voters are not this director and one other, or that is not known yet.
    NoPair,
    FixedQuorum,
}

impl Usage {
    /// `voter_sets` are the latest in the log of `node`. A daemon that starts alone needs the arbiter
    /// before it can apply them.
    #[must_use]
    pub fn of(
        state: &State,
        voter_sets: &[BTreeSet<NodeId>],
        node: NodeId,
        incarnation: u64,
    ) -> Self {
        let voting = spare_among(voter_sets).or(spare_among(&state.voters));
        if voting.is_some() || state.offered_spare().is_some() {
            return Self::Used;
        }
        let voters =
            || state.members.iter().filter(|(_, member)| member.votes && member.incarnation > 0);
        let is_pair = voters().count() == 2
            && voters().all(|(_, member)| member.role == Role::Director)
            && voters().any(|(voter, _)| *voter == node);
        match (is_pair && state.has_start(node, incarnation), state.dynamic_quorum) {
            (true, true) => Self::Used,
            (true, false) if !state.auto_quorum => Self::FixedQuorum,
            _ => Self::NoPair,
        }
    }

    /// What to tell the operator of an arbiter that is not used.
    #[must_use]
    pub fn condition(self) -> Option<Condition> {
        (self == Self::FixedQuorum).then(|| {
            Condition::new(
                Code::ArbiterUnfit,
                "the arbiter is not used, because the quorum is fixed",
            )
            .with_remedy("set the quorum to auto, or remove [cluster.arbiter]")
        })
    }
}
