//! What one member knows about the leader and the other members, and the ranking of successors.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};

/// The table from which the [`Policy`](super::Policy) decides. Times are on this node's clock.
#[derive(Clone, Debug)]
pub struct Peers {
    pub node: NodeId,
    pub term: u64,
    pub leader: Option<NodeId>,
    /// When this node first saw this leader and term.
    pub since: BootNanos,
    /// This node leads, or the leader's heartbeats arrive.
    pub is_led: bool,
    /// This node leads and a quorum replies, but an entry has been waiting for too long.
    pub is_log_stalled: bool,
    /// See [`Logs::needs_leader_without_vote`](super::Logs::needs_leader_without_vote).
    pub must_lead_without_vote: bool,
    /// This node has won the spare vote, and is a quorum with it.
    pub uses_spare_vote: bool,
    /// Whether a lease is moving. `None` if nothing collects the members' reports on this node.
    pub is_moving: Option<bool>,
    /// A quorum is a majority of each of these sets.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// Every member, this node included.
    pub members: BTreeMap<NodeId, Peer>,
    pub limits: Limits,
}

/// A row of [`Peers`]. Datagrams, connections and disks fail separately, so each has its columns.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    /// If a quorum misses the member's renewals: the time of its last good renewal.
    pub failed_at: Option<BootNanos>,
    /// No renewal arrives, not even a bad renewal.
    pub is_silent: bool,
    /// When this leader sent the latest Raft message that the member answered.
    pub last_reply: Option<BootNanos>,
    /// The last log index that the member has stored, as far as this leader knows.
    pub stored: Option<u64>,
    pub last_report: Option<BootNanos>,
    /// The members that have recently asked this member who leads.
    pub queried_by: BTreeSet<NodeId>,
    /// How often the member has stalled lately.
    pub stalls: usize,
    pub standing: Standing,
    pub is_being_demoted: bool,
    pub is_stopping: bool,
    /// The member is a witness, and can't commit an operator's change.
    pub is_last_resort: bool,
}

/// What the reports and the leases say about the members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standings {
    pub members: BTreeMap<NodeId, Standing>,
    pub is_moving: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The member reports, has two-way contact with all others that do, and has not lately been
    /// unreachable as leader.
    pub is_connected: bool,
    /// The member keeps up with the log, and will keep its vote.
    pub is_ready: bool,
    pub leases: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub ttl: Duration,
    /// How much longer heartbeats and reports may pause while the cluster is idle.
    pub idle: Duration,
    pub election_max: Duration,
    /// How long the disks need for an election.
    pub syncs: Duration,
}

impl Limits {
    /// A reply or a report counts for this long.
    pub(super) fn recent(&self) -> Duration {
        self.idle + self.ttl * 3 / 4
    }

    /// For how long a member may reply without reporting, and for how long it reports that a peer
    /// has asked it who leads. An idle member does either only once in an idle interval.
    #[must_use]
    pub fn report_gap(&self) -> Duration {
        self.ttl + self.idle * 2
    }

    /// How long the target of a transfer has to take over.
    #[must_use]
    pub fn transfer(&self) -> Duration {
        self.election_max * 2 + self.syncs
    }
}

impl Peers {
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leader == Some(self.node)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.members.iter().map(|(node, peer)| (*node, peer)).filter(|(node, _)| *node != self.node)
    }

    pub(super) fn votes(&self, node: NodeId) -> bool {
        self.voter_sets.iter().any(|set| set.contains(&node))
    }

    pub(super) fn is_recent(&self, at: Option<BootNanos>, now: BootNanos) -> bool {
        at.is_some_and(|at| now.since(at) < self.limits.recent())
    }

    /// The other voters that will keep their votes.
    pub(super) fn candidates(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        let keeps_vote = |node| self.voter_sets.last().is_some_and(|set| set.contains(&node));
        self.others().filter(move |(node, peer)| keeps_vote(*node) && !peer.is_being_demoted)
    }

    /// The best next leader among the voters that `accepts` accepts.
    pub(super) fn successor(
        &self,
        accepts: impl Fn(NodeId, &Peer) -> bool,
        now: BootNanos,
    ) -> Option<NodeId> {
        let rank = |(node, peer): &(NodeId, &Peer)| {
            let Standing { is_connected, is_ready, leases } = peer.standing;
            let runs = (!peer.is_silent, self.is_recent(peer.last_reply, now), !peer.is_stopping);
            (runs, is_connected, !peer.is_last_resort, is_ready, Reverse((leases, *node)))
        };
        self.candidates()
            .filter(|(node, peer)| accepts(*node, peer))
            .max_by_key(rank)
            .map(|(node, _)| node)
    }
}
