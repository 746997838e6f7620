//! Limits the harm from a member whose disk was rolled back to a snapshot.
//!
//! Such a member has forgotten entries that it acknowledged, and could elect a leader that lacks
//! them. It can't see that on its own disk. So every member notes how far the others know the log to
//! be committed. Until its own log is that long, it supports no candidate whose log is shorter, itself
//! included. Without a rollback such a candidate could not win anyway.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

use crate::LogId;

#[derive(Debug, Default)]
pub(crate) struct RollbackCheck {
    committed: AtomicU64,
    /// Whether the peers have been asked since the start, or a leader was heard.
    is_informed: watch::Sender<bool>,
    /// On the leader: the name of the last member that had lost entries.
    pub(crate) last_found: watch::Sender<String>,
}

impl RollbackCheck {
    /// Notes that the log is committed up to `index`. Returns whether that is news.
    pub(crate) fn record_committed(&self, index: u64) -> bool {
        self.committed.fetch_max(index, Ordering::Relaxed) < index
    }

    pub(crate) fn end_wait(&self) {
        self.is_informed.send_replace(true);
    }

    /// Whether a log that ends at `last` lacks committed entries. After a start, this first waits
    /// for the peers' replies.
    pub(crate) async fn is_incomplete(&self, last: Option<LogId>) -> bool {
        drop(self.is_informed.subscribe().wait_for(|is_informed| *is_informed).await);
        last.map_or(0, |id| id.index) < self.committed.load(Ordering::Relaxed)
    }
}
