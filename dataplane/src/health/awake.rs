//! Timeouts that survive a pause of this machine.
//!
//! After the whole machine pauses, as in a VM migration, every check's timer has expired and all
//! real servers would be marked down at once. So a timeout is split into parts, and a pause of any
//! length uses up only one part.

use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

const PARTS: u32 = 8;

/// Runs `step` with a timeout of `limit`, and returns `None` on timeout. A pause of the machine
/// uses up at most one of the timeout's `PARTS` parts.
pub(super) async fn within<T>(limit: Duration, step: impl Future<Output = T>) -> Option<T> {
    let mut step = pin!(step);
    for _ in 0..PARTS {
        if let Ok(done) = timeout(limit / PARTS, step.as_mut()).await {
            return Some(done);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Instant;

    use tokio::sync::oneshot;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(800);

    #[tokio::test]
    async fn a_step_that_never_ends_times_out_at_the_limit() {
        let begun = Instant::now();
        assert_eq!(within(LIMIT, std::future::pending::<()>()).await, None);
        assert!(begun.elapsed() >= LIMIT);
    }

    #[tokio::test]
    async fn a_result_that_arrives_soon_after_a_long_pause_counts() {
        let (sender, receiver) = oneshot::channel();
        let stop = async {
            // The timer is set by now. Block the runtime for three times the limit.
            tokio::task::yield_now().await;
            let (_open, never) = mpsc::channel::<()>();
            let _ = never.recv_timeout(LIMIT * 3);
            let _ = timeout(LIMIT / 4, std::future::pending::<()>()).await;
            sender.send(7)
        };
        let (received, sent) = tokio::join!(within(LIMIT, receiver), stop);
        assert_eq!((received, sent), (Some(Ok(7)), Ok(())));
    }
}
