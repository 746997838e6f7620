//! Reports a witness that has the directors' secret. The witness keeps running: an exit would cost
//! the cluster a vote, and leave the secret where it is.

use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_model::{Code, Role};
use leasehold_node_core::report::Fact;
use leasehold_node_lease::ReportSender;

use super::cluster_file::ClusterFile;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn watch(cluster_file: PathBuf, report: ReportSender) {
    loop {
        let path = cluster_file.clone();
        let why = tokio::task::spawn_blocking(move || objection(&path)).await.unwrap_or_default();
        if report.send(Fact::WitnessSecret(why.clone()))
            && let Some(why) = why
        {
            tracing::warn!("{why}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The text includes the remedy, because a leader of an earlier version does not know the code.
fn objection(cluster_file: &Path) -> Option<String> {
    let secret = ClusterFile::read(cluster_file).ok()?.secret().ok()?;
    secret.has_key(Role::Director).then(|| {
        let remedy = Code::WitnessSecret.remedy();
        format!("this witness has the directors' secret, so it could join as a director; {remedy}")
    })
}
