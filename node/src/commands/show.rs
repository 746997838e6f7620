//! `status`, `member list` and `rs list`.

use std::time::Duration;

use anyhow::ensure;
use leasehold_daemon::support::out;
use leasehold_daemon::support::status::decode;
use leasehold_daemon::support::utc::utc;
use leasehold_node_core::observability::status::{Status, VirtualServer};
use leasehold_proto::control::StatusRequest;
use leasehold_raft::clock::unix_ms;
use serde_json::Value;

use crate::args;
use crate::support::client::Target;
use crate::support::overview;
use crate::support::sheet::{Sheet, Tone};

const WATCH_EVERY: Duration = Duration::from_secs(1);

pub(crate) fn status(target: &Target, args: &args::Status) -> anyhow::Result<()> {
    loop {
        match (args.json, args.watch) {
            (true, _) => out::data(&fetch_text_with_holders(target)?)?,
            (false, false) => {
                let mut sheet = Sheet::for_stdout();
                overview::status(&mut sheet, &fetch_holders_view(target)?, args.all);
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
    let mut sheet = Sheet::for_stdout();
    let rows = out::terminal_rows();
    sheet.line(Tone::Dim, &utc(unix_ms()));
    match fetch_holders_view(target) {
        Ok(status) => overview::status(&mut sheet, &status, shows_all),
        Err(error) if rows.is_some() => sheet.line(Tone::Bad, &format!("{error:#}")),
        Err(error) => return Err(error),
    }
    match rows {
        Some(rows) => out::screen(&sheet.text, rows),
        None => out::data(&(sheet.text + "\n")),
    }
}

pub(crate) fn members(target: &Target, json: bool) -> anyhow::Result<()> {
    if json {
        return out::data(&part(&fetch_text(target)?, NODES)?.to_string());
    }
    let mut sheet = Sheet::for_stdout();
    overview::nodes(&mut sheet, &fetch(target)?.nodes, true);
    out::data(&sheet.text)
}

/// Lists the real servers of the virtual server `name`, or all real servers if `name` is empty.
pub(crate) fn real_servers(target: &Target, name: &str, json: bool) -> anyhow::Result<()> {
    let text = fetch_text_with_holders(target)?;
    let all = holders_view(&text)?.virtual_servers;
    let listed: Vec<_> =
        (0..all.len()).filter(|nth| name.is_empty() || all[*nth].name == name).collect();
    ensure!(
        name.is_empty() || !listed.is_empty(),
        "no virtual server is called {name}; `leasehold rs list` shows their names"
    );
    if json {
        let mut all = part(&text, VIRTUAL_SERVERS)?;
        return out::data(&Value::from_iter(listed.iter().map(|nth| all[nth].take())).to_string());
    }
    if listed.is_empty() {
        out::note("none configured");
    }
    let mut sheet = Sheet::for_stdout();
    overview::virtual_servers(
        &mut sheet,
        &Vec::from_iter(listed.iter().map(|nth| &all[*nth])),
        &[],
    );
    out::text(&sheet.text)
}

/// Prints the name of each item in the status document's `list`.
pub(crate) fn names(target: &Target, list: &str) -> anyhow::Result<()> {
    let without_virtual_servers = list != "virtual_servers";
    let asked = StatusRequest { without_virtual_servers, ..StatusRequest::default() };
    let status = decode(&request(target, asked)?)?;
    let names: Vec<&str> = match list {
        "instances" => status.instances.iter().map(|instance| instance.name.as_str()).collect(),
        "nodes" => status.member_names(),
        "virtual_servers" => {
            status.virtual_servers.iter().map(|server| server.name.as_str()).collect()
        }
        _ => Vec::new(),
    };
    out::text(&names.join("\n"))
}

/// The status without the virtual servers, whose size grows with the real servers.
pub(crate) fn fetch(target: &Target) -> anyhow::Result<Status> {
    decode(&fetch_text(target)?)
}

pub(crate) fn fetch_text(target: &Target) -> anyhow::Result<String> {
    request(target, StatusRequest { without_virtual_servers: true, ..StatusRequest::default() })
}

fn fetch_holders_view(target: &Target) -> anyhow::Result<Status> {
    holders_view(&fetch_text_with_holders(target)?)
}

/// The status with the real servers as their holders see them.
fn holders_view(text: &str) -> anyhow::Result<Status> {
    let mut status = decode(text)?;
    status.virtual_servers.iter_mut().for_each(VirtualServer::adopt_holders_view);
    Ok(status)
}

/// Only commands that show real servers ask for this, because it costs each holder a call.
fn fetch_text_with_holders(target: &Target) -> anyhow::Result<String> {
    request(target, StatusRequest { with_holders: true, ..StatusRequest::default() })
}

/// The status without verdict, instances and virtual servers, for which the daemon asks no leader.
pub(crate) fn fetch_membership_text(target: &Target) -> anyhow::Result<String> {
    request(target, StatusRequest { members_only: true, ..StatusRequest::default() })
}

fn request(target: &Target, request: StatusRequest) -> anyhow::Result<String> {
    Ok(target.ask(async |mut client| client.status(request).await)?.json)
}

/// The parts of the status that commands print with `--json`.
pub(crate) const HEALTH: &str = "/health";
pub(crate) const NODES: &str = "/nodes";
pub(crate) const TIMING: &str = "/cluster/timing";
pub(crate) const VIRTUAL_SERVERS: &str = "/virtual_servers";

/// The part at a JSON pointer, as the daemon wrote it. [`Status`] would drop a newer daemon's
/// fields, and add those that an older daemon lacks.
pub(crate) fn part(status: &str, pointer: &str) -> anyhow::Result<Value> {
    let mut whole: Value = serde_json::from_str(status)?;
    Ok(whole.pointer_mut(pointer).map(Value::take).unwrap_or_default())
}

pub(crate) fn align<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: Vec<_> = (0..N).map(width).collect();
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}  "));
        cells.collect::<String>().trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use leasehold_node_core::observability::cluster_health::ClusterHealth;

    use super::*;

    #[test]
    fn every_part_is_in_the_status() {
        let health = Some(ClusterHealth::new(Vec::new(), None, 0));
        let status: Status = Status { health, ..Status::default() };
        let text = serde_json::to_string(&status).unwrap();
        for wanted in [HEALTH, NODES, TIMING, VIRTUAL_SERVERS] {
            assert!(!part(&text, wanted).unwrap().is_null());
        }
    }

    #[test]
    fn a_part_has_exactly_the_fields_that_the_daemon_wrote() {
        let nodes = r#"[{"name":"ds1","zone":"west"}]"#;
        let text = format!(r#"{{"nodes":{nodes}}}"#);
        assert_eq!(part(&text, NODES).unwrap().to_string(), nodes);
    }
}
