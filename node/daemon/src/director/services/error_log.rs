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
    pub(super) fn handle_failures(&mut self, table: &Table, failures: Failures) {
        for (key, why) in failures.iter().filter(|(key, why)| self.failures.get(key) != Some(why)) {
            let name = key.name(table.get(key).and_then(|service| service.port_set.as_ref()));
            tracing::error!("{name} can't be served: {why}");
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
    let named = |(key, why)| {
        let service = table.get(key)?;
        Some((service.group, format!("{}: {why}", service.name(*key))))
    };
    failures.iter().rev().filter_map(named).collect()
}
