//! Whether a cluster is ready, for the commands that wait for that.

use std::collections::BTreeSet;

use leasehold_model::{Code, Role, Severity};
use serde::{Deserialize, Serialize};

use super::{Member, Status};
use crate::observability::cluster_health::ListedCondition;

/// The conditions of a member that is missing.
const MEMBER_MISSING: [Code; 8] = [
    Code::ForkLost,
    Code::NoQuorum,
    Code::NotReached,
    Code::LeaderSilent,
    Code::MemberUnreachable,
    Code::MemberJoining,
    Code::Stopping,
    Code::Lagging,
];

/// The conditions of a cluster that has not finished its start.
const STARTING: [Code; 5] = [
    Code::ClusterFile,
    Code::TrackingPending,
    Code::BindUntested,
    Code::RoutesUnchecked,
    Code::CloudUntested,
];

const FAILED_CHECKS: [Code; 3] = [Code::TrackingFault, Code::ScriptFailed, Code::RoleStandby];

/// Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Readiness {
    /// Every member answers, and the votes are settled.
    MembersUp,
    /// Only the operator's own services are missing, if anything is.
    Started,
    Serving,
}

impl Status {
    /// Why the cluster falls short of `wanted`.
    #[must_use]
    pub fn obstacle(&self, wanted: Readiness) -> Option<String> {
        let needed_for = |found: &ListedCondition| {
            let is_down = found.severity == Severity::Down;
            if found.is_contested_fork() || MEMBER_MISSING.contains(&found.code) {
                Some(Readiness::MembersUp)
            } else if is_down && self.lacks_service(found) {
                Some(Readiness::Serving)
            } else {
                (is_down || STARTING.contains(&found.code)).then_some(Readiness::Started)
            }
        };
        let counts = |found: &&ListedCondition| needed_for(found).is_some_and(|it| it <= wanted);
        if let Some(condition) = self.conditions().iter().find(counts) {
            return Some(condition.line());
        }
        let is_missing = |member: &&Member| !["up", "drained"].contains(&member.state.as_str());
        if let Some(Member { name, state, .. }) = self.nodes.iter().find(is_missing) {
            return Some(format!("member {name:?} is {state:?}"));
        }
        let others = [
            (!self.node.started, "this member has not caught up with the log yet"),
            (!self.cluster.voters_settled, "the voters are still changing"),
            (self.cluster.moving == Some(true), "an instance or the vote is still moving"),
        ];
        others.into_iter().find_map(|(applies, why)| applies.then(|| why.to_owned()))
    }

    /// The instances that are down only because their service is.
    #[must_use]
    pub fn instances_without_service(&self) -> BTreeSet<&str> {
        let down = self.conditions().iter().filter(|found| found.severity == Severity::Down);
        let all = down.filter(|found| self.lacks_service(found)).flat_map(|found| &found.instances);
        all.map(String::as_str).collect()
    }

    fn lacks_service(&self, outage: &ListedCondition) -> bool {
        let has = |director: &Member, instance: &String, codes: &[Code]| {
            self.conditions_for(&director.name, instance).any(|found| codes.contains(&found.code))
        };
        let fails_everywhere = |instance: &String| {
            let directors = self.nodes.iter().filter(|member| member.role == Some(Role::Director));
            let mut candidates =
                directors.filter(|own| !has(own, instance, &[Code::NeverHolds])).peekable();
            candidates.peek().is_some() && candidates.all(|own| has(own, instance, &FAILED_CHECKS))
        };
        matches!(outage.code, Code::TooFewRealServers | Code::ClientCheckFailed)
            || (outage.code == Code::InstanceUnserved
                && outage.instances.iter().all(fails_everywhere))
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::Condition;
    use serde_json::json;

    use super::*;
    use crate::observability::cluster_health::{ClusterHealth, Collector};

    /// The best level of a pair with these conditions, each of one director or of none.
    fn level(conditions: &[(Option<&str>, Code)]) -> Option<Readiness> {
        let director = |name| json!({"name": name, "role": "director", "state": "up"});
        let mut status: Status = serde_json::from_value(json!({
            "cluster": {"voters_settled": true},
            "node": {"started": true},
            "nodes": [director("ds1"), director("ds2")],
            "health": ClusterHealth::new(Vec::new(), None, 1),
        }))
        .unwrap();
        let mut found = Collector::default();
        for (member, code) in conditions {
            found.add(*member, ["web"], Condition::new(*code, "why"));
        }
        status.health.as_mut().unwrap().conditions = found.into_list();
        let levels = [Readiness::Serving, Readiness::Started, Readiness::MembersUp];
        levels.into_iter().find(|level| status.obstacle(*level).is_none())
    }

    #[test]
    fn a_cluster_has_started_if_only_its_service_is_missing() {
        let down = (None, Code::InstanceUnserved);
        let fails = (Some("ds1"), Code::TrackingFault);
        assert_eq!(level(&[fails]), Some(Readiness::Serving));
        for (code, expected) in [
            (Code::ScriptFailed, Some(Readiness::Started)),
            (Code::NeverHolds, Some(Readiness::Started)),
            (Code::TrackingPending, Some(Readiness::MembersUp)),
            (Code::BindFailed, Some(Readiness::MembersUp)),
            (Code::MemberUnreachable, None),
        ] {
            assert_eq!(level(&[down, fails, (Some("ds2"), code)]), expected, "{code:?}");
        }
    }
}
