//! Metrics of the cluster's verdict and its conditions.

use leasehold_model::Code;
use leasehold_node_core::observability::cluster_health::{ClusterHealth, HealthVerdict};

use super::exposition::Exposition;

/// Without the leader's findings, a condition that is not listed may still exist.
pub(super) fn write(out: &mut Exposition, health: &ClusterHealth, has_findings: bool) {
    out.gauge(
        "leasehold_health",
        "The cluster's health: 0 ok, 1 degraded, 2 down.",
        u64::from(health.verdict.number()),
    );
    out.gauges(
        "leasehold_failures_survived",
        "How many more members may fail without an outage. Absent while that is unknown.",
        health.survives.map(|count| ([], count as u64)),
    );
    let verdict = |code: Code| {
        let worst = health.conditions.iter().find(|condition| condition.code == code);
        let number = worst.map(|found| u64::from(HealthVerdict::of(found.severity).number()));
        number.or(has_findings.then_some(0))
    };
    out.gauges(
        "leasehold_condition",
        "The health that the problems with this code alone would give: 0, 1 or 2. Absent if \
         unknown.",
        Code::ALL.iter().filter_map(|code| Some(([("code", code.name())], verdict(*code)?))),
    );
}
