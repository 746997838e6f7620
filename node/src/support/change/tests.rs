//! The driver's decisions, against a cluster that gives prepared answers.

use std::cell::{Cell, RefCell};

use anyhow::anyhow;

use super::*;
use crate::support::client::CallError;

const OUTAGE: &str = "web would go down";
const REFUSED: &str = "web would go down; nothing was changed; mend it";
const REMOVAL: &str = "mail would be removed";
const WARNING: &str = "warning: ds1: script check failed";

const SCRIPT: Change<'_> = Change {
    dry_run: false,
    json: false,
    if_revision: None,
    confirm_within: None,
    remedy: None,
    ask: None,
    is_repair: false,
    is_reviewed: false,
};
const KEEPS_SERVING: Change<'_> = Change { remedy: Some("mend it"), ..SCRIPT };
const AGREES: Change<'_> = Change { ask: Some(|_| Ok(())), ..SCRIPT };
/// The error is the question.
const DECLINES: Change<'_> = Change { ask: Some(|question| bail!("{question}")), ..SCRIPT };

fn found(lines: &[&str]) -> Option<PreflightResult> {
    let with = |part| {
        lines.iter().filter(|line| line.contains(part)).map(|line| (*line).to_owned()).collect()
    };
    Some(PreflightResult {
        outages: with("go down"),
        removals: with("removed"),
        warnings: with("warning"),
    })
}

/// The calls that `change` makes at revision 7, and then its warnings or its error. Each try has the
/// next of `tries`, and `None` is a try that fails.
fn calls(change: Change<'_>, tries: &[Option<PreflightResult>]) -> Vec<String> {
    let calls = RefCell::new(Vec::new());
    let result = change.make(|ApplyRequest { dry_run, preflight, if_revision, .. }| {
        let nth = calls.borrow().len();
        let call = if preflight {
            "try"
        } else if dry_run {
            "dry run"
        } else {
            "commit"
        };
        calls
            .borrow_mut()
            .push(if_revision.map_or(call.to_owned(), |on| format!("{call} on {on}")));
        let preflight =
            preflight.then(|| tries[nth].clone().ok_or(anyhow!("no quorum"))).transpose()?;
        let plan_text = "the plan\n".to_owned();
        Ok(ApplyResponse { revision: 7, changed: true, plan_text, preflight, ..Default::default() })
    });
    let end = result.map_or_else(|error| vec![error.to_string()], |answer| answer.warnings);
    [calls.into_inner(), end].concat()
}

#[test]
fn a_plain_script_and_a_plain_dry_run_are_not_tried() {
    assert_eq!(calls(SCRIPT, &[]), ["commit"]);
    assert_eq!(calls(Change { if_revision: Some(3), ..SCRIPT }, &[]), ["commit on 3"]);
    assert_eq!(calls(Change { dry_run: true, ..DECLINES }, &[]), ["dry run"]);
}

#[test]
fn a_change_commits_only_on_the_revision_that_was_tried() {
    for change in [KEEPS_SERVING, DECLINES, Change { is_reviewed: true, ..SCRIPT }] {
        assert_eq!(calls(change, &[found(&[WARNING])]), ["try", "commit on 7"]);
    }
    let removal = found(&[REMOVAL]);
    assert_eq!(calls(AGREES, &[removal.clone(), removal]), ["try", "try on 7", "commit on 7"]);
}

#[test]
fn keep_serving_refuses_an_outage_without_a_question_and_lets_a_removal_pass() {
    let on_terminal = Change { ask: AGREES.ask, ..KEEPS_SERVING };
    assert_eq!(calls(on_terminal, &[found(&[OUTAGE, REMOVAL])]), ["try", REFUSED]);
    assert_eq!(calls(KEEPS_SERVING, &[found(&[REMOVAL])]), ["try", "commit on 7"]);
}

#[test]
fn a_question_names_every_failure_and_a_no_commits_nothing() {
    let question = [WARNING, OUTAGE, REMOVAL, "Apply it anyway?"].join("\n");
    assert_eq!(calls(DECLINES, &[found(&[OUTAGE, REMOVAL, WARNING])]), ["try", &question]);
}

#[test]
fn a_review_calls_a_change_harmless_only_if_nothing_fails() {
    let review = Change { is_reviewed: true, ..DECLINES };
    assert!(
        calls(review, &[found(&[])])[1].ends_with("no VIP that it lists would go down\nApply it?")
    );
    assert_eq!(calls(review, &[found(&[WARNING])])[1], format!("the plan\n{WARNING}\nApply it?"));
}

#[test]
fn a_review_of_a_new_timing_does_not_say_that_nothing_changes() {
    let question = Change { is_reviewed: true, ..DECLINES }.make(|_| {
        Ok(ApplyResponse {
            changed: true,
            changed_settings: vec!["timing: default -> 3000ms".to_owned()],
            plan_text: "nothing would change\n".to_owned(),
            plan_json: r#"{"changes": []}"#.to_owned(),
            preflight: found(&[]),
            ..Default::default()
        })
    });
    let question = question.expect_err("a no").to_string();
    assert!(question.starts_with("timing: ") && !question.contains("nothing"), "{question}");
}

#[test]
fn a_review_that_is_not_shown_has_its_failures_in_the_answer() {
    let review = Change { is_reviewed: true, ..SCRIPT };
    let tries = [found(&[OUTAGE, WARNING])];
    let forced = format!("warning: {OUTAGE}");
    assert_eq!(calls(Change { dry_run: true, ..review }, &tries), ["try", WARNING, &forced]);
    assert_eq!(
        calls(Change { json: true, ..review }, &tries),
        ["try", "commit on 7", WARNING, &forced]
    );
}

#[test]
fn a_yes_covers_only_the_losses_that_were_shown() {
    let ask = |question: &str| if question.contains("shop") { bail!("{question}") } else { Ok(()) };
    let tries = [found(&[OUTAGE]), found(&["shop would go down"])];
    assert_eq!(
        calls(Change { ask: Some(ask), ..SCRIPT }, &tries),
        ["try", "try on 7", "shop would go down\nApply it anyway?"]
    );
    let tries = [found(&[REMOVAL]), found(&[REMOVAL, OUTAGE])];
    assert_eq!(
        calls(Change { ask: AGREES.ask, ..KEEPS_SERVING }, &tries),
        ["try", "try on 7", REFUSED]
    );
}

#[test]
fn a_failed_try_stops_every_change_but_an_unguarded_repair() {
    assert_eq!(calls(AGREES, &[None]), ["try", "no quorum"]);
    assert_eq!(calls(Change { is_repair: true, ..KEEPS_SERVING }, &[None]), ["try", "no quorum"]);
    let repair = Change { is_repair: true, ..AGREES };
    assert_eq!(calls(repair, &[None]), ["try", "commit"]);
    assert_eq!(calls(repair, &[found(&[OUTAGE]), None]), ["try", "try on 7", "commit on 7"]);
}

#[test]
fn only_a_conflict_is_repeated_and_not_for_ever() {
    for (code, expected) in [(Code::Aborted, ATTEMPTS), (Code::DeadlineExceeded, 1)] {
        let attempts = Cell::new(0);
        let result = repeat_on_conflict::<()>(|| {
            attempts.set(attempts.get() + 1);
            Err(CallError(tonic::Status::new(code, "")).into())
        });
        assert!(result.is_err());
        assert_eq!(attempts.get(), expected);
    }
}
