//! After a change, warns about VIPs that another cluster already serves.

use std::time::Duration;

use leasehold_model::Revision;
use leasehold_node_core::placement::vips_in_use;
use tokio::time::Instant;

use crate::api::grpc::config::apply::Attempt;
use crate::api::grpc::control::ControlService;
use crate::api::grpc::wait::POLL_INTERVAL;

/// How long the response waits for the directors' probes. Later results appear in `status`.
const PROBED_WITHIN: Duration = Duration::from_secs(3);

impl ControlService {
    /// Adds a warning for each VIP that another cluster serves. If `changes_instances` is set, the
    /// change may have added VIPs. In that case, first waits for the directors to probe the new
    /// VIPs.
    pub(crate) async fn warn_of_other_clusters(
        &self,
        attempt: Attempt,
        changes_instances: bool,
    ) -> Attempt {
        let Some(mut answer) = attempt? else { return Ok(None) };
        let (revision, until) =
            (Revision(answer.get_ref().revision), Instant::now() + PROBED_WITHIN);
        loop {
            let (state, reports) = (self.state(), self.view.governor.reports());
            let members = state.members.keys().filter_map(|node| reports.get(*node));
            let reports = members.map(|report| &report.eligibility);
            let is_probing = reports.clone().any(|report| report.probes_other_clusters(revision));
            if !(changes_instances && is_probing) || Instant::now() >= until {
                let warnings =
                    vips_in_use(reports).into_iter().map(|line| format!("warning: {line}"));
                answer.get_mut().warnings.extend(warnings);
                return Ok(Some(answer));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
