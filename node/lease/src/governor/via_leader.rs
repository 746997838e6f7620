//! In a cluster that still renews with the leader, a new leader asks the voters about its predecessors.

use leasehold_model::BootNanos;
use leasehold_raft::clock::boot_now;
use leasehold_raft::lease::Timing;
use leasehold_raft::lease::via_leader::{LastAcknowledged, takeover};
use leasehold_raft::node::RaftNode;

/// The voters' replies about the leaders before `term`.
pub(super) struct Takeover {
    pub(super) term: u64,
    /// No earlier leader can have been confirmed after this instant.
    pub(super) latest: BootNanos,
    /// The earliest instant at which a voter lost its leader. Used only for the journal.
    pub(super) earliest: BootNanos,
}

pub(super) async fn takeover_bound(raft: RaftNode, timing: Timing) -> Option<Takeover> {
    let begun = boot_now();
    loop {
        let asked = raft.ask_last_acknowledged().await.ok()?;
        let answers = asked.answers.iter().map(|reply| {
            (reply.node, LastAcknowledged { ago: reply.ago, received_at: reply.received_at })
        });
        if let Some(latest) = takeover(&timing, &asked.voter_sets, &answers.collect()) {
            let each = asked.answers.iter().map(|reply| reply.received_at.before(reply.ago));
            return Some(Takeover {
                term: asked.term,
                latest,
                earliest: each.fold(latest, Ord::min),
            });
        }
        // Give up after one ttl. The replies only shorten the new leader's wait, which is over by
        // then.
        if boot_now().since(begun) > raft.timing().ttl {
            return None;
        }
    }
}
