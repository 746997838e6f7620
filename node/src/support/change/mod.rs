//! The command line's part in a change of the configuration: the options, the questions and the output.
//!
//! A script makes one call, and the daemon validates it. A question needs the result first, so on a
//! terminal the change is *tried*, by a dry run with a preflight. That result holds only for the
//! revision that it ran on, so the commit is conditional on that revision.

mod print;
mod review;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{bail, ensure};
use leasehold_daemon::api::grpc::{REMEDY, refusal};
use leasehold_daemon::support::out;
use leasehold_model::{Config, RefusalCode};
use leasehold_proto::control::{ApplyRequest, ApplyResponse, PreflightResult};
use tonic::Code;

pub(crate) use self::print::Wording;
use super::client::{code_of, may_be_applied, refusal_of};
use super::question::{ask_yes, can_ask};
use crate::args::Safeguards;

/// The limit of attempts when concurrent edits conflict. In each round, one of the writers succeeds.
const ATTEMPTS: usize = 32;

/// Puts a question to the operator, and fails on a no.
pub(crate) type Ask = fn(&str) -> anyhow::Result<()>;

/// Makes the command's own call, with the options of the request that it is given: `dry_run`,
/// `preflight`, `keep_serving`, `if_revision` and `confirm_within_ms`.
type Call<'a> = &'a dyn Fn(ApplyRequest) -> anyhow::Result<ApplyResponse>;

/// What becomes of a change that would take a served VIP or pool down.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum OnOutage {
    /// If nobody can be asked, it is refused.
    #[default]
    Ask,
    Refuse,
    Force,
}

/// How a command's change is made.
#[derive(Clone, Copy, Default)]
pub(crate) struct Change<'a> {
    pub(crate) dry_run: bool,
    pub(crate) json: bool,
    pub(crate) if_revision: Option<u64>,
    pub(crate) confirm_within: Option<Duration>,
    pub(crate) on_outage: OnOutage,
    /// How a refusal ends, if not in the usual way.
    pub(crate) remedy: Option<&'a str>,
    /// A script has none.
    pub(crate) ask: Option<Ask>,
    /// A repair goes on if it can't be validated, except with [`OnOutage::Refuse`].
    pub(crate) is_repair: bool,
}

/// What the operator is told between the try and the commit.
#[derive(Default)]
struct Report {
    lines: Vec<String>,
    question: Option<&'static str>,
}

impl Report {
    /// It asks only if something would be lost.
    fn of_losses(found: &PreflightResult) -> Self {
        let PreflightResult { outages, removals, warnings } = found;
        let has_losses = !outages.is_empty() || !removals.is_empty();
        let lines = [&warnings[..], outages, removals].concat();
        Self { lines, question: has_losses.then_some("Apply it anyway?") }
    }
}

