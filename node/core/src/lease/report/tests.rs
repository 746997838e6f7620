//! Tests of the report's writer, and of the report's encoding for earlier releases.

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

/// The conditions in a report of release ca77a2e.
fn old_fields() -> serde_json::Value {
    json!({
        "faults": {"web": "script up exited with 1"}, "unable": {"web": "EPERM"},
        "remarks": {"web": "script chk is ignored: it is missing; tracked file f: odd"},
        "untried": ["mail"], "impaired": {"web": "no nft"}, "full": "free 3 MiB",
    })
}

#[test]
fn an_older_leader_finds_the_conditions_in_its_own_fields() {
    let verdict = Verdict {
        fault: Some((Code::ScriptFailed, "script up exited with 1".to_owned())),
        remark: Some("tracked file f: odd".to_owned()),
        unusable: vec![Condition::script_cannot_start("chk", "is missing")],
        ..Verdict::default()
    };
    let (untested, own_addresses) = (["mail".to_owned()].into(), BTreeSet::new());
    let mut writer = ReportWriter::default();
    for fact in [
        tracking(verdict, 1, 1),
        Fact::Binding {
            failures: [("web".to_owned(), "EPERM".into())].into(),
            untested,
            own_addresses,
        },
        services(reasons("no nft"), 1),
        Fact::DiskFull(Some("free 3 MiB".to_owned())),
        Fact::RealServers { down: Down::default(), too_few: BTreeMap::new() },
    ] {
        writer.handle(fact, BootNanos(1), 7);
    }
    let encoded = serde_json::to_value(writer.report()).unwrap();
    for (field, expected) in old_fields().as_object().unwrap() {
        assert_eq!(encoded[field], *expected, "{field}");
    }
    assert_eq!(serde_json::from_value::<MemberReport>(encoded).unwrap(), *writer.report());
}

#[test]
fn the_fields_of_an_older_member_become_conditions() {
    let report: MemberReport = serde_json::from_value(old_fields()).unwrap();
    let all = report.conditions.iter();
    let found: Vec<_> = all.map(|(name, found)| (name, found.code, found.severity)).collect();
    let web = Some("web");
    let expected = [
        (None, Code::DiskFull, Severity::Warning),
        (Some("mail"), Code::BindUntested, Severity::Impaired),
        (web, Code::TrackingFault, Severity::Ineligible),
        (web, Code::BindFailed, Severity::Ineligible),
        (web, Code::ScriptCannotStart, Severity::Impaired),
        (web, Code::BalancingFailed, Severity::Impaired),
        (web, Code::TrackingWarning, Severity::Warning),
    ];
    assert_eq!(found, expected);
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
    sent.as_object_mut().unwrap().remove("has_remedies").unwrap();
    for entry in sent["conditions"].as_array_mut().unwrap() {
        entry[0].as_object_mut().unwrap().retain(|key, _| key != "remedy" && key != "cause");
    }
    assert!(sent["conditions"].to_string().contains("it is taken; rename it"), "{sent}");
    assert_eq!(serde_json::from_value::<MemberReport>(sent).unwrap(), report, "as 0.3.0 sends it");

    report.conditions.add("web", Code::HookFailed, "it printed: one; two");
    let sent = serde_json::to_value(&report).unwrap();
    assert_eq!(serde_json::from_value::<MemberReport>(sent).unwrap(), report);
}
