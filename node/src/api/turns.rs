//! Lets TLS handshakes proceed one step at a time, after whatever else is ready to run.
//!
//! Handshakes share Raft's runtime, and a step costs about a millisecond. If hundreds of clients
//! connected at once, heartbeats would queue behind them for longer than an election takes.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::Mutex;
use tokio::task::{JoinSet, yield_now};

/// The queue that all handshakes share.
#[derive(Clone, Debug, Default)]
pub(super) struct Turns(Arc<Mutex<()>>);

/// One connection's place in the queue. A task waits there, so a connection that is no longer polled
/// holds nobody up.
#[derive(Default)]
pub(super) struct Turn(JoinSet<()>);

impl Turn {
    /// Ready when the connection may take one step. The call after that queues again.
    pub(super) fn poll(&mut self, turns: &Turns, cx: &mut Context<'_>) -> Poll<()> {
        if self.0.is_empty() {
            let queue = turns.0.clone();
            self.0.spawn(async move {
                let _first = queue.lock().await;
                // Tokio resumes this after it has run other tasks and polled sockets and timers.
                yield_now().await;
            });
        }
        ready!(self.0.poll_join_next(cx));
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_the_steps_of_a_crowd() {
        let (turns, mut crowd) = (Turns::default(), JoinSet::new());
        for _ in 0..200 {
            let (turns, mut turn) = (turns.clone(), Turn::default());
            crowd.spawn(poll_fn(move |cx| turn.poll(&turns, cx)));
        }
        while !crowd.is_empty() {
            yield_now().await;
            let steps = std::iter::from_fn(|| crowd.try_join_next()).count();
            assert!(steps <= 5, "{steps} steps in a row");
        }
    }
}
