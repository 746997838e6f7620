//! Reproducible benchmarks. Where a comparison makes sense, keepalived is measured in the same run.

pub mod adverts;
pub mod balancing;
pub mod checks;
pub mod command;
pub mod connections;
pub mod convergence;
pub mod crowd;
pub mod durability;
pub mod failover;
pub mod flapping;
pub mod headline;
pub mod idle;
pub mod interfaces;
mod jitter;
mod lateness;
mod lease_thread;
pub mod migration;
pub mod overload;
pub mod pair;
pub mod quorum;
pub mod rates;
pub mod real_servers;
pub mod removal;
pub mod renewals;
pub mod rolling;
pub mod steady;
mod usage;
pub mod waiting_clients;
pub mod writes;

use std::time::Duration;

use leasehold_lab::{Result, nanos, now_ns, until};

/// Waits for `span`.
fn wait_out(span: Duration) -> Result<()> {
    let end = now_ns() + nanos(span);
    until("time to pass", span * 2, || (now_ns() >= end).then_some(()))
}

/// Formats the minimum, median and maximum of `values`.
#[must_use]
pub fn spread(values: &[f64]) -> String {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match (sorted.first(), sorted.get(sorted.len() / 2), sorted.last()) {
        (Some(min), Some(median), Some(max)) => format!("{min:.0} / {median:.0} / {max:.0}"),
        _ => "-".to_owned(),
    }
}
