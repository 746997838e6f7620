//! Keeps a change from taking a served VIP or pool down by mistake: `--keep-serving` refuses it,
//! a terminal asks, and `--confirm-within` takes it back.
//!
//! Every way to change the configuration makes a dry run for [`try_first`], and then commits only
//! on the revision that was tried. That needs no field that an earlier daemon would ignore.

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::ensure;
use leasehold_daemon::api::grpc::{refusal, refusal_with};
use leasehold_daemon::support::out;
use leasehold_model::Config;
use leasehold_node_core::changes::plan::{Move, Plan, Subject, What};
use leasehold_proto::control::{ApplyRequest, ApplyResponse, PreflightResult};

use super::client::Target;
use crate::commands::cluster_file;
use crate::commands::config::submit;

pub(crate) fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// How a change is tried.
#[derive(Clone, Copy)]
pub(crate) struct Try {
    /// The change itself is only a dry run.
    pub(crate) dry_run: bool,
    pub(crate) keep_serving: bool,
    /// Words the refusal of outages.
    pub(crate) refusal: fn(&[String]) -> String,
}

pub(crate) fn refusal_of_command(outages: &[String]) -> String {
    refusal_with(outages, "to force it, leave out --keep-serving")
}

/// With `--keep-serving` or on a terminal, calls `preflight` for a dry run in which the directors try
/// the change. If a VIP or pool would go down, refuses or asks. Returns the revision that the change
/// must then be made on, because the prediction holds only for that revision.
pub(crate) fn try_first(
    Try { dry_run, keep_serving, refusal }: Try,
    preflight: impl FnOnce() -> anyhow::Result<ApplyResponse>,
) -> anyhow::Result<Option<u64>> {
    let asks = !dry_run && can_ask();
    if !keep_serving && !asks {
        return Ok(None);
    }
    let answer = preflight()?;
    let PreflightResult { outages, removals, warnings } = result_of(&answer)?;
    ensure!(!keep_serving || outages.is_empty(), "{}", refusal(&outages));
    if asks {
        warn_and_ask(&answer)?;
    } else {
        warnings.iter().for_each(|warning| out::note(warning));
        for removal in &removals {
            out::note(&format!("warning: {removal}, which --keep-serving does not prevent"));
        }
    }
    Ok((keep_serving || !outages.is_empty() || !removals.is_empty()).then_some(answer.revision))
}

/// [Tries](try_first) a file's configuration. Returns the request to send.
pub(crate) fn confirm(
    target: &Target,
    config: &Config,
    request: ApplyRequest,
    is_required: bool,
) -> anyhow::Result<ApplyRequest> {
    if request.dry_run && !is_required && can_ask() {
        out::note(
            "this dry run tries no check; add --keep-serving for that, or use `leasehold migrate` \
             while keepalived runs",
        );
    }
    let how = Try { dry_run: request.dry_run, keep_serving: is_required, refusal };
    let tried = try_first(how, || submit(target, config, as_preflight(&request)))?;
    Ok(ApplyRequest { if_revision: tried.or(request.if_revision), ..request })
}

pub(crate) fn as_preflight(request: &ApplyRequest) -> ApplyRequest {
    ApplyRequest { dry_run: true, preflight: true, ..request.clone() }
}

/// `--confirm-within` for an [`ApplyRequest`]. Fails at a daemon that would ignore it.
pub(crate) fn deadline_ms(
    target: &Target,
    within: Option<Duration>,
) -> anyhow::Result<Option<u64>> {
    let Some(within) = within else { return Ok(None) };
    cluster_file::compare(target, 0)?;
    Ok(Some(within.as_millis().try_into()?))
}

/// Reminds the operator of `--confirm-within`, if a change was made.
pub(crate) fn note_deadline(within: Option<Duration>, answer: &ApplyResponse, dry_run: bool) {
    if let Some(time) = within.filter(|_| answer.changed && !dry_run) {
        let time = humantime::format_duration(time);
        out::note(&format!("it is rolled back in {time}, unless you run `leasehold confirm`"));
    }
}

/// Like [`ask`], and first prints the warnings of the preflight, unless an outage repeats them.
pub(crate) fn warn_and_ask(dry_run: &ApplyResponse) -> anyhow::Result<()> {
    let result = result_of(dry_run)?;
    if result.outages.is_empty() {
        result.warnings.iter().for_each(|warning| out::note(warning));
    }
    ask(dry_run)
}

/// Asks if the dry run shows that a served VIP or pool would go. Fails if the operator declines.
pub(crate) fn ask(dry_run: &ApplyResponse) -> anyhow::Result<()> {
    let PreflightResult { outages, removals, .. } = result_of(dry_run)?;
    let losses = [outages, removals].concat();
    if losses.is_empty() {
        return Ok(());
    }
    ask_about(&losses)
}

/// Fails unless the operator accepts the `losses`.
pub(crate) fn ask_about(losses: &[String]) -> anyhow::Result<()> {
    ask_yes(&format!("{}\nApply it anyway?", losses.join("\n")))
}

/// Fails unless the operator agrees.
pub(crate) fn ask_yes(question: &str) -> anyhow::Result<()> {
    out::note(&format!("{question} [y/N]"));
    let mut reply = String::new();
    std::io::stdin().read_line(&mut reply)?;
    ensure!(["y", "yes"].contains(&reply.trim().to_lowercase().as_str()), "nothing was changed");
    Ok(())
}

/// The result of the preflight. An older daemon makes none, so its plan is judged instead.
fn result_of(dry_run: &ApplyResponse) -> anyhow::Result<PreflightResult> {
    if dry_run.preflight.is_some() || !dry_run.changed {
        return Ok(dry_run.preflight.clone().unwrap_or_default());
    }
    let plan: Plan = serde_json::from_str(&dry_run.plan_json)?;
    let untried = "warning: no check was tried, because this member or the leader is a witness or \
                   runs an older version";
    let mut result = PreflightResult { warnings: vec![untried.to_owned()], ..Default::default() };
    let lost = plan.moves.iter().filter(|moved| moved.from.is_some() && moved.to.is_none());
    for Move { subject, name, why, .. } in lost {
        let mut removed = plan.changes.iter().filter(|change| change.what == What::Removed);
        if *subject == Subject::Instance
            && removed.any(|change| change.kind == "instance" && change.name == *name)
        {
            result.removals.push(format!("{name} would be removed"));
        } else {
            result.outages.push(format!("{name} would go down ({why})"));
        }
    }
    Ok(result)
}
