//! Limits the harm from a member whose disk was rolled back to a snapshot.
//!
//! Such a member has forgotten entries that it acknowledged, and could elect a leader that lacks
//! them. It can't see that on its own disk. So every member notes how far the others know the log to
//! be committed. Until its own log is that long, it supports no candidate whose log is shorter, itself
//! included. Without a rollback such a candidate could not win anyway.
//!
//! The wait ends when a candidate has the entries, or when every member has answered and none has them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use tokio::sync::watch;

use crate::LogId;

/// A refusal of unsigned data counts for this long, which outlasts the witness's next election.
const REFUSAL_COUNTS_FOR: Duration = Duration::from_secs(15);

/// Why the running members have no working leader, although they are a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingEntries {
    /// No voter that answers has all committed entries.
    NotOnVoters,
    /// This witness has entries that the directors lack, and refuse because they are unsigned.
    Unsigned(NodeId),
}

#[derive(Debug, Default)]
pub(crate) struct RollbackCheck {
    known: Mutex<Known>,
    /// Whether the peers have been asked since the start, or a leader was heard.
    is_informed: watch::Sender<bool>,
    /// On the leader: the name of the last member that had lost entries.
    pub(crate) last_found: watch::Sender<String>,
}

#[derive(Debug, Default)]
struct Known {
    /// The highest index that a leader has called committed, or that a peer has applied.
    committed: u64,
    /// The term of the last committed entry that a leader has named.
    term: u64,
    /// Each peer's own `committed`. It is not passed on, so that the peer can take it back.
    committed_by_peer: BTreeMap<NodeId, u64>,
    /// The witness whose unsigned data was last refused, and when.
    unsigned: Option<(NodeId, BootNanos)>,
}

impl RollbackCheck {
    /// Notes a leader's last committed entry. That of a later term settles which entries exist.
    pub(crate) fn record_leader_commit(&self, commit: LogId) {
        let mut known = self.known();
        if commit.leader_id.term > known.term {
            (known.term, known.committed) = (commit.leader_id.term, commit.index);
        }
        known.committed = known.committed.max(commit.index);
        known.committed_by_peer.clear();
        drop(known);
        self.end_wait();
    }

    /// Notes the reply of `peer` to a query.
    pub(crate) fn record_reply(&self, peer: NodeId, applied: u64, committed: u64) {
        let mut known = self.known();
        known.committed = known.committed.max(applied);
        known.committed_by_peer.insert(peer, committed);
    }

    /// Stops waiting for the entries after `last`, which no member has.
    pub(crate) fn give_up_after(&self, last: u64) {
        self.known().committed = last;
    }

    /// How far the log is committed, without what the peers have only heard of.
    pub(crate) fn committed_first_hand(&self) -> u64 {
        self.known().committed
    }

    pub(crate) fn committed(&self) -> u64 {
        let known = self.known();
        known.committed_by_peer.values().copied().fold(known.committed, u64::max)
    }

    pub(crate) fn record_unsigned(&self, witness: NodeId, now: BootNanos) {
        self.known().unsigned = Some((witness, now));
    }

    /// A director leads, and its entries need no signature.
    pub(crate) fn forget_unsigned(&self) {
        self.known().unsigned = None;
    }

    /// The witness whose data a director has lately refused.
    pub(crate) fn unsigned(&self, now: BootNanos) -> Option<NodeId> {
        let recent = self.known().unsigned.filter(|(_, at)| now.since(*at) < REFUSAL_COUNTS_FOR);
        recent.map(|(witness, _)| witness)
    }

    pub(crate) fn end_wait(&self) {
        self.is_informed.send_replace(true);
    }

    /// Whether a log that ends at `last` lacks committed entries. After a start, this first waits
    /// for the peers' replies.
    pub(crate) async fn is_incomplete(&self, last: Option<LogId>) -> bool {
        drop(self.is_informed.subscribe().wait_for(|is_informed| *is_informed).await);
        last.map_or(0, |id| id.index) < self.committed()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
