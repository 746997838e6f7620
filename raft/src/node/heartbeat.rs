//! Sends a leader's heartbeats. A leadership confirmation round counts as a heartbeat, so no extra
//! heartbeats are sent while holders renew often enough.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::{Leadership, Raft};

/// When this node last began a heartbeat or confirmation round.
#[derive(Clone, Debug)]
pub(super) struct LastRound(Arc<Mutex<Instant>>);

impl LastRound {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub(super) fn record(&self) {
        *self.lock() = Instant::now();
    }

    fn lock(&self) -> MutexGuard<'_, Instant> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends heartbeats while this node leads. Returns when Raft stops.
pub(super) async fn run(
    raft: Raft,
    mut leadership: watch::Receiver<Leadership>,
    last: LastRound,
    every: Duration,
) -> Option<()> {
    loop {
        leadership.wait_for(|current| current.is_leader).await.map(drop).ok()?;
        let due = *last.lock() + every;
        if Instant::now() < due {
            tokio::time::sleep_until(due).await;
        } else {
            last.record();
            raft.trigger().heartbeat().await.ok()?;
        }
    }
}
