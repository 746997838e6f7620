//! Sends a leader's heartbeats. A round that confirms its leadership counts as one, so an idle
//! leader whose holders renew often enough sends no others.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::{Leadership, Raft};

/// When this node last began a round to its followers.
#[derive(Clone, Debug)]
pub(super) struct LastRound(Arc<Mutex<Instant>>);

impl LastRound {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub(super) fn note(&self) {
        *self.lock() = Instant::now();
    }

    fn lock(&self) -> MutexGuard<'_, Instant> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends when consensus does.
pub(super) async fn run(
    raft: Raft,
    mut leadership: watch::Receiver<Leadership>,
    last: LastRound,
    every: Duration,
) -> Option<()> {
    loop {
        leadership.wait_for(|one| one.is_leader).await.map(drop).ok()?;
        let due = *last.lock() + every;
        if Instant::now() < due {
            tokio::time::sleep_until(due).await;
        } else {
            last.note();
            raft.trigger().heartbeat().await.ok()?;
        }
    }
}
