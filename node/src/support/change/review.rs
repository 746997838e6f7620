//! The change of `leasehold edit`, which shows its whole plan, and asks even if nothing would be lost.

use leasehold_proto::control::{ApplyRequest, ApplyResponse, PreflightResult};

use super::{Change, Report, print};

const PASSED: &str =
    "the directors have validated the change, and no VIP that it lists would go down";

impl Change<'_> {
    /// Like [`make`](Self::make). A forced change is tried too, so that the review has its failures.
    pub(crate) fn review(
        &self,
        send: impl Fn(ApplyRequest) -> anyhow::Result<ApplyResponse>,
    ) -> anyhow::Result<ApplyResponse> {
        let tried = match self.try_on(self.if_revision, &send) {
            Err(error) if self.goes_on_after(&error) => {
                send(ApplyRequest { dry_run: true, ..self.request()? })?
            }
            tried => tried?,
        };
        let mut failures = tried.preflight.as_ref().map(failures_of).unwrap_or_default();
        // The outcome of a dry run has the plan, and a reader of JSON wants no text.
        let report = match self.operator().is_none() && (self.dry_run || self.json) {
            true => Report::default(),
            false => Report { lines: lines_of(&tried)?, question: Some("Apply it?") },
        };
        let mut answer = self.commit_if_agreed(tried, &report, &send)?;
        failures.retain(|line| !answer.warnings.contains(line));
        failures.retain(|line| self.json || !report.lines.contains(line));
        answer.warnings.extend(failures);
        Ok(answer)
    }
}

fn lines_of(tried: &ApplyResponse) -> anyhow::Result<Vec<String>> {
    let mut lines = tried.changed_settings.clone();
    // The plan leaves out the timing and the quorum, so it would say that nothing changes.
    if lines.is_empty() || !print::is_plan_empty(tried)? {
        lines.push(tried.plan_text.trim_end().to_owned());
    }
    lines.extend_from_slice(&tried.warnings);
    let Some(found) = &tried.preflight else { return Ok(lines) };
    let failures = failures_of(found);
    lines.extend(failures.iter().chain(&found.removals).cloned());
    if failures.is_empty() {
        lines.push(PASSED.to_owned());
    }
    Ok(lines)
}

/// Every new failure of a change that is not refused.
fn failures_of(found: &PreflightResult) -> Vec<String> {
    let forced = found.outages.iter().map(|outage| format!("warning: {outage}"));
    found.warnings.iter().cloned().chain(forced).collect()
}
