//! Reads the outages that the cluster has recorded.

use std::time::{SystemTime, UNIX_EPOCH};

use leasehold_lab::cluster::MemberCli;
use leasehold_lab::{nanos, now_ns};
use serde_json::Value;

use crate::history::{Precision, RecordedOutage};

/// The grants and lapses in a member's events. `None` if the member does not reply.
pub(super) fn outages(desk: &MemberCli) -> Option<Vec<RecordedOutage>> {
    let text = desk.cli(&["events", "--json"]).ok()?;
    let wall_clock_ahead_ns = nanos(SystemTime::now().duration_since(UNIX_EPOCH).ok()?) - now_ns();
    let outage = |line| {
        let event: Value = serde_json::from_str(line).ok()?;
        if event["kind"] != "lapsed" && !(event["kind"] == "moved" && event["to"].is_string()) {
            return None;
        }
        let length_ms = event["silent_ms"].as_u64().or(event["closed_ms"].as_u64());
        Some(RecordedOutage {
            at_ns: (event["at_unix_ms"].as_u64()? * 1_000_000).saturating_sub(wall_clock_ahead_ns),
            instances: serde_json::from_value(event["instances"].clone()).ok()?,
            epoch: event["epoch"].as_u64(),
            length_ns: length_ms.map(|ms| ms * 1_000_000),
            // Earlier versions give no precision.
            precision: serde_json::from_value(event["precision"].clone())
                .unwrap_or(Precision::About),
        })
    };
    Some(text.lines().filter_map(outage).collect())
}
