//! Which members may stop, in each state of a small cluster.

use leasehold_model::{Code, Condition};
use serde_json::json;

use super::*;
use crate::observability::cluster_health::{ClusterHealth, Collector};

/// Two directors and a witness. ds1 holds `web`.
fn healthy() -> Status {
    let members = [("ds1", "director"), ("ds2", "director"), ("w", "witness")];
    let member =
        |(name, role)| json!({"name": name, "role": role, "voter": true, "has_vote": true});
    serde_json::from_value(json!({
        "cluster": {"quorum": "fixed", "voters_settled": true},
        "node": {"name": "ds1", "started": true},
        "nodes": members.map(member),
        "instances": [{"name": "web", "holder": "ds1", "next": "ds2"}],
        "health": ClusterHealth::new(Vec::new(), None, 1),
    }))
    .unwrap()
}

impl Status {
    fn with(
        mut self,
        member: &str,
        instance: Option<&str>,
        code: Code,
        severity: Severity,
    ) -> Self {
        let mut found = Collector::default();
        found.add(Some(member), instance, Condition::new(code, "why").with_severity(severity));
        self.health.as_mut().unwrap().conditions.extend(found.into_list());
        self
    }

    fn without_next(mut self, why: &str) -> Self {
        (self.instances[0].next, self.instances[0].no_next) = (None, Some(why.to_owned()));
        self
    }

    fn stoppable(&self) -> String {
        let mut names = self.member_names();
        names.retain(|name| self.objections(name).is_empty());
        names.join(" ")
    }
}

#[test]
fn a_condition_keeps_the_members_that_make_up_for_it_running() {
    let web = Some("web");
    for (member, instance, code, severity, stoppable) in [
        ("w", None, Code::MemberUnreachable, Severity::Ineligible, "w"),
        ("w", None, Code::Stopping, Severity::Ineligible, "w"),
        ("w", None, Code::Lagging, Severity::Behind, "w"),
        ("w", None, Code::Lagging, Severity::Notice, "w"),
        ("ds2", None, Code::Lagging, Severity::Probation, "ds2 w"),
        ("ds2", None, Code::RealServerDown, Severity::Warning, "ds1 ds2 w"),
        ("ds2", web, Code::TrackingWarning, Severity::Notice, "ds2 w"),
        ("ds2", web, Code::BindUntested, Severity::Notice, "ds2 w"),
        ("ds2", web, Code::BalancingFailed, Severity::Impaired, "ds2 w"),
        ("ds2", Some("mail"), Code::BalancingFailed, Severity::Impaired, "ds1 ds2 w"),
        ("ds1", web, Code::ScriptFailed, Severity::Down, "ds1"),
        ("ds1", None, Code::LeaderSilent, Severity::Warning, ""),
        ("ds1", None, Code::NoQuorum, Severity::Down, ""),
        ("ds2", None, Code::Fork, Severity::Warning, ""),
    ] {
        let status = healthy().with(member, instance, code, severity);
        assert_eq!(status.stoppable(), stoppable, "{code:?} on {member}");
    }
}

#[test]
fn a_successor_may_have_a_warning_that_the_holder_has_too() {
    let warn = |status: Status, name| {
        status.with(name, Some("web"), Code::TrackingWarning, Severity::Warning)
    };
    assert_eq!(warn(warn(healthy(), "ds1"), "ds2").stoppable(), "ds1 ds2 w");
}

#[test]
fn what_is_unknown_or_changing_is_an_objection() {
    let stoppable = |change: fn(&mut Status)| {
        let mut status = healthy();
        change(&mut status);
        status.stoppable()
    };
    assert_eq!(stoppable(|status| status.node.started = false), "");
    assert_eq!(stoppable(|status| status.health = None), "");
    assert_eq!(stoppable(|status| status.cluster.moving = Some(true)), "");
    assert_eq!(stoppable(|status| status.cluster.voters_settled = false), "");
    assert_eq!(stoppable(|status| status.nodes[1].checking = Some(true)), "ds2 w");
    let warn = |status: Status, _| status.with("w", None, Code::PathDown, Severity::Warning);
    assert_eq!((0..CONDITIONS_MAX).fold(healthy(), warn).stoppable(), "");
}

