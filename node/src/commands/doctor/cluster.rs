//! The cluster's verdict and conditions, as findings.

use leasehold_model::Code;
use leasehold_node_core::observability::cluster_health::{HealthVerdict, ListedCondition};
use leasehold_node_core::observability::status::Status;
use leasehold_raft::identity::Settings;

use super::{Finding, Verdict};

pub(super) fn examine(status: &Status) -> Vec<Finding> {
    let Some(health) = &status.health else { return Vec::new() };
    // The conditions carry the failures, so that the error line names a cause.
    let verdict = if health.verdict == HealthVerdict::Ok { Verdict::Ok } else { Verdict::Warning };
    let headline = Finding::new(verdict, "cluster", &health.headline);
    std::iter::once(headline).chain(health.conditions.iter().map(finding)).collect()
}

/// The condition by which this member is short of conntrack entries or source ports.
pub(super) fn own_shortage<'a>(
    settings: &Settings,
    status: &'a Status,
) -> Option<&'a ListedCondition> {
    status.health.as_ref()?.conditions.iter().find(|condition| {
        [Code::ConntrackFull, Code::SourcePortsLow].contains(&condition.code)
            && condition.members.contains(&settings.name)
    })
}

fn finding(condition: &ListedCondition) -> Finding {
    let checks = [
        (Code::OtherCluster, "vips", Verdict::Failure),
        (Code::FenceDisplaced, "vips", Verdict::Failure),
        (Code::NotReached, "daemon", Verdict::Failure),
        (Code::Removed, "daemon", Verdict::Failure),
        (Code::ClientNetwork, "clients", Verdict::Warning),
        (Code::ConntrackFull, "capacity", Verdict::Warning),
        (Code::SourcePortsLow, "capacity", Verdict::Warning),
        (Code::PathDown, "paths", Verdict::Warning),
    ];
    let known = checks.into_iter().find(|(code, ..)| *code == condition.code);
    let (check, least) = known.map_or(("cluster", Verdict::Ok), |(_, check, least)| (check, least));
    let verdict = match HealthVerdict::of(condition.severity) {
        HealthVerdict::Ok => Verdict::Ok,
        HealthVerdict::Degraded => Verdict::Warning,
        HealthVerdict::Down => Verdict::Failure,
    };
    Finding::new(verdict.max(least), check, condition.line())
}
