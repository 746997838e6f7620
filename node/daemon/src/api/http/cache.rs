//! Shares one response among requests that arrive at about the same time.

use std::sync::Arc;

use hyper::body::Bytes;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A response stays cached for its build time multiplied by this factor. Building a document
/// therefore uses at most a tenth of a core under any load, and a small document is always fresh.
const CACHE_FACTOR: u32 = 9;

#[derive(Clone, Default)]
pub(super) struct Cache(Arc<Mutex<Option<Bytes>>>);

impl Cache {
    /// Returns the cached response, or builds a new response with `make`. `None` if `make` fails.
    pub(super) async fn get(
        &self,
        make: impl Future<Output = Option<String>> + Send + 'static,
    ) -> Option<Bytes> {
        let mut kept = self.0.clone().lock_owned().await;
        if kept.is_some() {
            return kept.clone();
        }
        let cache = self.clone();
        // Build in a separate task, so that clients cannot restart the work by disconnecting.
        let made = tokio::spawn(async move {
            let begun = Instant::now();
            *kept = make.await.map(Bytes::from);
            let until = Instant::now() + begun.elapsed() * CACHE_FACTOR;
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
            cache.get(async move { Some(made.fetch_add(1, Ordering::Relaxed).to_string()) })
        };
        let answers = futures::future::join_all((0..100).map(|_| ask())).await;
        assert!(answers.iter().all(|answer| answer.as_deref() == Some(b"0")));
        let freed = async {
            while cache.0.lock().await.is_some() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(30), freed).await.expect("freed");
        assert_eq!(ask().await.as_deref(), Some(&b"1"[..]));
    }
}
