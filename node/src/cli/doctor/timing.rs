//! Compares the cluster's timing with what its members measure.

use leasehold_node_core::survey::Survey;
use leasehold_raft::identity::Settings;
use leasehold_raft::lease::Timing;

use super::Finding;

const CHECK: &str = "timing";

pub(super) fn examine(survey: &Survey, settings: &Settings) -> Option<Finding> {
    let timing: Timing = serde_json::from_value(settings.timing.clone()).ok()?;
    let ([round_trip, sync, late], bears) = (survey.worst(), survey.bears());
    let gap = survey.gap().map(|gap| format!(" ({gap})")).unwrap_or_default();
    let measured = format!(
        "round trips up to {round_trip:.1?}, syncs {sync:.1?}, lateness {late:.1?}{gap}: this site \
         bears the profile {bears}, and has {timing}"
    );
    Some(if survey.slack_needed() <= timing.slack {
        Finding::ok(CHECK, measured)
    } else {
        let risk = "the loss of a leader may interrupt VIPs: see `leasehold timing --help`";
        Finding::warning(CHECK, format!("{measured}; {risk}"))
    })
}
