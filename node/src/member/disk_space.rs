//! Reserves disk space for the log, and reports to the leader when the disk is full.

use std::path::Path;
use std::time::Duration;

use leasehold_model::Eligibility;
use leasehold_raft::store::DiskReserve;
use tokio::sync::watch;

use crate::support::thread;

const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Starts a thread that polls the disk space, so that a stalled disk blocks no other work.
pub(crate) fn watch(store: &Path, eligibility: watch::Sender<Eligibility>) -> anyhow::Result<()> {
    let reserve = DiskReserve::open(store)?;
    thread::spawn("room", move || async move {
        loop {
            let full = reserve.keep().unwrap_or_else(|error| {
                Some(format!("cannot reserve space for the Raft log: {error}"))
            });
            eligibility.send_if_modified(|report| {
                let changed = report.full != full;
                if changed {
                    tell(full.as_deref());
                    report.full = full;
                }
                changed
            });
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    })?;
    Ok(())
}

fn tell(full: Option<&str>) {
    match full {
        Some(why) => {
            tracing::warn!("the disk is full, and the configuration can't be changed: {why}")
        }
        None => tracing::info!("the disk has enough free space again"),
    }
}
