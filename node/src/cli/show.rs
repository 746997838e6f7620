//! `status`, `member list` and `rs list`.

use std::fmt::Write;
use std::time::Duration;

use anyhow::ensure;
use leasehold_proto::control::StatusRequest;
use leasehold_raft::clock::unix_ms;
use serde_json::Value;

use super::args::Status;
use super::client::Target;
use super::overview;
use super::sheet::{Sheet, Tone};
use crate::support::out;
use crate::support::utc::utc;

const WATCH_EVERY: Duration = Duration::from_secs(1);

pub(super) fn status(target: &Target, args: &Status) -> anyhow::Result<()> {
    loop {
        match (args.json, args.watch) {
            (true, _) => out::data(&fetch_text(target)?)?,
            (false, false) => {
                let mut sheet = Sheet::for_stdout();
                overview::status(&mut sheet, &fetch(target)?, args.all);
                out::data(&sheet.text)?;
            }
            (false, true) => watch_once(target, args.all)?,
        }
        if !args.watch {
            return Ok(());
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

/// Prints one update of `status --watch`. On a terminal, redraws in place and shows errors instead
/// of failing, so the watch survives a daemon restart.
fn watch_once(target: &Target, shows_all: bool) -> anyhow::Result<()> {
    let (mut sheet, rows) = (Sheet::for_stdout(), out::terminal_rows());
    sheet.line(Tone::Dim, &utc(unix_ms()));
    match fetch(target) {
        Ok(status) => overview::status(&mut sheet, &status, shows_all),
        Err(error) if rows.is_some() => sheet.line(Tone::Bad, &format!("{error:#}")),
        Err(error) => return Err(error),
    }
    match rows {
        Some(rows) => out::screen(&sheet.text, rows),
        None => out::data(&(sheet.text + "\n")),
    }
}

pub(super) fn members(target: &Target, json: bool) -> anyhow::Result<()> {
    let status = fetch(target)?;
    if json {
        return out::data(&status["nodes"].to_string());
    }
    let mut sheet = Sheet::for_stdout();
    overview::nodes(&mut sheet, &status);
    out::data(&sheet.text)
}

/// Lists the real servers of the virtual server `name`, or all real servers if `name` is empty.
pub(super) fn real_servers(target: &Target, name: &str, json: bool) -> anyhow::Result<()> {
    let status = fetch(target)?;
    let all = overview::each(&status["virtual_servers"]);
    let servers: Vec<&Value> =
        all.filter(|server| name.is_empty() || server["name"] == name).collect();
    ensure!(
        name.is_empty() || !servers.is_empty(),
        "no virtual server is called {name}; `leasehold rs list` shows their names"
    );
    if json {
        return out::data(&serde_json::to_string(&servers)?);
    }
    if servers.is_empty() {
        out::note("none configured");
    }
    let mut sheet = Sheet::for_stdout();
    overview::virtual_servers(&mut sheet, servers, &[]);
    out::text(&sheet.text)
}

/// Prints the name of each item in the status document's `list`.
pub(super) fn names(target: &Target, list: &str) -> anyhow::Result<()> {
    let status = fetch(target)?;
    let names = overview::each(&status[list]).filter_map(|item| item["name"].as_str());
    out::text(&names.collect::<Vec<_>>().join("\n"))
}

pub(super) fn fetch(target: &Target) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&fetch_text(target)?)?)
}

fn fetch_text(target: &Target) -> anyhow::Result<String> {
    let answer = target.call(async |mut client| client.status(StatusRequest::default()).await)?;
    Ok(answer.into_inner().json)
}

pub(super) fn align<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: Vec<_> = (0..N).map(width).collect();
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            // Writing to a string can't fail.
            let _ = write!(line, "{cell:<width$}  ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}
