//! Tests of the report's writer, and of the report's encoding.

use std::time::Duration;

use leasehold_model::Severity;
use serde_json::json;

use super::*;

fn reasons(why: &str) -> Reasons {
    [("web".to_owned(), why.to_owned())].into()
}

fn services(failures: Reasons, revision: u64) -> Fact {
    Fact::Services { failures, checked: Revision(revision) }
}

fn tracking(verdict: Verdict, revision: u64, awaited: u64) -> Fact {
    let (revision, awaited) = (Revision(revision), Revision(awaited));
    let verdicts = [("web".to_owned(), verdict)].into();
    Fact::Tracking { verdicts, revision, is_complete: true, awaited }
}

fn codes(writer: &ReportWriter) -> Vec<Code> {
    writer.report().conditions.iter().map(|(_, condition)| condition.code).collect()
}

#[test]
fn a_fact_replaces_only_its_own_conditions_and_keeps_their_start() {
    let (mut writer, now) = (ReportWriter::default(), BootNanos(1));
    assert_eq!(writer.handle(services(reasons("no nft"), 1), now, 10), Update::Urgent);
    writer.handle(Fact::AddressConflicts([("web".into(), "in use".into())].into()), now, 20);
    assert_eq!(writer.handle(services(reasons("no nft"), 1), now, 30), Update::None);
    assert_eq!(writer.handle(services(reasons("no ip_vs"), 1), now, 40), Update::Urgent);
    let failed = writer.report().conditions.find(Some("web"), Code::BalancingFailed).unwrap();
    assert_eq!((failed.reason.as_str(), failed.since.unwrap().unix_ms), ("no ip_vs", 10));
    writer.handle(services(Reasons::new(), 1), now, 50);
    assert_eq!(codes(&writer), [Code::AddressConflict]);
}

#[test]
fn a_checked_revision_is_urgent_only_if_the_leader_waits_for_it() {
    let mut writer = ReportWriter::default();
    let mut handle = |fact| writer.handle(fact, BootNanos(1), 0);
    handle(tracking(Verdict::default(), 1, 1));
    handle(services(Reasons::new(), 1));
    assert_eq!(handle(tracking(Verdict::default(), 2, 1)), Update::Routine);
    assert_eq!(handle(services(Reasons::new(), 2)), Update::Routine);
    assert_eq!(handle(tracking(Verdict::default(), 3, 3)), Update::Urgent);
    assert_eq!(handle(services(Reasons::new(), 4)), Update::Urgent);
}

#[test]
fn late_services_are_reported_once_in_a_long_while() {
    let (mut writer, begun) = (ReportWriter::default(), BootNanos(1));
    let mut is_reported = |after: Duration| {
        writer.handle(Fact::ServicesLate(["web".to_owned()].into()), begun.after(after), 0);
        let is_reported = codes(&writer) == [Code::BalancingLate];
        writer.handle(services(Reasons::new(), 1), begun.after(after), 0);
        assert_eq!(codes(&writer), []);
        is_reported
    };
    assert!(is_reported(Duration::ZERO));
    assert!(!is_reported(LATE_REPORT_INTERVAL / 2));
    assert!(is_reported(LATE_REPORT_INTERVAL));
}

#[test]
fn an_unknown_code_keeps_its_severity() {
    let condition = json!({"severity": "ineligible", "code": "from_the_future", "reason": "why"});
    let report: MemberReport =
        serde_json::from_value(json!({"conditions": [[condition, ["web"]]]})).unwrap();
    let found = report.conditions.find(Some("web"), Code::Unknown).unwrap();
    assert_eq!(found.severity, Severity::Ineligible);
}

#[test]
fn a_remedy_and_a_cause_pass_between_versions() {
    let mut report = MemberReport::default();
    let cause = Some(leasehold_model::ConditionCause::Interface("eth1".to_owned()));
    let link = Condition::new(Code::TrackingFault, "tracked interface eth1 is down or missing");
    report.conditions.insert(Some("web"), Condition { cause, ..link });
    report.conditions.insert(Some("web"), Condition::script_cannot_start("chk", "is a; b"));
    report.conditions.add("web", Code::BindFailed, Problem::new("it is taken", "rename it"));
    let mut sent = serde_json::to_value(&report).unwrap();
    assert_eq!(sent["has_remedies"], true);
    for entry in sent["conditions"].as_array_mut().unwrap() {
        if entry[0]["reason"] == "it is taken" {
            entry[0]["reason"] = json!("it is taken; rename it");
        }
    }
    assert!(sent["conditions"].to_string().contains("it is taken; rename it"), "{sent}");
    assert_eq!(serde_json::from_value::<MemberReport>(sent).unwrap(), report, "as 0.6.0 sends it");

    report.conditions.add("web", Code::HookFailed, "it printed: one; two");
    let sent = serde_json::to_value(&report).unwrap();
    assert_eq!(serde_json::from_value::<MemberReport>(sent).unwrap(), report);
}
