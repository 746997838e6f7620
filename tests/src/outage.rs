//! Limits on outages. On a busy machine the observer pauses too, and a VIP that nobody asks for is
//! not known to be down.

use std::time::Duration;

use leasehold_lab::{Observation, Outage, nanos};

/// The length of `outage` in milliseconds, without the observer's longest pause in it.
pub fn proven_ms(outage: &Outage) -> f64 {
    outage.length_ns.saturating_sub(outage.probe_gap_ns) as f64 / 1e6
}

/// Asserts that from `since_ns` on, no VIP was down for `limit` beyond a pause of the observer. Every
/// gap is judged, so a long pause does not hide a shorter outage.
#[track_caller]
pub fn assert_outages_below(seen: &Observation, since_ns: u64, limit: Duration) {
    for (vip, record) in &seen.records {
        assert!(!record.replies.is_empty(), "{vip} never answered");
        let replies = || record.replies.iter().map(|reply| reply.received_ns);
        for (from, until) in replies().zip(replies().skip(1).chain([seen.ended_ns])) {
            let length = until.saturating_sub(from);
            if until >= since_ns && length >= nanos(limit) {
                let down = Duration::from_nanos(length - seen.probe_gap_ns(*vip, from, until));
                assert!(down < limit, "{vip} was down for {down:?}, and the limit is {limit:?}");
            }
        }
    }
}
