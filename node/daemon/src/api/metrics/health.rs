//! Metrics of the cluster's verdict and its conditions.

use leasehold_model::Code;
use leasehold_node_core::cluster_health::{ClusterHealth, HealthVerdict};

use super::exposition::Exposition;

pub(super) fn write(out: &mut Exposition, health: &ClusterHealth) {
    out.gauge(
        "leasehold_health",
        "The cluster's verdict: 0 ok, 1 degraded, 2 down.",
        u64::from(health.verdict.number()),
    );
    out.gauges(
        "leasehold_failures_survived",
        "How many more members may fail without an outage. Absent while that is unknown.",
        health.survives.map(|count| ([], count as u64)),
    );
    let verdict = |code: Code| {
        let worst = health.conditions.iter().find(|condition| condition.code == code);
        worst.map_or(0, |condition| u64::from(HealthVerdict::of(condition.severity).number()))
    };
    out.gauges(
        "leasehold_condition",
        "The verdict that the conditions with this code alone would give: 0, 1 or 2.",
        Code::ALL.iter().map(|code| ([("code", code.name())], verdict(*code))),
    );
}
