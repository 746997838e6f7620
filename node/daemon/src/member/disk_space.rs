//! Reserves disk space for the log, and reports to the leader when the disk is full.

use std::path::Path;
use std::time::Duration;

use leasehold_node_core::lease::report::Fact;
use leasehold_node_lease::ReportSender;
use leasehold_raft::store::DiskReserve;

use crate::support::thread;
use crate::support::timer::Ticker;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts a thread that polls the disk space, so that a stalled disk blocks no other work.
pub(crate) fn watch(store: &Path, report: ReportSender) -> anyhow::Result<()> {
    let reserve = DiskReserve::open(store)?;
    thread::spawn("disk-reserve", move || async move {
        let mut polls = Ticker::new(POLL_INTERVAL);
        loop {
            polls.tick().await;
            let full = reserve.top_up().unwrap_or_else(|error| {
                Some(format!("cannot reserve space for the Raft log: {error}"))
            });
            if report.send(Fact::DiskFull(full.clone())) {
                log_change(full.as_deref());
            }
        }
    })?;
    Ok(())
}

fn log_change(full: Option<&str>) {
    match full {
        Some(why) => {
            tracing::warn!("the disk is full, and the configuration can't be changed: {why}")
        }
        None => tracing::info!("the disk has enough free space again"),
    }
}
