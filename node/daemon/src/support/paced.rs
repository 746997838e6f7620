//! A rate-limited watch channel, for threads that need not wake for every Raft log entry.
//!
//! The first change wakes readers at once. Further changes within [`UPDATE_INTERVAL`] cause one
//! more wake-up, so a burst of writes does not wake a dozen threads per write. Only wake-ups are
//! delayed: a read always returns the newest state, which is the state that the lease thread sees.

use leasehold_node_core::lease::member::UPDATE_INTERVAL;
use tokio::sync::watch::error::RecvError;
use tokio::sync::watch::{self, Ref};

/// A [`watch::Receiver`] that wakes at most once per [`UPDATE_INTERVAL`].
#[derive(Debug)]
pub(crate) struct Paced<T> {
    wake: watch::Receiver<()>,
    newest: watch::Receiver<T>,
}

/// Forwards the wake-ups of `source` until it closes or all readers are dropped. A value that
/// `source` has not seen yet counts as a change.
pub(crate) fn paced<T>(source: watch::Receiver<T>) -> Paced<T>
where
    T: Send + Sync + 'static,
{
    let (waker, wake) = watch::channel(());
    let newest = source.clone();
    let mut followed = source;
    tokio::spawn(async move {
        while followed.changed().await.is_ok() && waker.send(()).is_ok() {
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
    });
    Paced { wake, newest }
}

impl<T> Paced<T> {
    /// # Errors
    /// If the sender was dropped.
    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        self.wake.changed().await
    }

    pub(crate) fn borrow(&self) -> Ref<'_, T> {
        self.newest.borrow()
    }

    pub(crate) fn borrow_and_update(&mut self) -> Ref<'_, T> {
        // Clear the wake-up before reading, so that a change in between is not missed.
        self.wake.mark_unchanged();
        self.newest.borrow_and_update()
    }

    /// Whether the value has changed since [`borrow_and_update`](Self::borrow_and_update), even if
    /// the wake-up is still to come.
    pub(crate) fn is_outdated(&self) -> bool {
        self.newest.has_changed().unwrap_or(false)
    }
}

impl<T> Clone for Paced<T> {
    fn clone(&self) -> Self {
        Self { wake: self.wake.clone(), newest: self.newest.clone() }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn the_first_change_wakes_at_once_and_a_burst_wakes_once() {
        let (sender, source) = watch::channel(0);
        let mut paced = paced(source);
        let begun = Instant::now();
        sender.send_replace(1);
        paced.changed().await.unwrap();
        assert_eq!(*paced.borrow_and_update(), 1);
        for number in 2..=100 {
            sender.send_replace(number);
        }
        assert!(paced.is_outdated());
        assert_eq!(*paced.borrow(), 100, "reads are not delayed");
        paced.changed().await.unwrap();
        assert_eq!(*paced.borrow_and_update(), 100);
        assert!(begun.elapsed() >= UPDATE_INTERVAL, "{:?}", begun.elapsed());
        assert!(!paced.is_outdated());
        drop(sender);
        assert!(paced.changed().await.is_err());
    }

    #[tokio::test]
    async fn an_unseen_initial_value_wakes_the_reader() {
        let (sender, source) = watch::channel(0);
        sender.send_replace(1);
        let mut paced = paced(source);
        paced.changed().await.unwrap();
        assert_eq!(*paced.borrow_and_update(), 1);
    }
}
