//! The one path of a change of the configuration: try it, refuse or ask, try again, commit and print.
//!
//! A try is a dry run with a preflight. Its result holds only for the revision that it ran on, so the
//! commit is conditional on that revision. This needs no field that an earlier daemon would ignore.

mod print;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{bail, ensure};
use leasehold_daemon::api::grpc::refusal;
use leasehold_daemon::support::out;
use leasehold_model::Config;
use leasehold_node_core::changes::plan::{Move, Plan, Subject, What};
use leasehold_proto::control::{ApplyRequest, ApplyResponse, PreflightResult};
use tonic::Code;

pub(crate) use self::print::Wording;
use super::client::code_of;
use super::question::{ask_yes, can_ask};
use crate::args::Safeguards;

/// The limit of attempts when concurrent edits conflict. In each round, one of the writers succeeds.
const ATTEMPTS: usize = 32;

const PASSED: &str =
    "the directors have validated the change, and no VIP that it lists would go down";

/// How a command's change is made.
#[derive(Clone, Copy, Default)]
pub(crate) struct Change<'a> {
    pub(crate) dry_run: bool,
    pub(crate) json: bool,
    pub(crate) if_revision: Option<u64>,
    pub(crate) confirm_within: Option<Duration>,
    /// If set, an outage is refused with this remedy, and so scripts are tried too.
    pub(crate) remedy: Option<&'a str>,
    /// Puts a question to the operator, and fails on a no. A script has none.
    pub(crate) ask: Option<fn(&str) -> anyhow::Result<()>>,
    /// A failed try does not stop a repair, unless outages are refused.
    pub(crate) is_repair: bool,
    /// The change is always tried and its plan is shown, and the operator is asked even if nothing
    /// would be lost.
    pub(crate) is_reviewed: bool,
}

