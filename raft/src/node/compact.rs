//! Replaces the log with a snapshot when the log has grown large in bytes. openraft's own policy
//! counts only entries.

use std::time::Duration;

use leasehold_model::Backoff;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::Fatal;
use tokio::sync::watch;

use super::Raft;
use crate::TypeConfig;

/// Gives the snapshot time to be written, and slightly lagging members time to fetch the entries.
const PAUSE: Duration = Duration::from_secs(2);
const SNAPSHOT_RETRY: Backoff = Backoff::new(PAUSE, Duration::from_secs(64));
/// The most pauses to wait for a member that is still fetching the entries.
const WAITS: usize = 30;

/// `due` receives the index up to which the log should be purged.
pub(super) async fn run(
    raft: Raft,
    mut due: watch::Receiver<u64>,
) -> Result<(), Fatal<TypeConfig>> {
    let covered = || raft.data_metrics().borrow_watched().snapshot.map(|id| id.index);
    while due.changed().await.is_ok() {
        let index = *due.borrow_and_update();
        // The trigger does nothing while an older snapshot is being built, or the disk is full.
        for pause in SNAPSHOT_RETRY.delays().take_while(|_| covered() < Some(index)) {
            raft.trigger().snapshot().await?;
            tokio::time::sleep(pause).await;
        }
        // Delay the purge. On a slow link, sending a lagging member the rest of the log is faster
        // than sending a snapshot.
        for _ in (0..WAITS).take_while(|_| is_being_fetched(&raft, index)) {
            tokio::time::sleep(PAUSE).await;
        }
        raft.trigger().purge_log(index).await?;
        tracing::info!(index, "a snapshot has replaced the Raft log up to this index");
    }
    Ok(())
}

/// Whether this node leads, and a responding member still lacks the entry at `index`.
fn is_being_fetched(raft: &Raft, index: u64) -> bool {
    let metrics = raft.data_metrics().borrow_watched().clone();
    let last_reply = |node| metrics.heartbeat.as_ref()?.get(node).copied()?;
    metrics.replication.iter().flatten().any(|(node, matched)| {
        matched.map(|id| id.index) < Some(index)
            && last_reply(node).is_some_and(|at| at.into_inner().elapsed() < PAUSE)
    })
}
