//! Runs TLS handshakes one step at a time, at a lower priority than other tasks.
//!
//! Handshakes share Raft's runtime, and a step costs about a millisecond. If hundreds of clients
//! connected at once, heartbeats would queue behind them for longer than an election takes.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::Mutex;
use tokio::task::{JoinSet, yield_now};

/// The queue that all handshakes share. The queue has at most one entry per source address, so many
/// connections from one machine cannot delay a member or a member's guard.
#[derive(Clone, Debug, Default)]
pub(super) struct HandshakeQueue {
    all: Arc<Mutex<()>>,
    by_address: Arc<Mutex<HashMap<IpAddr, Arc<Mutex<()>>>>>,
}

impl HandshakeQueue {
    async fn wait(self, from: IpAddr) {
        let own = {
            let mut queues = self.by_address.lock().await;
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            queues.entry(from).or_default().clone()
        };
        let _first = (own.lock().await, self.all.lock().await);
        // Tokio resumes this task only after it has run other tasks and polled sockets and timers.
        yield_now().await;
    }
}

/// One connection's entry in the handshake queue. A separate task does the waiting, so a connection
/// that is not being polled cannot block the queue.
#[derive(Default)]
pub(super) struct HandshakeStep(JoinSet<()>);

impl HandshakeStep {
    /// Ready when the connection may take one handshake step. The next call joins the queue again.
    pub(super) fn poll(
        &mut self,
        queue: &HandshakeQueue,
        from: IpAddr,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        if self.0.is_empty() {
            self.0.spawn(queue.clone().wait(from));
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
    async fn many_handshakes_do_not_starve_other_tasks_or_addresses() {
        let (queue, mut handshakes) = (HandshakeQueue::default(), JoinSet::new());
        for _ in 0..200 {
            let (queue, mut step) = (queue.clone(), HandshakeStep::default());
            handshakes.spawn(poll_fn(move |cx| step.poll(&queue, [192, 0, 2, 1].into(), cx)));
        }
        // Let all 200 tasks join the queue.
        for _ in 0..20 {
            yield_now().await;
        }
        let mut guard = HandshakeStep::default();
        poll_fn(|cx| guard.poll(&queue, [192, 0, 2, 2].into(), cx)).await;
        while handshakes.try_join_next().is_some() {}
        assert!(handshakes.len() > 100, "{} handshakes are left", handshakes.len());
        while !handshakes.is_empty() {
            yield_now().await;
            let steps = std::iter::from_fn(|| handshakes.try_join_next()).count();
            assert!(steps <= 5, "{steps} steps in a row");
        }
    }
}
