//! Sleeping until an optional deadline.

use leasehold_dataplane::fence::boot_now;
use leasehold_model::BootNanos;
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
