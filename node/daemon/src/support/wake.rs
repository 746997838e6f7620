//! Sleeping until a deadline, and waking other threads.

use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_model::BootNanos;
use tokio::sync::watch;
use tokio::time::Instant;

/// Sleeps until `instant`, or for ever if it is `None`.
pub(crate) async fn at(instant: Option<Instant>) {
    match instant {
        Some(instant) => tokio::time::sleep_until(instant).await,
        None => std::future::pending().await,
    }
}

/// Like [`at`], for an instant of `CLOCK_BOOTTIME`.
pub(crate) async fn at_boot(instant: Option<BootNanos>) {
    match instant {
        Some(instant) => tokio::time::sleep(instant.since(boot_now())).await,
        None => std::future::pending().await,
    }
}

/// Sleeps for at most `interval`. All polls that use this fall on the same instants, as those of an
/// idle Raft do, and so share one wake-up.
pub(crate) async fn at_next_poll(interval: Duration) {
    at_boot(Some(boot_now().next_multiple_of(interval))).await;
}

/// Publishes `value`, and wakes the readers only if it differs.
pub(crate) fn if_changed<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|known| std::mem::replace(known, value) != *known);
}
