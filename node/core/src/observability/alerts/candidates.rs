//! Chooses the members that try a channel for the sender, whose own uplink may be the fault.

use leasehold_model::{NodeId, Role};
use leasehold_raft_core::state::{Member, State};

use super::{Attempt, Channel, Progress};

/// A member that tries a channel.
#[derive(Debug)]
pub struct Candidate<'a> {
    pub node: NodeId,
    pub member: &'a Member,
    /// False for a witness that tries for the sender: it often lacks the route or the password.
    pub failure_counts: bool,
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
            let failure_counts = node == sender || is_director(member);
            candidates.push(Candidate { node, member, failure_counts });
        }
    }
    candidates.sort_by_key(|candidate| (candidate.node != sender, !is_director(candidate.member)));
    candidates
}

/// How the candidates whose failures count have failed to deliver a message.
#[derive(Debug, Default)]
pub struct Failures {
    may_pass: bool,
    is_rest_refused: bool,
}

impl Failures {
    /// `progress` includes the recipients that this candidate has reached.
    pub fn add(&mut self, is_refusal: bool, progress: &Progress) {
        self.may_pass |= !is_refusal;
        self.is_rest_refused |= is_refusal && !progress.reached.is_empty();
    }

    /// The result, once every candidate has failed.
    #[must_use]
    pub fn attempt(&self, progress: &Progress) -> Attempt {
        match progress.reached.is_empty() {
            true if self.may_pass => Attempt::Failed,
            true => Attempt::Refused,
            // The relay refuses the other recipients for good, and no other member has got further.
            false if self.is_rest_refused => Attempt::Delivered,
            false => Attempt::Deferred,
        }
    }
}
