//! Shares one response among requests that arrive at about the same time.

use std::sync::Arc;
use std::time::Duration;

use hyper::body::Bytes;
use leasehold_model::Rest;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long a response stays cached. Building a document uses at most a tenth of a core under any
/// load, and a small document is always fresh.
const REST: Rest = Rest::new(9, Duration::from_secs(60));

/// So much of the wait for other members counts as build time. A longer wait is mostly for a member
/// that has just died, and readers then want news.
const WAIT_COUNTED_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub(super) struct Cache(Arc<Mutex<Option<Built>>>);

#[derive(Clone)]
pub(super) struct Built {
    pub(super) body: Bytes,
    pub(super) at: Instant,
}

impl Cache {
    /// Returns the cached response, or awaits `fetch` and builds a new response with its result. That
    /// runs on a blocking thread, so that the listener can keep replying to health probes.
    pub(super) async fn get<Build: FnOnce() -> Option<String> + Send + 'static>(
        &self,
        fetch: impl Future<Output = Build> + Send + 'static,
    ) -> Option<Built> {
        let mut kept = self.0.clone().lock_owned().await;
        if kept.is_some() {
            return kept.clone();
        }
        let cache = self.clone();
        // Build in a separate task, so that clients cannot restart the work by disconnecting.
        let made = tokio::spawn(async move {
            let begun = Instant::now();
            let build = fetch.await;
            let waited = begun.elapsed();
            let text = tokio::task::spawn_blocking(build).await.ok()?;
            *kept = text.map(|text| Built { body: text.into(), at: Instant::now() });
            let took = begun.elapsed() - waited.saturating_sub(WAIT_COUNTED_MAX);
            let until = Instant::now() + REST.after(took);
            tokio::spawn(async move {
                tokio::time::sleep_until(until).await;
                *cache.0.lock().await = None;
            });
            kept.clone()
        });
        made.await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn concurrent_requests_share_one_response_that_is_then_freed() {
        let (cache, made) = (Cache::default(), Arc::new(AtomicU32::new(0)));
        let ask = || {
            let made = made.clone();
            cache.get(async move { move || Some(made.fetch_add(1, Ordering::Relaxed).to_string()) })
        };
        let answers = futures::future::join_all((0..100).map(|_| ask())).await;
        assert!(answers.iter().all(|answer| answer.as_ref().is_some_and(|it| it.body == "0")));
        let freed = async {
            while cache.0.lock().await.is_some() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), freed).await.expect("freed");
        assert_eq!(ask().await.unwrap().body, "1");
    }
}
