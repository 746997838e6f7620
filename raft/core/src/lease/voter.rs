//! The voter's half of the lease protocol: makes promises, and waits them out after a revocation.

use std::collections::{BTreeMap, VecDeque};

use leasehold_model::{BootNanos, NodeId};

use super::Timing;
use crate::state::Revocations;

/// A voter's promises. They are kept in memory only.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Voter {
    /// Every node counts as having got a promise at this time.
    started: BootNanos,
    /// When each node last got a promise.
    promised: BTreeMap<NodeId, BootNanos>,
    revocations: Revocations,
    /// The timing with the longest ttl that a node may be using.
    timing: Timing,
    /// The revocations that are not waited out yet, oldest first. Each has the time of the last
    /// promise that was made without knowing of the revocation.
    waits: VecDeque<(u64, BootNanos)>,
    waited: u64,
}

impl Voter {
    /// Call this only once the daemon has applied its own start. With an earlier state, the voter
    /// might not know of a revocation that it had waited out before a restart.
    #[must_use]
    pub fn new(revocations: &Revocations, longest_timing: Timing, now: BootNanos) -> Self {
        Self {
            started: now,
            promised: BTreeMap::new(),
            revocations: revocations.clone(),
            timing: longest_timing,
            waits: [(revocations.last(), now)].into(),
            waited: 0,
        }
    }

    /// Handles a newly applied state.
    pub fn handle_applied(&mut self, revocations: &Revocations, longest_timing: Timing) {
        self.timing = longest_timing;
        if *revocations == self.revocations {
            return;
        }
        let is_concerned = |node: NodeId| revocations.of(node) != self.revocations.of(node);
        let concerned = self.promised.iter().filter(|(node, _)| is_concerned(**node));
        let last_promise = concerned.map(|(_, at)| *at).fold(self.started, Ord::max);
        self.waits.push_back((revocations.last(), last_promise));
        self.revocations.clone_from(revocations);
    }

    /// Records a promise to `node`. Call this before the promise is sent.
    pub fn promise(&mut self, node: NodeId, now: BootNanos) {
        self.promised.insert(node, now);
    }

    /// The [`must_know`](super::Promise::must_know) of a promise to `node`.
    #[must_use]
    pub fn must_know(&self, node: NodeId) -> u64 {
        self.revocations.of(node)
    }

    /// Ends the waits that are over.
    pub fn handle_timeout(&mut self, now: BootNanos) {
        let is_over = |(_, promised): &mut (u64, BootNanos)| self.timing.expiry(*promised) <= now;
        while let Some((index, _)) = self.waits.pop_front_if(is_over) {
            self.waited = index;
        }
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        self.waits.front().map(|(_, promised)| self.timing.expiry(*promised))
    }

    /// See [`Clearance::waited`](super::Clearance::waited).
    #[must_use]
    pub fn waited(&self) -> u64 {
        self.waited
    }
}