#[test]
fn the_only_link_between_the_other_voters_must_stay() {
    let mut status = healthy();
    status.nodes[1].unreached_voters = Some(["w".to_owned()].into());
    assert_eq!(status.stoppable(), "ds2 w");
}

#[test]
fn the_voter_of_a_pair_may_stop_if_the_standby_can_take_the_vote() {
    let mut pair = healthy().without_next("the quorum needs ds1");
    pair.instances[0].next_if_stopped = Some("ds2".to_owned());
    pair.nodes.pop();
    assert_eq!(pair.stoppable(), "", "a fixed quorum");
    pair.cluster.quorum = "dynamic".to_owned();
    pair = pair.with("ds2", None, Code::ArbiterFailing, Severity::Warning);
    assert_eq!(pair.stoppable(), "ds1 ds2", "both vote beside a spare");
    pair.nodes[1].has_vote = false;
    assert_eq!(pair.stoppable(), "ds1 ds2");
    pair.nodes[1].voter = false;
    assert_eq!(pair.stoppable(), "ds2", "a demoted standby");
    pair.nodes[1].voter = true;
    pair.instances[0].next_if_stopped = None;
    assert_eq!(pair.without_next("ds2: it does not have the role").stoppable(), "ds2");
}

#[test]
fn a_shared_instance_needs_another_director_that_serves_already() {
    let mut status = healthy();
    status.instances[0].holders = Some(["ds1".to_owned()].into());
    assert_eq!(status.stoppable(), "ds2 w");
    status.instances[0].holders = Some(["ds1", "ds2"].map(str::to_owned).into());
    assert_eq!(status.stoppable(), "ds1 ds2 w");
    let status = status.with("ds1", Some("web"), Code::TrackingWarning, Severity::Warning);
    assert_eq!(status.stoppable(), "ds1 w");
}

#[test]
fn a_priority_that_tracking_has_lowered_is_a_fault_of_the_successor() {
    let mut status = healthy();
    let lowered = Priority { configured: 100, effective: Some(1) };
    status.instances[0].priorities.insert("ds2".to_owned(), lowered);
    assert_eq!(status.stoppable(), "ds2 w");
}

#[test]
fn only_the_named_successor_of_a_needed_voter_counts() {
    for (successor, stoppable) in [("ds2", "ds2 w"), ("w", "ds1 ds2 w")] {
        let mut status = healthy().without_next("in any words");
        status.instances[0].next_if_stopped = Some(successor.to_owned());
        status.nodes[2].role = Some(Role::Director);
        let status = status.with("ds2", Some("web"), Code::TrackingWarning, Severity::Warning);
        assert_eq!(status.stoppable(), stoppable);
    }
}

#[test]
fn an_unproven_successor_is_a_warning_and_no_objection() {
    let status = healthy().with("ds2", Some("web"), Code::DirectorUnproven, Severity::Notice);
    assert_eq!(status.stoppable(), "ds1 ds2 w");
    assert_eq!(["ds1", "ds2", "w"].map(|name| status.warnings_for_stop(name).len()), [1, 0, 0]);
}

#[test]
fn a_successor_without_a_copy_is_a_warning_and_no_objection() {
    let mut status = healthy();
    for (state, warnings) in [("behind", 1), ("current", 0), ("unsupported", 0)] {
        status.instances[0].copies.insert("ds2".to_owned(), state.to_owned());
        assert_eq!(status.warnings_for_stop("ds1").len(), warnings, "{state}");
        assert_eq!((status.missing_copy("ds2"), &*status.stoppable()), (None, "ds1 ds2 w"));
    }
}
