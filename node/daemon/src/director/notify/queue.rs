//! A bounded queue of pending deliveries, which drops the oldest entry when it is full.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use super::Sink;

/// How long the consumer gets for one delivery after the queue is closed.
const LAST_TRY_WITHIN: Duration = Duration::from_secs(1);

/// A queue between two tasks that never blocks the producer.
pub(crate) struct Queue<T> {
    what: &'static str,
    capacity: usize,
    state: Mutex<QueueState<T>>,
    changed: Notify,
}

struct QueueState<T> {
    waiting: VecDeque<T>,
    closed: bool,
    dropped: u64,
}

impl<T> Queue<T> {
    /// `what` names the kind of entry, for log messages.
    pub(super) fn new(what: &'static str, capacity: usize) -> Arc<Self> {
        let line = Mutex::new(QueueState { waiting: VecDeque::new(), closed: false, dropped: 0 });
        Arc::new(Self { what, capacity, state: line, changed: Notify::new() })
    }

    pub(super) fn push(&self, entry: T) {
        let mut line = self.state();
        line.waiting.push_back(entry);
        let full = line.waiting.len() > self.capacity;
        if full {
            line.waiting.pop_front();
            line.dropped += 1;
            Sink::Queue.failed();
        }
        let dropped = line.dropped;
        // Unlock first, so that the consumer never waits for logging.
        drop(line);
        self.changed.notify_one();
        // Log at growing intervals, so that a flood of entries does not flood the log too.
        if full && dropped.is_power_of_two() {
            let what = self.what;
            let capacity = self.capacity;
            tracing::warn!(
                dropped,
                "the {what} queue is full ({capacity} entries); dropping the oldest"
            );
        }
    }

    /// Closes the queue; queued entries can still be taken.
    pub(super) fn close(&self) {
        self.state().closed = true;
        self.changed.notify_one();
    }

    /// Waits for the oldest entry and removes it. `None` once the queue is closed and empty.
    pub(crate) async fn pop(&self) -> Option<T> {
        loop {
            {
                let mut line = self.state();
                if let Some(entry) = line.waiting.pop_front() {
                    return Some(entry);
                }
                if line.closed {
                    return None;
                }
            }
            self.changed.notified().await;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state().waiting.is_empty()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state().closed
    }

    /// Runs `work`, but abandons it shortly after the queue is closed. Otherwise a slow delivery
    /// would hold up the task that closed the queue.
    pub(super) async fn run_unless_closed<Done>(
        &self,
        work: impl Future<Output = Done>,
    ) -> Option<Done> {
        let over = async {
            self.closed().await;
            tokio::time::sleep(LAST_TRY_WITHIN).await;
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = over => None,
        }
    }

    /// Sleeps for `pause`, or until the queue is closed.
    pub(super) async fn sleep(&self, pause: Duration) {
        let _ = tokio::time::timeout(pause, self.closed()).await;
    }

    /// Resolves when the queue is closed. Only the consumer may call this method. The method may
    /// consume a wake-up meant for `pop`. That is harmless, because `pop` checks the queue before
    /// waiting.
    async fn closed(&self) {
        while !self.is_closed() {
            self.changed.notified().await;
        }
    }

    fn state(&self) -> MutexGuard<'_, QueueState<T>> {
        // Ignore poisoning: no code can panic in the middle of an update.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
