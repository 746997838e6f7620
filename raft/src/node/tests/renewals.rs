//! Gives a test node the [`Liveness`] that a daemon draws from its renewals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use leasehold_raft_core::lease::{Liveness, reached_by_quorum};
use tokio::task::JoinHandle;

use super::links::Wires;
use crate::clock::boot_now;
use crate::node::RaftNode;

const INTERVAL: Duration = Duration::from_millis(25);

struct Renewals {
    raft: RaftNode,
    wires: Arc<Wires>,
    ttl: Duration,
    /// Since when each member has reached no quorum.
    missing: BTreeMap<NodeId, BootNanos>,
}

/// A member fails once it has reached no quorum of the voters for `ttl`.
pub(super) fn spawn(raft: RaftNode, wires: Arc<Wires>, ttl: Duration) -> JoinHandle<()> {
    let mut renewals = Renewals { raft, wires, ttl, missing: BTreeMap::new() };
    renewals.record();
    tokio::spawn(async move {
        loop {
            // Sleeps between two renewals, as a daemon does.
            tokio::time::sleep(INTERVAL).await;
            renewals.record();
        }
    })
}

impl Renewals {
    fn record(&mut self) {
        let liveness = self.liveness(boot_now());
        if *self.raft.liveness().borrow() != liveness {
            self.raft.record_liveness(liveness);
        }
    }

    fn liveness(&mut self, now: BootNanos) -> Liveness {
        let me = self.raft.node();
        let members = self.raft.members();
        let lacks_quorum = |node: &&NodeId| {
            let reply = |voter| self.wires.passes(**node, voter).then_some(());
            reached_by_quorum(&members.voter_sets, reply).is_none()
        };
        let missing = members.voters.keys().chain(members.learners.keys()).filter(lacks_quorum);
        let since = |node: &NodeId| (*node, self.missing.get(node).copied().unwrap_or(now));
        self.missing = missing.map(since).collect();
        let mut failed = self.missing.clone();
        failed.retain(|_, since| now.since(*since) >= self.ttl);
        let has_quorum = !members.voters.is_empty() && !failed.contains_key(&me);
        // Only a voter that has a quorum judges the others.
        if !members.voters.contains_key(&me) || self.missing.contains_key(&me) {
            failed.clear();
        }
        Liveness {
            has_quorum,
            silent: failed.keys().copied().filter(|node| !self.wires.passes(*node, me)).collect(),
            failed,
            // No node holds a lease, so there is nothing to wait out.
            cleared: u64::MAX,
            uses_spare_vote: self.raft.uses_spare_vote(),
            ..Liveness::default()
        }
    }
}
