//! `health`: prints the cluster's verdict and its conditions, and exits as a monitoring plugin does.

use std::process::ExitCode;

use anyhow::Context;
use leasehold_daemon::support::out;
use leasehold_daemon::support::status::decode;
use leasehold_model::Severity;
use leasehold_node_core::observability::cluster_health::{ClusterHealth, HealthVerdict};
use leasehold_node_core::observability::status::Status;

use super::show;
use crate::args::Output;
use crate::support::client::Target;
use crate::support::sheet::{Sheet, Tone};

/// The exit status if the daemon gives no verdict.
const UNKNOWN: u8 = 3;

pub(crate) fn health(target: &Target, output: Output) -> ExitCode {
    let (text, code) = describe(target, output).unwrap_or_else(|error| {
        let mut sheet = Sheet::for_stdout();
        let headline = format!("UNKNOWN: {error:#}");
        sheet.line(Tone::Warning, &headline);
        let json = serde_json::json!({"verdict": "unknown", "headline": headline});
        (if output.json { json.to_string() } else { sheet.text }, UNKNOWN)
    });
    ExitCode::from(out::data(&text).map_or(UNKNOWN, |()| code))
}

/// The output and the exit status.
fn describe(target: &Target, output: Output) -> anyhow::Result<(String, u8)> {
    let text = show::fetch_text(target)?;
    let status = decode(&text)?;
    let code = of_status(&status)?.verdict.number();
    if output.json {
        return Ok((show::part(&text, show::HEALTH)?.to_string(), code));
    }
    let mut sheet = Sheet::for_stdout();
    render(&mut sheet, &status, usize::MAX);
    Ok((sheet.text, code))
}

pub(crate) fn of_status(status: &Status) -> anyhow::Result<&ClusterHealth> {
    status.health.as_ref().context("the daemon does not report the health")
}

/// Adds the verdict, and the worst conditions up to `limit`.
pub(crate) fn render(sheet: &mut Sheet, status: &Status, limit: usize) {
    let Some(health) = &status.health else { return };
    sheet.line(tone(health.verdict), &health.headline);
    let shown = || health.conditions.iter().take(limit);
    let width = shown().map(|condition| condition.label().len()).max().unwrap_or(0);
    for condition in shown() {
        let tone = match condition.severity == Severity::Notice {
            true => Tone::Dim,
            false => tone(HealthVerdict::of(condition.severity)),
        };
        let margin = format!("  {:width$}  ", condition.label());
        let text = format!("{} [{}]", condition.line(), condition.code.name());
        sheet.hanging((tone, &margin), (Tone::Plain, &text));
    }
    if let Some(more) = health.conditions.len().checked_sub(limit).filter(|more| *more > 0) {
        sheet.line(Tone::Dim, &format!("  and {more} more: see `leasehold health`"));
    }
}

fn tone(verdict: HealthVerdict) -> Tone {
    match verdict {
        HealthVerdict::Ok => Tone::Good,
        HealthVerdict::Degraded => Tone::Warning,
        HealthVerdict::Down => Tone::Bad,
    }
}
