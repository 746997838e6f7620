//! Sends a leader's heartbeats. A round that confirms the leadership counts as a heartbeat.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::time::Instant;

use super::{Inner, RaftNode};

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
pub(super) async fn run(inner: Weak<Inner>) -> Option<()> {
    let mut leadership = inner.upgrade()?.leadership.clone();
    loop {
        leadership.wait_for(|current| current.is_leader).await.map(drop).ok()?;
        let node = RaftNode { inner: inner.upgrade()? };
        let last = &node.inner.last_round;
        let every = node.timing().round_interval();
        if last.lock().elapsed() >= every {
            last.record();
            // This fails only if Raft has stopped.
            _ = node.engine().raft.trigger().heartbeat().await;
        }
        let pause = node.pause(every.saturating_sub(last.lock().elapsed()));
        drop(node);
        pause.await;
    }
}
