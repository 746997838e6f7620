//! Measures how late the lease renewal thread woke up, by subtracting two readings of the
//! director's own histogram.

use std::fmt;

use leasehold_lab::{LabError, Result};
use serde_json::Value;

/// One reading of a director's histogram. It covers all wake-ups since the director started.
#[derive(Clone, Debug)]
pub(super) struct Histogram {
    max_ns: u64,
    count: u64,
    /// Cumulative buckets. Each has a lateness in microseconds, and the number of wake-ups that
    /// were no later than that.
    up_to: Vec<(u64, u64)>,
}

/// The lateness of the wake-ups between two readings. The histogram gives only upper bounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Renewals {
    p99_ms: f64,
    max_ms: f64,
    /// True if `max_ms` is only an upper bound. The histogram's exact maximum then dates from
    /// before the first reading.
    at_most: bool,
}

impl Histogram {
    pub(super) fn read(status: &Value) -> Result<Histogram> {
        let late = &status["node"]["lease_thread_late"];
        let read = || {
            let classes = late["up_to"].as_array()?.iter();
            let class =
                |bucket: &Value| Some((bucket["le_us"].as_u64()?, bucket["count"].as_u64()?));
            Some(Histogram {
                max_ns: late["max_ns"].as_u64()?,
                count: late["count"].as_u64()?,
                up_to: classes.map(class).collect::<Option<_>>()?,
            })
        };
        read().ok_or_else(|| {
            LabError::Argument(format!(
                "the status has no valid `lease_thread_late` histogram: {late}"
            ))
        })
    }

    /// The lateness of the wake-ups since `before`; `None` if there were none.
    pub(super) fn since(&self, before: &Histogram) -> Option<Renewals> {
        let all = self.count - before.count;
        let pairs = self.up_to.iter().zip(&before.up_to);
        let gained = pairs.map(|((end, after), (_, before))| (*end, after - before));
        let gained: Vec<(u64, u64)> = gained.collect();
        let max_ms = self.max_ns as f64 / 1e6;
        // Above the last bucket, the only known bound is the overall maximum.
        let end_of = |share: u64| {
            let class = gained.iter().find(|(_, count)| *count >= share);
            class.map_or(max_ms, |(end, _)| *end as f64 / 1e3)
        };
        let at_most = self.max_ns == before.max_ns;
        (all > 0).then(|| Renewals {
            p99_ms: end_of((all * 99).div_ceil(100)),
            max_ms: if at_most { end_of(all) } else { max_ms },
            at_most,
        })
    }
}

impl fmt::Display for Renewals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.at_most { "<= " } else { "" };
        write!(f, "<= {} / {sign}{:.2}", self.p99_ms, self.max_ms)
    }
}

/// Formats a table cell. keepalived has no such figure, and gets a dash.
pub(super) fn format_cell(renewals: Option<Renewals>) -> String {
    renewals.map_or_else(|| "-".to_owned(), |lateness| lateness.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(max_ns: u64, counts: [u64; 3]) -> Histogram {
        let up_to = [10, 100, 1000].into_iter().zip(counts).collect();
        Histogram { max_ns, count: counts[2] + 1, up_to }
    }

    #[test]
    fn only_wake_ups_between_the_two_readings_count() {
        let before = histogram(5_000_000, [50, 60, 61]);
        let after = histogram(5_000_000, [140, 159, 161]);
        let late = after.since(&before).map(|lateness| lateness.to_string());
        assert_eq!(late.as_deref(), Some("<= 0.1 / <= 1.00"));
        let worse = histogram(7_000_000, [140, 159, 160]);
        let late = worse.since(&before).map(|lateness| lateness.to_string());
        assert_eq!(late.as_deref(), Some("<= 0.1 / 7.00"));
        assert_eq!(after.since(&after), None);
    }

    #[test]
    fn a_status_without_the_histogram_is_an_error() {
        assert!(Histogram::read(&serde_json::json!({ "node": { "id": 1 } })).is_err());
    }
}
