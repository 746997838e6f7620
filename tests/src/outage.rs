//! Limits on outages. On a busy machine the observer pauses too, and a VIP that nobody asks for is
//! not known to be down.

use std::time::Duration;

use leasehold_lab::cluster::Cluster;
use leasehold_lab::{Observation, Outage, Result, nanos};
use serde_json::Value;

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

/// Waits until `member` has an event with `text`, whose outage matches the one that a client has
/// `seen`. `pause` is how long that client may have been late.
pub fn wait_for_recorded_outage(
    cluster: &Cluster,
    member: usize,
    text: &str,
    (seen, pause): (Duration, Duration),
) -> Result<Value> {
    let tolerance = seen / 10 + pause * 2 + Duration::from_millis(350);
    let matches = |event: &Value| {
        let ms = event["silent_ms"].as_u64().or(event["closed_ms"].as_u64());
        ms.is_some_and(|ms| Duration::from_millis(ms).abs_diff(seen) <= tolerance)
    };
    let find = |this: &Cluster| {
        let events = this.cli(member, &["events", "--json"]).ok()?;
        let lines = events.lines().filter(|line| line.contains(text));
        lines.filter_map(|line| serde_json::from_str(line).ok()).rfind(matches)
    };
    cluster
        .wait_for(&format!("the record of an outage of {seen:?}"), find)
        .inspect_err(|_| eprintln!("{}", cluster.cli(member, &["events"]).unwrap_or_default()))
}

/// The longest outage in `seen`, and the observer's longest pause in it.
pub fn longest_outage(seen: &Observation) -> (Duration, Duration) {
    let Outage { length_ns, probe_gap_ns, .. } = seen.worst_outage(0).expect("an outage");
    (Duration::from_nanos(length_ns), Duration::from_nanos(probe_gap_ns))
}
