//! Logs each error of the balancer once, although every reconcile meets it again.

use std::collections::BTreeMap;

use leasehold_dataplane::Failures;
use leasehold_dataplane::service::Table;
use leasehold_model::GroupId;

#[derive(Default)]
pub(super) struct ErrorLog {
    failures: Failures,
    global_error: Option<String>,
    sysctl_warnings: Vec<String>,
}

impl ErrorLog {
    pub(super) fn handle_failures(&mut self, failures: Failures) {
        for (key, why) in failures.iter().filter(|(key, why)| self.failures.get(key) != Some(why)) {
            tracing::error!("{key} can't be served: {why}");
        }
        self.failures = failures;
    }

    /// An error that affects all services.
    pub(super) fn handle_global_error(&mut self, why: Option<String>) {
        if let Some(why) = why.as_ref().filter(|why| self.global_error.as_ref() != Some(*why)) {
            tracing::error!("{why}");
        }
        self.global_error = why;
    }

    pub(super) fn handle_sysctl_warnings(&mut self, warnings: Vec<String>) {
        for new in warnings.iter().filter(|why| !self.sysctl_warnings.contains(why)) {
            tracing::warn!("{new}");
        }
        self.sysctl_warnings = warnings;
    }
}

/// The first failure of each group.
pub(super) fn by_group(table: &Table, failures: &Failures) -> BTreeMap<GroupId, String> {
    let named = |(key, why)| Some((table.get(key)?.group, format!("{key}: {why}")));
    failures.iter().rev().filter_map(named).collect()
}