impl Change<'_> {
    pub(crate) fn new(dry_run: bool, json: bool, safeguards: Safeguards) -> Self {
        let Safeguards { keep_serving, confirm_within } = safeguards;
        let remedy = keep_serving.then_some("to force it, leave out --keep-serving");
        let ask = can_ask().then_some(ask_yes as _);
        Self { dry_run, json, confirm_within, remedy, ask, ..Self::default() }
    }

    pub(crate) fn is_tried(&self) -> bool {
        self.is_reviewed || self.remedy.is_some() || (self.ask.is_some() && !self.dry_run)
    }

    /// `send` makes the command's own call, with the options of the request that it is given:
    /// `dry_run`, `preflight`, `if_revision` and `confirm_within_ms`.
    pub(crate) fn make(
        &self,
        send: impl Fn(ApplyRequest) -> anyhow::Result<ApplyResponse>,
    ) -> anyhow::Result<ApplyResponse> {
        let within = self.confirm_within.map(|time| time.as_millis().try_into()).transpose()?;
        let request = ApplyRequest { confirm_within_ms: within, ..ApplyRequest::default() };
        let call = |preflight, if_revision| {
            let dry_run = preflight || self.dry_run;
            send(ApplyRequest { dry_run, preflight, if_revision, ..request.clone() })
        };
        let try_on = |revision| match call(true, revision) {
            Err(_) if self.is_repair && self.remedy.is_none() => Ok(None),
            tried => tried.map(Some),
        };
        let tried = if self.is_tried() { try_on(self.if_revision)? } else { None };
        let Some(tried) = tried else { return call(false, self.if_revision) };
        let revision = Some(tried.revision);
        let found = result_of(&tried)?;
        let shown = self.report(&tried, &found)?;
        if self.accept(&found, &shown)? {
            // The question may have been open for long, and its answer covers only what was shown.
            let mut again = result_of(&try_on(revision)?.unwrap_or_default())?;
            again.outages.retain(|outage| !found.outages.contains(outage));
            again.removals.retain(|removal| !found.removals.contains(removal));
            Self { is_reviewed: false, ..*self }.accept(&again, &losses_of(&again))?;
        }
        let mut answer =
            if self.is_reviewed && self.dry_run { tried } else { call(false, revision)? };
        let mut failures = warnings_of(&found);
        failures.retain(|line| self.is_reviewed && !answer.warnings.contains(line));
        answer.warnings.extend(failures);
        answer.warnings.retain(|line| self.json || !shown.contains(line));
        Ok(answer)
    }

    /// Refuses what a try has `found`, or shows the `report` of it and asks if need be. Returns whether
    /// the operator was asked.
    pub(crate) fn accept(
        &self,
        found: &PreflightResult,
        report: &[String],
    ) -> anyhow::Result<bool> {
        if let Some(remedy) = self.remedy {
            ensure!(found.outages.is_empty(), refusal(&found.outages, remedy));
        }
        let needs_consent = !self.dry_run && (self.is_reviewed || !losses_of(found).is_empty());
        let question = if self.is_reviewed { "Apply it?" } else { "Apply it anyway?" };
        let ask = self.ask.filter(|_| needs_consent);
        match ask {
            Some(ask) => ask(&format!("{}\n{question}", report.join("\n")))?,
            None => report.iter().for_each(|line| out::note(line)),
        }
        Ok(ask.is_some())
    }

    /// What the operator is told between the try and the commit.
    fn report(
        &self,
        tried: &ApplyResponse,
        found: &PreflightResult,
    ) -> anyhow::Result<Vec<String>> {
        let PreflightResult { removals, warnings, .. } = found.clone();
        let warn = |removal| format!("warning: {removal}, which --keep-serving does not prevent");
        Ok(match (self.is_reviewed, self.ask.is_some() && !self.dry_run) {
            (false, true) => [warnings, losses_of(found)].concat(),
            (false, false) => warnings.into_iter().chain(removals.iter().map(warn)).collect(),
            // The outcome has it all.
            (true, false) if self.json || self.dry_run => Vec::new(),
            (true, _) => {
                let ApplyResponse { changed_settings, plan_text, warnings, .. } = tried.clone();
                // The plan leaves out the timing and the quorum, so it would say that nothing changes.
                let is_misleading = !changed_settings.is_empty() && print::is_plan_empty(tried)?;
                let plan =
                    Vec::from_iter((!is_misleading).then(|| plan_text.trim_end().to_owned()));
                let failures = warnings_of(found);
                let passed = Vec::from_iter(failures.is_empty().then(|| PASSED.to_owned()));
                [changed_settings, plan, warnings, failures, removals, passed].concat()
            }
        })
    }
}

/// For a change that is derived from the current revision: `attempt` derives and makes it, and is
/// repeated if another change came first.
pub(crate) fn repeat_on_conflict<T>(attempt: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    for _ in 0..ATTEMPTS {
        match attempt() {
            Err(error) if code_of(&error) == Some(Code::Aborted) => {}
            result => return result,
        }
    }
    bail!(
        "other clients changed the configuration during all {ATTEMPTS} attempts: nothing was \
         changed; try again"
    )
}

/// Refuses a configuration without instances. `name` is what the refusal calls it.
pub(crate) fn require_instance(name: &str, config: &Config, remedy: &str) -> anyhow::Result<()> {
    ensure!(
        !config.instances.is_empty(),
        "{name} has no instances, so applying it would remove every VIP; {remedy}"
    );
    Ok(())
}

fn losses_of(found: &PreflightResult) -> Vec<String> {
    [&found.outages[..], &found.removals].concat()
}

/// Every new failure of a change that is not refused.
fn warnings_of(found: &PreflightResult) -> Vec<String> {
    let forced = found.outages.iter().map(|outage| format!("warning: {outage}"));
    found.warnings.iter().cloned().chain(forced).collect()
}

/// The result of the preflight. An older daemon makes none, so its plan is judged instead.
fn result_of(dry_run: &ApplyResponse) -> anyhow::Result<PreflightResult> {
    if dry_run.preflight.is_some() || !dry_run.changed {
        return Ok(dry_run.preflight.clone().unwrap_or_default());
    }
    let plan: Plan = serde_json::from_str(&dry_run.plan_json)?;
    let untried = "warning: the directors ran no checks on the change, because this member or the \
                   leader is a witness or runs an older version";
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
