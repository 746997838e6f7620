//! `health`: prints the cluster's verdict and its conditions, and exits as a monitoring plugin does.

use std::process::ExitCode;

use anyhow::Context;
use leasehold_model::Severity;
use leasehold_node_core::cluster_health::{ClusterHealth, HealthVerdict};
use serde::Deserialize;
use serde_json::Value;

use super::args::Output;
use super::client::Target;
use super::sheet::{Sheet, Tone};
use super::show;
use crate::support::out;

/// The exit status if the daemon gives no verdict.
const UNKNOWN: u8 = 3;

pub(super) fn health(target: &Target, output: Output) -> ExitCode {
    let health = show::fetch(target).and_then(|status| of_status(&status));
    let mut sheet = Sheet::for_stdout();
    let text = match (&health, output.json) {
        (Ok(health), true) => serde_json::json!(health).to_string(),
        (Err(error), true) => {
            let headline = format!("UNKNOWN: {error:#}");
            serde_json::json!({"verdict": "unknown", "headline": headline}).to_string()
        }
        (_, false) => {
            render(&mut sheet, &health, usize::MAX);
            sheet.text
        }
    };
    match (out::data(&text), health) {
        (Ok(()), Ok(health)) => ExitCode::from(health.verdict.number()),
        (Err(_), _) | (_, Err(_)) => ExitCode::from(UNKNOWN),
    }
}

pub(super) fn of_status(status: &Value) -> anyhow::Result<ClusterHealth> {
    ClusterHealth::deserialize(&status["health"])
        .ok()
        .context("the daemon runs an older version, which gives no verdict; restart it")
}

/// Adds the verdict, and the worst conditions up to `limit`.
pub(super) fn render(sheet: &mut Sheet, health: &anyhow::Result<ClusterHealth>, limit: usize) {
    let health = match health {
        Ok(health) => health,
        Err(error) => return sheet.line(Tone::Warning, &format!("UNKNOWN: {error:#}")),
    };
    sheet.line(tone(health.verdict), &health.headline);
    let shown = || health.conditions.iter().take(limit);
    let width = shown().map(|condition| condition.severity.name().len()).max().unwrap_or(0);
    for condition in shown() {
        let tone = match condition.severity == Severity::Notice {
            true => Tone::Dim,
            false => tone(HealthVerdict::of(condition.severity)),
        };
        let margin = format!("  {:width$}  ", condition.severity.name());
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
