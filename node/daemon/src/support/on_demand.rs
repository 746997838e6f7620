//! A value that a thread builds only when it is asked, because it changes too often to be published.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};

/// A view does not wait longer for a thread that hangs or has ended.
const ANSWERED_WITHIN: Duration = Duration::from_millis(500);

type Waiting<T> = Vec<oneshot::Sender<Arc<T>>>;

#[derive(Clone, Default)]
pub(crate) struct OnDemand<T> {
    waiting: Arc<Mutex<Waiting<T>>>,
    asked: Arc<Notify>,
}

impl<T> OnDemand<T> {
    /// `None` if the thread does not answer in time.
    pub(crate) async fn get(&self) -> Option<Arc<T>> {
        let (sender, answer) = oneshot::channel();
        self.waiting().retain(|earlier| !earlier.is_closed());
        self.waiting().push(sender);
        self.asked.notify_one();
        tokio::time::timeout(ANSWERED_WITHIN, answer).await.ok()?.ok()
    }

    /// Waits for a question. Cancelling this loses nothing.
    pub(crate) async fn asked(&self) {
        self.asked.notified().await;
    }

    /// Answers all who wait.
    pub(crate) fn answer(&self, value: T) {
        let value = Arc::new(value);
        self.waiting().drain(..).for_each(|reader| drop(reader.send(value.clone())));
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting<T>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
