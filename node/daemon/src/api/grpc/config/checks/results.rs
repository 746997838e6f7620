//! After a change, warns of what the directors found when they checked it: VIPs that another
//! cluster serves, and virtual servers that can't be served.

use leasehold_model::{Code, Config, MemberReport, Revision};
use leasehold_node_core::observability::cluster_health::{Collector, ListedCondition};
use leasehold_node_core::placement::timers::CHECKED_WITHIN;
use leasehold_node_core::placement::vips_in_use;
use tokio::time::Instant;

use super::forwarding;
use crate::api::grpc::config::ConfigService;
use crate::api::grpc::wait::POLL_INTERVAL;

/// The maximum number of warnings about virtual servers.
const WARNINGS_MAX: usize = 4;

/// The checks that a response waits for. Later results appear in `status`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Awaited {
    other_clusters: bool,
    services: bool,
}

impl Awaited {
    /// Most changes wait for nothing, so that a stream of edits stays fast.
    pub(crate) fn of(before: &Config, after: &Config) -> Self {
        let services = (before.virtual_servers.is_empty() && !after.virtual_servers.is_empty())
            || !forwarding::newly_needed(before, after).is_empty();
        Self { other_clusters: before.instances != after.instances, services }
    }

    fn is_pending(self, report: &MemberReport, revision: Revision) -> bool {
        (self.other_clusters && report.probes_other_clusters(revision))
            || (self.services && report.services_checked.is_some_and(|checked| checked < revision))
    }
}

impl ConfigService {
    pub(crate) async fn warn_of_results(
        &self,
        revision: Revision,
        awaited: Awaited,
    ) -> Vec<String> {
        let until = Instant::now() + CHECKED_WITHIN;
        loop {
            let state = self.state();
            let reports = self.view.governor.reports();
            let reports = state.members.iter().filter_map(|(node, member)| {
                Some((member.name.as_str(), &reports.get(*node)?.content))
            });
            let is_pending = reports.clone().any(|(_, own)| awaited.is_pending(own, revision));
            if !is_pending || Instant::now() >= until {
                let in_use = vips_in_use(reports.clone().map(|(_, report)| report));
                let failed = failed_services(reports, revision);
                let lines = in_use.into_iter().chain(failed.iter().map(ListedCondition::line));
                return lines.map(|line| format!("warning: {line}")).collect();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn failed_services<'a>(
    reports: impl Iterator<Item = (&'a str, &'a MemberReport)>,
    revision: Revision,
) -> Vec<ListedCondition> {
    let mut found = Collector::default();
    for (name, report) in reports.filter(|(_, report)| report.services_checked >= Some(revision)) {
        for (instance, condition) in report.conditions.iter() {
            if condition.code == Code::BalancingFailed {
                found.add(Some(name), instance, condition.clone());
            }
        }
    }
    found.into_list().into_iter().take(WARNINGS_MAX).collect()
}
