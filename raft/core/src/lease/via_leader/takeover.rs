//! Computes, from the voters' replies, the latest time at which an earlier leader can have approved
//! a renewal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};

use crate::lease::Timing;

/// A voter's answer to "when did you last acknowledge a leader before me?"
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastAcknowledged {
    /// Measured by the voter when it replied. A voter that never acknowledged a leader reports the
    /// time since its own start.
    pub ago: Duration,
    /// When the reply arrived, by this node's clock. This node's own reply counts as arriving when
    /// its record of acknowledgements is read.
    pub received_at: BootNanos,
}

/// The latest time, on this node's clock, at which a quorum can have confirmed an earlier leader.
/// `None` until a majority of every voter set has replied.
///
/// `voters` must be the voter sets from **when this node was elected** (two during a membership
/// change). A later set need not intersect the quorums of earlier leaders.
///
/// Each voter in `answers` must have seen this leader's vote before replying. Otherwise the voter
/// could still acknowledge an earlier leader afterwards. `answers` includes this node's own reply.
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

/// Records when a voter acknowledged each leader. The voter computes [`LastAcknowledged`] from this
/// record.
///
/// To acknowledge is to reply with success to an append-entries request or a heartbeat. A leader
/// acknowledges itself in each of its rounds, and must record that too. `V` is Raft's vote, which
/// distinguishes leaders within one term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Acknowledgements<V> {
    /// The newest leader that this process has acknowledged, and when that leader was last
    /// acknowledged.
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
