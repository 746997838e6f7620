//! Reports the checks' client certificates that expire soon.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::Condition;
use leasehold_node_core::host::check_certificates::{condition, paths};
use leasehold_node_core::lease::report::Fact;
use leasehold_node_lease::ReportSender;
use leasehold_raft::clock::unix_ms;
use leasehold_raft::identity::validity_unix_ms;
use leasehold_raft::state::State;

use crate::support::paced::Paced;
use crate::support::utc::utc;

/// How soon a renewed file counts.
const INTERVAL: Duration = Duration::from_secs(10);

/// Bounds the size of the report.
const REPORTED_MAX: usize = 10;

pub(super) async fn watch(name: String, mut state: Paced<Arc<State>>, report: ReportSender) {
    loop {
        let config = state.borrow_and_update().config.clone();
        let files = Arc::new(paths(&config, &name));
        let mut rounds = tokio::time::interval(INTERVAL);
        let mut is_due = true;
        while Arc::ptr_eq(&config, &state.borrow_and_update().config) {
            tokio::select! {
                changed = state.changed() => if changed.is_err() { return },
                _ = rounds.tick(), if is_due => {
                    is_due = !files.is_empty();
                    let files = files.clone();
                    let found = tokio::task::spawn_blocking(move || expiring(&files)).await;
                    report.send(Fact::ExpiringCertificates(found.unwrap_or_default()));
                }
            }
        }
    }
}

/// A file that can't be read fails its check, which says so.
fn expiring(files: &BTreeSet<String>) -> Vec<Condition> {
    let of = |path: &String| condition(path, &validity_unix_ms(path.as_ref())?, unix_ms(), utc);
    files.iter().filter_map(of).take(REPORTED_MAX).collect()
}
