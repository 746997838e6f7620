//! Computes, from the voters' replies, the latest time at which an earlier leader can have approved
//! a renewal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};

use super::Timing;

/// A voter's answer to "when did you last acknowledge a leader before me?"
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastAcknowledged {
    /// Measured by the voter when it replied. If it never acknowledged a leader, this is the time
    /// since it started.
    pub ago: Duration,
    /// When the reply arrived, by this node's clock. For this node's own reply, when its record was
    /// read.
    pub received_at: BootNanos,
}

/// The latest time, on this node's clock, at which a quorum can have confirmed an earlier leader.
/// `None` until a majority of every voter set has replied.
///
/// `voters` must be the voter sets from **when this node was elected** (two during a membership
/// change). A later set need not intersect the quorums of earlier leaders.
///
/// `answers` must come from voters that had seen this leader's vote when they replied, so that none
/// acknowledges an earlier leader afterwards. This node's own reply is included.
#[must_use]
pub fn takeover(
    timing: &Timing,
    voters: &[BTreeSet<NodeId>],
    answers: &BTreeMap<NodeId, LastAcknowledged>,
) -> Option<BootNanos> {
    let quorum = |set: &BTreeSet<NodeId>| {
        let heard = set.iter().filter(|node| answers.contains_key(node)).count();
        heard > set.len() / 2
    };
    if voters.is_empty() || !voters.iter().all(quorum) {
        return None;
    }
    answers
        .iter()
        .filter(|(node, _)| voters.iter().any(|set| set.contains(node)))
        // Scale `ago` down, because the voter's clock may run faster than ours. The voter replied
        // before `received_at`, so the result is an upper bound.
        .map(|(_, reply)| reply.received_at.before(timing.shrunk(reply.ago)))
        .max()
}

/// A voter's record of the leaders that it acknowledged, from which it computes
/// [`LastAcknowledged`].
///
/// To acknowledge is to reply with success to an append-entries request or a heartbeat. A leader
/// acknowledges itself in each of its rounds, and must record that too. `V` is Raft's vote, which
/// distinguishes leaders within one term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Acknowledgements<V> {
    /// The newest leader acknowledged since the process started, and the time of its last
    /// acknowledgement.
    latest: Option<(V, BootNanos)>,
    /// When an older leader was last acknowledged. The process's start counts as such a time.
    before: BootNanos,
}

impl<V: Ord + Clone> Acknowledgements<V> {
    /// Acknowledgements from before `started` are unknown, so the start time counts as one.
    #[must_use]
    pub fn new(started: BootNanos) -> Self {
        Self { latest: None, before: started }
    }

    /// Call before the acknowledgement is sent.
    pub fn handle_acknowledged(&mut self, leader: &V, now: BootNanos) {
        match &mut self.latest {
            Some((latest, at)) if latest == leader => *at = now,
            Some((latest, _)) if &*latest > leader => self.before = now,
            Some((_, at)) => {
                self.before = self.before.max(*at);
                self.latest = Some((leader.clone(), now));
            }
            None => self.latest = Some((leader.clone(), now)),
        }
    }

    /// How long ago a leader older than `leader` was last acknowledged. Call only after this node
    /// has seen the vote of `leader` or of a later leader.
    #[must_use]
    pub fn ago(&self, leader: &V, now: BootNanos) -> Duration {
        match &self.latest {
            Some((latest, at)) if latest < leader => now.since((*at).max(self.before)),
            Some(_) | None => now.since(self.before),
        }
    }
}
