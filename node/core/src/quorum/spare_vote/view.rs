//! What a director knows when it decides about the spare vote.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_model::{MemberReport, NodeId, Severity};
use leasehold_raft_core::lease::{StandIn, spare_among};
use leasehold_raft_core::state::State;

use super::UNOPENED;
use crate::placement::interfaces;
use crate::quorum::votes::latest_spare;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArbiterStatus {
    Absent,
    /// It has not passed its test, or is being replaced. It still decides a spare that votes already.
    Unapproved,
    Approved,
}

#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    pub node: NodeId,
    pub state: &'a State,
    /// The latest voters in this director's log, which it may not have applied.
    pub voter_sets: &'a [BTreeSet<NodeId>],
    pub arbiter: ArbiterStatus,
    /// The renewals show that the peer is lost.
    pub misses_peer: bool,
    /// This director has a quorum, and that quorum goes on without the peer.
    pub has_peer_failed: bool,
    /// Raft has a leader that a quorum follows.
    pub can_commit: bool,
    /// This director leads, and its peer renews and has caught up.
    pub is_peer_ready: bool,
    /// See [`can_serve`].
    pub can_serve: bool,
    /// False if this director stops, was removed, lacks committed entries or has a stalled disk. Its win
    /// would help nobody.
    pub may_lead: bool,
    /// The ttl of the control timing.
    pub ttl: Duration,
    /// How long a peer with a slow disk may leave Raft's messages unanswered.
    pub reply_limit: Duration,
}

impl View<'_> {
    /// The spare that votes, or else the spare on offer.
    #[must_use]
    pub fn spare(&self) -> Option<NodeId> {
        latest_spare(self.state, self.voter_sets)
    }

    /// The record that this director reads: that of the current spare, or else of the last.
    pub(super) fn watched_record(&self) -> NodeId {
        let last = self.state.spare_vote.as_ref().map(|spare| spare.id);
        self.spare().or(last).unwrap_or(UNOPENED)
    }

    /// Whether a win would make this director a quorum.
    pub(super) fn gains_by_win(&self) -> bool {
        let is_quorum = |spare| StandIn { spare, host: self.node }.is_quorum(self.voter_sets);
        self.may_lead && self.voting_spare().is_some_and(is_quorum)
    }

    pub(super) fn is_in_pair(&self) -> bool {
        self.state.armable_pair().is_some_and(|pair| pair.contains(&self.node))
    }

    pub(super) fn holds(&self) -> bool {
        self.state.leases.values().any(|lease| lease.holder == Some(self.node))
    }

    fn voting_spare(&self) -> Option<NodeId> {
        spare_among(self.voter_sets).or(spare_among(&self.state.voters))
    }
}

/// Whether the director could serve any instance, as far as its own report shows.
#[must_use]
pub fn can_serve(state: &State, node: NodeId, report: &MemberReport) -> bool {
    let Some(member) = state.members.get(&node).filter(|member| !member.drained) else {
        return false;
    };
    state.config.instances.iter().any(|(name, instance)| {
        let is_up = |interface: &&str| report.interfaces_up.contains(*interface);
        interfaces(instance, &member.name).iter().all(is_up)
            && report
                .conditions
                .of(Some(name))
                .iter()
                .all(|own| own.severity < Severity::Ineligible)
    })
}