impl Change<'_> {
    pub(crate) fn new(dry_run: bool, json: bool, safeguards: Safeguards) -> Self {
        let Safeguards { force, keep_serving, confirm_within } = safeguards;
        let on_outage = if force {
            OnOutage::Force
        } else if keep_serving {
            OnOutage::Refuse
        } else {
            OnOutage::Ask
        };
        let ask = can_ask().then_some(ask_yes as _);
        Self { dry_run, json, confirm_within, on_outage, ask, ..Self::default() }
    }

    /// See [`Call`] for `send`.
    pub(crate) fn make(
        &self,
        send: impl Fn(ApplyRequest) -> anyhow::Result<ApplyResponse>,
    ) -> anyhow::Result<ApplyResponse> {
        if self.on_outage == OnOutage::Force {
            return send(self.request()?);
        }
        if self.operator().is_some() {
            return self.make_after_try(&send);
        }
        let mut answer = match send(ApplyRequest { keep_serving: true, ..self.request()? }) {
            Err(error) if self.goes_on_after(&error) => return unvalidated(&send, self.request()?),
            answer => answer?,
        };
        // The answer to a commit names what it has removed.
        if self.dry_run {
            let removals = answer.preflight.iter().flat_map(|found| &found.removals);
            answer.warnings.extend(removals.map(|removal| format!("warning: {removal}")));
        }
        Ok(answer)
    }

    /// Like [`make`](Self::make) on a terminal, which needs no `keep_serving` in the daemon.
    pub(crate) fn make_after_try(&self, send: Call<'_>) -> anyhow::Result<ApplyResponse> {
        let tried = match self.try_on(self.if_revision, send) {
            Err(error) if self.goes_on_after(&error) => return unvalidated(send, self.request()?),
            tried => tried?,
        };
        let report = Report::of_losses(&tried.preflight.clone().unwrap_or_default());
        self.commit_if_agreed(tried, &report, send)
    }

    fn try_on(&self, if_revision: Option<u64>, send: Call<'_>) -> anyhow::Result<ApplyResponse> {
        send(ApplyRequest { dry_run: true, preflight: true, if_revision, ..self.request()? })
    }

    /// A dry run ends with its try. The answer's text does not repeat the lines of `report`.
    fn commit_if_agreed(
        &self,
        tried: ApplyResponse,
        report: &Report,
        send: Call<'_>,
    ) -> anyhow::Result<ApplyResponse> {
        let found = tried.preflight.clone().unwrap_or_default();
        if self.agree(&found, report)? {
            self.try_again(tried.revision, &found, send)?;
        }
        let mut answer = match self.dry_run {
            true => tried,
            false => send(ApplyRequest { if_revision: Some(tried.revision), ..self.request()? })?,
        };
        if !self.json {
            answer.warnings.retain(|line| !report.lines.contains(line));
        }
        Ok(answer)
    }

    /// Refuses the outages that were `found`, or shows `report`. Returns whether the operator was asked.
    fn agree(&self, found: &PreflightResult, report: &Report) -> anyhow::Result<bool> {
        let refuses_outages = match self.on_outage {
            OnOutage::Ask => self.operator().is_none(),
            OnOutage::Refuse => true,
            OnOutage::Force => false,
        };
        if refuses_outages && !found.outages.is_empty() {
            bail!(refusal(&found.outages, self.remedy.unwrap_or(REMEDY)));
        }
        let Some((ask, question)) = self.operator().zip(report.question) else {
            report.lines.iter().for_each(|line| out::note(line));
            return Ok(false);
        };
        ask(&format!("{}\n{question}", report.lines.join("\n")))?;
        Ok(true)
    }

    /// A question may have been open for long, and its answer covers only what was `shown`.
    fn try_again(
        &self,
        revision: u64,
        shown: &PreflightResult,
        send: Call<'_>,
    ) -> anyhow::Result<()> {
        let mut new = match self.try_on(Some(revision), send) {
            Err(error) if self.goes_on_after(&error) => return Ok(()),
            again => again?.preflight.unwrap_or_default(),
        };
        new.outages.retain(|outage| !shown.outages.contains(outage));
        new.removals.retain(|removal| !shown.removals.contains(removal));
        new.warnings.clear();
        self.agree(&new, &Report::of_losses(&new)).map(drop)
    }

    /// The change without any validation.
    fn request(&self) -> anyhow::Result<ApplyRequest> {
        let within = self.confirm_within.map(|time| time.as_millis().try_into()).transpose()?;
        Ok(ApplyRequest {
            dry_run: self.dry_run,
            if_revision: self.if_revision,
            confirm_within_ms: within,
            ..ApplyRequest::default()
        })
    }

    /// A dry run asks nothing.
    pub(crate) fn operator(&self) -> Option<Ask> {
        if self.dry_run { None } else { self.ask }
    }

    /// Whether the change goes on without validation after `error`. If the validation was not the
    /// cause, the error comes again.
    fn goes_on_after(&self, error: &anyhow::Error) -> bool {
        let is_optional = match self.on_outage {
            OnOutage::Ask => self.is_repair,
            OnOutage::Refuse => false,
            OnOutage::Force => true,
        };
        is_optional
            && matches!(code_of(error), Some(Code::FailedPrecondition | Code::Unavailable))
            && refusal_of(error) != Some(RefusalCode::Outage)
            && !may_be_applied(error)
    }
}

fn unvalidated(send: Call<'_>, request: ApplyRequest) -> anyhow::Result<ApplyResponse> {
    let mut answer = send(request)?;
    answer.warnings.push("warning: the directors could not validate this change".to_owned());
    Ok(answer)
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
