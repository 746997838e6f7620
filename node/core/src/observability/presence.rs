//! Which members are up and which instances are served, as far as this node knows.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_model::{GroupId, Instance, NodeId};
use leasehold_raft_core::state::{Absence, Lease, Member, OLDEST_RELEASE, State};

use super::cluster_health::is_joining;
use super::events::{NoQuorum, Voters};
use crate::lease::leader::Reports;
use crate::lease::renewals::Liveness;
use crate::placement::FailoverPreview;
use crate::placement::Successor;

const NOBODY_ELIGIBLE: &str = "no director is eligible";

/// A snapshot of the cluster as this node sees it.
pub struct Presence {
    pub state: Arc<State>,
    pub no_quorum: Option<NoQuorum>,
    pub liveness: Liveness,
    pub node: NodeId,
    source: Source,
    /// The groups that are left to another history.
    pub closed: BTreeSet<GroupId>,
}

/// Where this node learns whether the other members are up.
pub enum Source {
    /// This node is the leader, and receives the members' reports.
    Reports(Arc<Reports>),
    /// The event journal, in which the leader records unreachable members.
    Journal,
    /// This node has no quorum, and polls each member. The set contains the unreachable members.
    Polling(BTreeSet<NodeId>),
    /// No source: an election is under way.
    Unknown,
}

impl Presence {
    #[must_use]
    pub fn new(
        node: NodeId,
        state: Arc<State>,
        no_quorum: Option<NoQuorum>,
        liveness: Liveness,
        source: Source,
    ) -> Self {
        let closed = state.groups_closed_by(&state.closed_claims());
        Self { state, no_quorum, liveness, node, source, closed }
    }

    /// Whether the member is up; `None` if this node does not know.
    #[must_use]
    pub fn is_up(&self, node: NodeId, member: &Member) -> Option<bool> {
        match &self.source {
            _ if node == self.node => Some(true),
            Source::Reports(reports) => Some(reports.get(node).is_some()),
            Source::Journal => Some(
                member.incarnation > 0 && !self.state.journal.absent.contains_key(&member.name),
            ),
            Source::Polling(silent) => Some(!silent.contains(&node)),
            Source::Unknown => None,
        }
    }

    /// When the member went down, according to the event journal. `None` if the journal has no such
    /// record, or the member is up.
    #[must_use]
    pub fn absence(&self, node: NodeId, member: &Member) -> Option<&Absence> {
        let absence = self.state.journal.absent.get(&member.name)?;
        (self.is_up(node, member) != Some(true)).then_some(absence)
    }

