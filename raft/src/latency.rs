//! Histograms of how long consensus takes in this process. Counting takes no lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_model::BootNanos;

use crate::clock::boot_now;

/// The time from a proposal on the leader until it is committed and applied there.
pub static COMMIT: Latency = Latency::new();

/// The time to apply one batch of committed entries.
pub static APPLY: Latency = Latency::new();

/// The upper bounds of the buckets, in microseconds. One more bucket counts all that took longer.
pub const BOUNDS_US: [u64; 11] =
    [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 100_000, 250_000, 1_000_000];

#[derive(Debug)]
pub struct Latency {
    counts: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl Latency {
    const fn new() -> Self {
        Self { counts: [const { AtomicU64::new(0) }; _], sum_us: AtomicU64::new(0) }
    }

    pub(crate) fn count(&self, took: Duration) {
        let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.counts[BOUNDS_US.partition_point(|end| *end < took)].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(took, Ordering::Relaxed);
    }

    /// Returns the count of each bucket (not cumulative), and the sum of all samples.
    #[must_use]
    pub fn read(&self) -> ([u64; BOUNDS_US.len() + 1], Duration) {
        let counts = self.counts.each_ref().map(|count| count.load(Ordering::Relaxed));
        (counts, Duration::from_micros(self.sum_us.load(Ordering::Relaxed)))
    }
}

/// How long this member's disk takes for a write of the log.
pub static LOG_SYNC: LastSync = LastSync { begun: AtomicU64::new(0), took: AtomicU64::new(0) };

/// The duration of the latest write. Members' disks are usually alike, so timeouts that wait for
/// another member's disk grow with it.
#[derive(Debug)]
pub struct LastSync {
    /// When the current write began, in nanoseconds since boot. 0 between writes.
    begun: AtomicU64,
    took: AtomicU64,
}

impl LastSync {
    /// A longer write was a stall, and says nothing about the next write.
    const LONGEST: Duration = Duration::from_secs(2);

    pub(crate) fn measure<T>(&self, write: impl FnOnce() -> T) -> T {
        let begun = boot_now().0;
        self.begun.store(begun, Ordering::Relaxed);
        let result = write();
        self.took.store(boot_now().0.saturating_sub(begun), Ordering::Relaxed);
        self.begun.store(0, Ordering::Relaxed);
        result
    }

    /// Whether the current write has taken more than two seconds.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.recent() > Self::LONGEST
    }

    /// The duration of the last write, up to two seconds, or of the current write if that is longer.
    pub fn recent(&self) -> Duration {
        let took = Duration::from_nanos(self.took.load(Ordering::Relaxed)).min(Self::LONGEST);
        match self.begun.load(Ordering::Relaxed) {
            0 => took,
            begun => took.max(boot_now().since(BootNanos(begun))),
        }
    }
}
