//! Chooses the members that try a channel for the sender, whose own uplink may be the fault.

use leasehold_model::{NodeId, Role};
use leasehold_raft_core::state::{Member, State};

use super::{Attempt, Channel};

/// A member that tries a channel.
#[derive(Debug)]
pub struct Candidate<'a> {
    pub node: NodeId,
    pub member: &'a Member,
    /// What a failure other than a refusal counts as. The attempt's result is the greatest of all.
    pub on_failure: Attempt,
}

/// The members that try `channel` in turn: the sender, the other directors, and the witnesses.
#[must_use]
pub fn candidates<'a>(
    state: &'a State,
    sender: NodeId,
    channel: &Channel,
    has_quorum: bool,
    may_be_up: impl Fn(NodeId, &Member) -> bool,
) -> Vec<Candidate<'a>> {
    let is_director = |member: &Member| member.role == Role::Director;
    // Without a quorum, the others send their own views.
    let asks_others = has_quorum && state.members.get(&sender).is_some_and(is_director);
    let mut candidates = Vec::new();
    for (&node, member) in state.members.iter().filter(|(_, member)| channel.is_usable_by(member)) {
        if node == sender || (asks_others && may_be_up(node, member)) {
            // A witness often lacks the route or the password, so its failure says little.
            let counts = node == sender || is_director(member);
            let on_failure = if counts { Attempt::Failed } else { Attempt::Refused };
            candidates.push(Candidate { node, member, on_failure });
        }
    }
    candidates.sort_by_key(|candidate| (candidate.node != sender, !is_director(candidate.member)));
    candidates
}
