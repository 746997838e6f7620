//! Keeps a change from taking a served VIP or pool down by mistake: `--keep-serving` refuses it,
//! and a terminal asks.

use std::io::IsTerminal;

use anyhow::ensure;
use leasehold_daemon::api::grpc::refusal;
use leasehold_daemon::support::out;
use leasehold_model::Config;
use leasehold_node_core::changes::plan::{Move, Plan, Subject, What};
use leasehold_proto::control::{ApplyRequest, ApplyResponse, PreflightResult};

use super::client::Target;
use crate::commands::config::submit;

pub(crate) fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Makes a dry run with a preflight, if `is_required` or on a terminal. If a VIP would go down,
/// refuses or asks. Returns the request to send.
pub(crate) fn confirm(
    target: &Target,
    config: &Config,
    request: ApplyRequest,
    is_required: bool,
) -> anyhow::Result<ApplyRequest> {
    let asks = !request.dry_run && can_ask();
    if !is_required && !asks {
        if can_ask() {
            out::note(
                "this dry run tries no check; add --keep-serving for that, or use `leasehold migrate` \
                 while keepalived runs",
            );
        }
        return Ok(request);
    }
    let dry_run = ApplyRequest { dry_run: true, preflight: true, ..request.clone() };
    let answer = submit(target, config, dry_run)?;
    let result = result_of(&answer)?;
    ensure!(!is_required || result.outages.is_empty(), "{}", refusal(&result.outages));
    if asks {
        warn_and_ask(&answer)?;
    } else {
        result.warnings.iter().for_each(|warning| out::note(warning));
    }
    if !is_required && result.outages.is_empty() && result.removals.is_empty() {
        return Ok(request);
    }
    // The prediction holds only for the revision that it was made for.
    Ok(ApplyRequest { if_revision: Some(answer.revision), ..request })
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
