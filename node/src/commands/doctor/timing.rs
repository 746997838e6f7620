//! Compares the cluster's timing with what its members measure.

use leasehold_node_core::changes::timing_measurement::TimingMeasurement;
use leasehold_raft::identity::Settings;
use leasehold_raft::lease::Timing;

use super::Finding;

const CHECK: &str = "timing";

pub(super) fn examine(survey: &TimingMeasurement, settings: &Settings) -> Option<Finding> {
    let timing: Timing = serde_json::from_value(settings.timing.clone()).ok()?;
    let ([round_trip, sync, late], recommended) = (survey.worst(), survey.recommended());
    let gap = survey.unmeasured().map(|gap| format!(" ({gap})")).unwrap_or_default();
    let measured = format!(
        "worst round trip {round_trip:.1?}, disk sync {sync:.1?}, scheduling delay \
         {late:.1?}{gap}; the recommended profile is {recommended}, the current profile is {timing}"
    );
    Some(if survey.slack_needed() <= timing.slack {
        Finding::ok(CHECK, measured)
    } else {
        let risk =
            "failovers may be slow, and a stall may interrupt VIPs; see `leasehold timing --help`";
        Finding::warning(CHECK, format!("{measured}; {risk}"))
    })
}
