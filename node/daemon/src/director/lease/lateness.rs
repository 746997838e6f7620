//! Measures how late the thread that renews leases wakes up.

use std::time::Duration;

use leasehold_model::BootNanos;
use leasehold_node_core::observability::status::{self, Bucket};

/// The upper bounds of the histogram's buckets, in microseconds. One more bucket counts all later
/// wake-ups.
pub(crate) const BUCKETS_US: [u64; 13] =
    [10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000];

const MINUTE_NS: u64 = 60_000_000_000;

/// A histogram of all wake-ups since the daemon started.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lateness {
    max_ns: u64,
    /// The minute (since boot) of the last wake-up, and the maximum lateness in that minute and in
    /// the previous minute.
    recent: (u64, [Duration; 2]),
    pub(crate) sum: Duration,
    pub(crate) counts: [u64; BUCKETS_US.len() + 1],
}

impl Lateness {
    pub(crate) fn count(&mut self, late: Duration, now: BootNanos) {
        let (minute, [last, _]) = self.recent;
        if minute != now.0 / MINUTE_NS {
            self.recent = (now.0 / MINUTE_NS, [Duration::ZERO, last]);
        }
        self.recent.1[0] = self.recent.1[0].max(late);
        self.max_ns = self.max_ns.max(u64::try_from(late.as_nanos()).unwrap_or(u64::MAX));
        self.sum = self.sum.saturating_add(late);
        let class = BUCKETS_US.partition_point(|end| Duration::from_micros(*end) < late);
        self.counts[class] += 1;
    }

    /// The maximum lateness in the last one to two minutes.
    pub(crate) fn recent(&self) -> Duration {
        self.recent.1[0].max(self.recent.1[1])
    }

    /// For `status`: the maximum, and the cumulative count of each bucket.
    pub(crate) fn status(&self) -> status::Lateness {
        let mut sum = 0;
        let up_to = BUCKETS_US.iter().zip(&self.counts).map(|(end, count)| {
            sum += count;
            Bucket { count: sum, le_us: *end }
        });
        let count = self.counts.iter().sum();
        let max_ns = self.max_ns;
        status::Lateness { count, max_ns, up_to: up_to.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_wake_up_is_recent_for_this_minute_and_the_next() {
        let mut lateness = Lateness::default();
        let recent = [9, 1, 2].into_iter().zip(1..).map(|(ms, minute)| {
            lateness.count(Duration::from_millis(ms), BootNanos(minute * MINUTE_NS));
            lateness.recent().as_millis()
        });
        assert_eq!(recent.collect::<Vec<_>>(), [9, 9, 2]);
    }

    #[test]
    fn the_buckets_are_cumulative() {
        let mut lateness = Lateness::default();
        for us in [0, 10, 11, 99_999, 100_001] {
            lateness.count(Duration::from_micros(us), BootNanos(0));
        }
        let status = lateness.status();
        assert_eq!((status.max_ns, status.count), (100_001_000, 5));
        let counts: Vec<u64> = status.up_to.iter().map(|bucket| bucket.count).collect();
        assert_eq!(counts, [2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4]);
    }
}