    /// A member's `state` in the status document.
    #[must_use]
    pub fn state_name(&self, node: NodeId, member: &Member, unix_ms: u64) -> &'static str {
        let is_stopping = node != self.node
            && matches!(&self.source, Source::Reports(reports)
                if reports.get(node).is_some_and(|report| report.content.stopping));
        match self.is_up(node, member) {
            _ if member.drained => "drained",
            Some(true) if is_stopping => "stopping",
            Some(true) => "up",
            Some(false) if is_joining(&self.state, &member.name, unix_ms) => "joining",
            Some(false) => "silent",
            None => "unknown",
        }
    }

    /// Lists each instance with a single lease, sorted by name. Of a shared instance's several
    /// leases, picks this node's own lease, or else a lease that is being served.
    #[must_use]
    pub fn instances(&self) -> Vec<(&str, GroupId, &Instance, &Lease)> {
        let mut all: Vec<_> = self.state.instances().chain(self.state.shared()).collect();
        all.sort_by_key(|(name, group, _, lease)| {
            (*name, lease.holder != Some(self.node), !self.is_served(*group, lease))
        });
        all.dedup_by_key(|(name, ..)| *name);
        all
    }

    /// The directors that serve a shared instance; `None` if the instance is not shared.
    #[must_use]
    pub fn holders(&self, instance: &str) -> Option<Vec<String>> {
        let shares = self.state.shares.get(instance)?.iter();
        let served = shares.filter(|(_, group)| {
            self.state.leases.get(group).is_some_and(|lease| self.is_served(**group, lease))
        });
        Some(served.map(|(node, _)| self.state.name_of(*node)).collect())
    }

    /// Whether the lease is served. That needs a quorum, and a holder that is not known to be down.
    /// The log alone is not enough: it names an unreachable holder until the lease is reassigned.
    #[must_use]
    pub fn is_served(&self, group: GroupId, lease: &Lease) -> bool {
        let holder = lease.holder.and_then(|node| Some((node, self.state.members.get(&node)?)));
        if self.closed.contains(&group) || !self.knows_holder(lease) {
            return false;
        }
        holder.is_some_and(|(node, member)| match self.no_quorum {
            _ if member.is_too_old() => false,
            None => self.has_quorum() && self.absence(node, member).is_none(),
            // Renewals may still pass where Raft does not.
            Some(_) => self.liveness.has_quorum && !self.liveness.failed.contains_key(&node),
        })
    }

    /// False if the quorum is lost, and also while this member has neither a leader nor renewals, as
    /// after its start.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.no_quorum.is_none()
            && (self.liveness.has_quorum || !matches!(self.source, Source::Unknown))
    }

    /// Whether this member hears others that may have moved VIPs without its knowledge. A voter whose
    /// renewals reach a majority would learn from theirs that they have gone on.
    #[must_use]
    pub fn is_left_behind(&self) -> bool {
        let votes = self.state.voters.iter().any(|voters| voters.contains(&self.node));
        let hears = self.no_quorum.as_ref().is_some_and(|lost| !lost.voters.heard.is_empty());
        (self.liveness.is_behind && !matches!(self.source, Source::Reports(_)))
            || (hears && !(votes && self.liveness.has_quorum))
    }

    /// Whether the others may serve what this member takes for unserved.
    #[must_use]
    pub fn may_be_outdated(&self) -> bool {
        self.is_left_behind()
            || self.others_may_serve()
            || (self.no_quorum.is_none() && !self.has_quorum())
    }

    /// Whether views may name the lease's holder. Renewals prove a member's own leases.
    #[must_use]
    pub fn knows_holder(&self, lease: &Lease) -> bool {
        !self.is_left_behind() || (lease.holder == Some(self.node) && self.liveness.has_quorum)
    }

    /// How many instances the member serves.
    #[must_use]
    pub fn held_by(&self, node: NodeId) -> usize {
        let all = self.state.instances().chain(self.state.shared());
        all.filter(|(_, group, _, lease)| {
            lease.holder == Some(node) && self.is_served(*group, lease)
        })
        .count()
    }

    /// Whether both directors of a pair can count on the spare vote. Only the leader knows.
    #[must_use]
    pub fn is_armed(&self, preview: Option<&FailoverPreview>) -> bool {
        let findings = preview.and_then(|preview| preview.findings.as_ref());
        self.no_quorum.is_none()
            && self.state.is_armed()
            && findings.is_some_and(|found| found.is_armed)
    }

    /// Whether this member is cut off from enough voters for a quorum, which may be serving.
    #[must_use]
    pub fn others_may_serve(&self) -> bool {
        let voters = self.no_quorum.as_ref().map(|lost| &lost.voters);
        !self.liveness.has_quorum && voters.is_some_and(Voters::others_may_have_quorum)
    }

    /// Why no director serves this lease; `None` if it is served. A brief answer leaves out each
    /// director's obstacle.
    #[must_use]
    pub fn unserved(
        &self,
        group: GroupId,
        lease: &Lease,
        prospect: Option<&Successor>,
        is_brief: bool,
    ) -> Option<String> {
        if self.is_served(group, lease) {
            return None;
        }
        if self.closed.contains(&group) {
            return Some("this side has lost a fork of the history".to_owned());
        }
        if let Some(lost) = &self.no_quorum {
            return Some(format!("no quorum: {}", lost.voters));
        }
        if self.may_be_outdated() {
            return Some("this member may be out of date".to_owned());
        }
        if self.state.awaits_old_members() {
            return Some(format!("a member last ran a version before {OLDEST_RELEASE}"));
        }
        let lost = lease.holder.map(|node| format!("{} is unreachable", self.state.name_of(node)));
        let next = match prospect {
            Some(Successor::Next(next)) => format!("{next} is about to take over"),
            Some(Successor::Nobody(bars)) if bars.is_empty() => {
                "there is no other director".to_owned()
            }
            Some(Successor::Nobody(_)) if is_brief => return Some(NOBODY_ELIGIBLE.to_owned()),
            Some(Successor::Nobody(bars)) => format!("{NOBODY_ELIGIBLE} ({bars})"),
            None => "the leader has not assigned a director; `leasehold explain` shows the reason"
                .to_owned(),
        };
        Some(lost.map_or_else(|| next.clone(), |lost| format!("{lost}, and {next}")))
    }
}
