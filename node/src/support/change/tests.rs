//! The driver's decisions, against a cluster that gives prepared answers.

use std::cell::{Cell, RefCell};

use leasehold_daemon::api::errors::Advice;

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
    on_outage: OnOutage::Ask,
    remedy: Some("mend it"),
    ask: None,
    is_repair: false,
};
const AGREES: Change<'_> = Change { ask: Some(|_| Ok(())), ..SCRIPT };
const KEEPS_SERVING: Change<'_> = Change { on_outage: OnOutage::Refuse, ..AGREES };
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

type Tries<'a> = &'a [Option<PreflightResult>];

/// The calls that `make` sends at revision 7, and then its warnings or its error. Each validation has
/// the next of `tries`, and `None` is one that fails.
fn record(
    tries: Tries<'_>,
    make: impl Fn(Call<'_>) -> anyhow::Result<ApplyResponse>,
) -> Vec<String> {
    let calls = RefCell::new(Vec::new());
    let result = make(&|ApplyRequest { dry_run, preflight, keep_serving, if_revision, .. }| {
        let nth = calls.borrow().len();
        let mut call = if dry_run { "dry run" } else { "commit" }.to_owned();
        if preflight {
            "try".clone_into(&mut call);
        }
        if keep_serving {
            call.insert_str(0, "validated ");
        }
        call.extend(if_revision.map(|on| format!(" on {on}")));
        calls.borrow_mut().push(call);
        let failure = CallError(tonic::Status::failed_precondition("too slow"));
        let found = (preflight || keep_serving).then(|| tries[nth].clone().ok_or(failure));
        let preflight = found.transpose()?;
        let plan_text = "the plan\n".to_owned();
        Ok(ApplyResponse { revision: 7, changed: true, plan_text, preflight, ..Default::default() })
    });
    let end = result.map_or_else(|error| vec![error.to_string()], |answer| answer.warnings);
    [calls.into_inner(), end].concat()
}

fn calls(change: Change<'_>, tries: Tries<'_>) -> Vec<String> {
    record(tries, |send| change.make(send))
}

fn review(change: Change<'_>, tries: Tries<'_>) -> Vec<String> {
    record(tries, |send| change.review(send))
}

#[test]
fn a_script_and_a_dry_run_make_one_call_which_the_daemon_validates() {
    let removal = [found(&[REMOVAL])];
    assert_eq!(calls(SCRIPT, &removal), ["validated commit"]);
    let bound = Change { if_revision: Some(3), ..SCRIPT };
    assert_eq!(calls(bound, &removal), ["validated commit on 3"]);
    assert_eq!(
        calls(Change { dry_run: true, ..DECLINES }, &removal),
        ["validated dry run", &format!("warning: {REMOVAL}")]
    );
}

#[test]
fn a_forced_change_is_neither_validated_nor_asked_about() {
    let forced = Change { on_outage: OnOutage::Force, ..DECLINES };
    assert_eq!(calls(forced, &[]), ["commit"]);
    assert_eq!(calls(Change { dry_run: true, ..forced }, &[]), ["dry run"]);
}

#[test]
fn a_script_judges_the_try_itself_if_the_daemon_is_older() {
    let calls =
        |change: Change<'_>, line| record(&[found(&[line])], |send| change.make_after_try(send));
    assert_eq!(calls(SCRIPT, OUTAGE), ["try", REFUSED]);
    assert_eq!(calls(SCRIPT, REMOVAL), ["try", "commit on 7"]);
    assert_eq!(calls(Change { dry_run: true, ..SCRIPT }, WARNING), ["try"]);
}

#[test]
fn a_change_commits_only_on_the_revision_that_was_tried() {
    let warning = [found(&[WARNING])];
    assert_eq!(calls(DECLINES, &warning), ["try", "commit on 7"]);
    assert_eq!(review(SCRIPT, &warning), ["try", "commit on 7"]);
    let removal = found(&[REMOVAL]);
    assert_eq!(calls(AGREES, &[removal.clone(), removal]), ["try", "try on 7", "commit on 7"]);
}

#[test]
fn keep_serving_refuses_an_outage_without_a_question() {
    assert_eq!(calls(KEEPS_SERVING, &[found(&[OUTAGE, REMOVAL])]), ["try", REFUSED]);
}

#[test]
fn a_question_names_every_failure_and_a_no_commits_nothing() {
    let question = [WARNING, OUTAGE, REMOVAL, "Apply it anyway?"].join("\n");
    assert_eq!(calls(DECLINES, &[found(&[OUTAGE, REMOVAL, WARNING])]), ["try", &question]);
}

#[test]
fn a_review_calls_a_change_harmless_only_if_nothing_fails() {
    assert!(
        review(DECLINES, &[found(&[])])[1]
            .ends_with("no VIP that it lists would go down\nApply it?")
    );
    assert_eq!(
        review(DECLINES, &[found(&[WARNING])])[1],
        format!("the plan\n{WARNING}\nApply it?")
    );
}

#[test]
fn a_review_of_a_new_timing_does_not_say_that_nothing_changes() {
    let question = DECLINES.review(|_| {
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
    let script = Change { on_outage: OnOutage::Force, ..SCRIPT };
    let tries = [found(&[OUTAGE, WARNING])];
    let forced = format!("warning: {OUTAGE}");
    assert_eq!(review(Change { dry_run: true, ..script }, &tries), ["try", WARNING, &forced]);
    assert_eq!(
        review(Change { json: true, ..script }, &tries),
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
    assert_eq!(calls(KEEPS_SERVING, &tries), ["try", "try on 7", REFUSED]);
}

#[test]
fn a_failed_validation_stops_every_change_but_a_repair_and_a_forced_review() {
    assert_eq!(calls(AGREES, &[None]), ["try", "too slow"]);
    assert_eq!(calls(SCRIPT, &[None]), ["validated commit", "too slow"]);
    assert_eq!(calls(Change { is_repair: true, ..KEEPS_SERVING }, &[None]), ["try", "too slow"]);
    let warning = "warning: the directors could not validate this change";
    let repair = Change { is_repair: true, ..AGREES };
    assert_eq!(calls(repair, &[None]), ["try", "commit", warning]);
    assert_eq!(calls(repair, &[found(&[OUTAGE]), None]), ["try", "try on 7", "commit on 7"]);
    let script = Change { ask: None, ..repair };
    assert_eq!(calls(script, &[None]), ["validated commit", "commit", warning]);
    let forced = Change { on_outage: OnOutage::Force, ..SCRIPT };
    assert_eq!(review(forced, &[None]), ["try", "dry run", "commit on 7"]);
}

#[test]
fn a_repair_that_is_refused_for_an_outage_stays_refused() {
    let refused = Change { is_repair: true, ..SCRIPT }.make(|request| {
        assert!(request.keep_serving);
        let status = tonic::Status::failed_precondition(OUTAGE);
        Err(CallError(leasehold_proto::refusal::with_code(RefusalCode::Outage, status)).into())
    });
    assert_eq!(refused.expect_err("a refusal").to_string(), OUTAGE);
}

#[test]
fn a_repair_that_may_have_been_applied_is_not_sent_again() {
    let lost = Change { is_repair: true, ..SCRIPT }.make(|request| {
        assert!(request.keep_serving);
        Err(CallError(Advice::CheckOutcome.add_to(tonic::Status::unavailable("no reply"))).into())
    });
    assert_eq!(lost.expect_err("an unknown outcome").to_string(), "no reply");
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
