//! Renders the status as text: the verdict first, then the tables.

use std::collections::BTreeMap;

use leasehold_daemon::support::utc::utc;
use leasehold_model::{Code, CopyState, Severity};
use leasehold_node_core::observability::events::{describe_outage, time_of_day};
use leasehold_node_core::observability::status::{
    Check, Cluster, Holders, Instance, Member, Priority, RealServer, Status, VirtualServer,
};
use leasehold_raft::clock::unix_ms;
use leasehold_raft::state::{FORMAT, Outage, Precision};

use super::sheet::{Cell, Sheet, Tone, heading, plain};
use crate::commands::health;

/// Without `--all`, each list has at most this many lines, so that the status fits a screen.
const LINES_MAX: usize = 12;

/// A younger answer of a holder counts as current.
const AGE_SHOWN_FROM_MS: u64 = 2000;

pub(crate) fn status(sheet: &mut Sheet, status: &Status, shows_all: bool) {
    let limit = if shows_all { usize::MAX } else { LINES_MAX };
    health::render(sheet, status, limit / 2);
    sheet.gap();
    let cluster = &status.cluster;
    let (shown, hidden) =
        shorten(&status.instances, limit, |_| 1, |instance| state(instance, status) != "served");
    instances(sheet, &shown, status);
    note_hidden(sheet, hidden, "instances");
    copies(sheet, &status.instances);
    adverts(sheet, &shown, status);
    sheet.gap();
    nodes(sheet, &status.nodes, shows_all);
    let rows = |server: &VirtualServer| 1 + server.real_servers.len();
    let has_fault = |server: &VirtualServer| {
        !server.quorum
            || server.real_servers.iter().any(|real| {
                !["up", "unknown"].contains(&&*real.state)
                    || real.on_holder.as_ref().is_some_and(|held| !held.differs.is_empty())
            })
    };
    let (shown, hidden) = shorten(&status.virtual_servers, limit, rows, has_fault);
    let stated = status.conditions().iter().take(limit / 2);
    let stated: Vec<_> = stated.map(|condition| condition.reason.as_str()).collect();
    tracked(sheet, status, limit, &stated);
    virtual_servers(sheet, &shown, &stated);
    note_hidden(sheet, hidden, "virtual servers");
    sheet.gap();
    let Cluster { id, term, revision, .. } = cluster;
    let leader = leader(cluster);
    let armed = if cluster.armed { "  armed" } else { "" };
    let term = if shows_all { format!("  term {term}") } else { String::new() };
    let line = format!("cluster {id}  revision {revision}{term}  Raft leader {leader}{armed}");
    sheet.line(Tone::Dim, &line);
}

/// The items of `list` that fit into `limit` rows, and the number of the others. If not all fit,
/// the items with a fault come first. The first item is always shown.
fn shorten<T>(
    list: &[T],
    limit: usize,
    rows: fn(&T) -> usize,
    has_fault: impl Fn(&T) -> bool,
) -> (Vec<&T>, usize) {
    let mut items: Vec<&T> = list.iter().collect();
    if list.iter().map(rows).sum::<usize>() > limit {
        items.retain(|item| has_fault(item));
        items.extend(list.iter().filter(|item| !has_fault(item)));
        let mut used = 0;
        let fitting = items.iter().take_while(|item| {
            used += rows(item);
            used < limit
        });
        items.truncate(fitting.count().max(1));
    }
    let hidden = list.len() - items.len();
    (items, hidden)
}

fn note_hidden(sheet: &mut Sheet, count: usize, noun: &str) {
    if count > 0 {
        sheet.line(Tone::Dim, &format!("and {count} more {noun}: see `leasehold status --all`"));
    }
}

/// The leader's name. If there is no leader, says so and names the last known leader.
fn leader(cluster: &Cluster) -> String {
    if let Some(leader) = &cluster.leader {
        return leader.clone();
    }
    let none = "none: no quorum, or an election in progress";
    match (&cluster.last_leader, cluster.leader_heard_ms_ago) {
        (Some(last), Some(ago)) => {
            format!("{none} (last {last}, {}.{} s ago)", ago / 1000, ago % 1000 / 100)
        }
        (Some(_) | None, _) => none.to_owned(),
    }
}

pub(crate) fn nodes(sheet: &mut Sheet, nodes: &[Member], shows_ids: bool) {
    let mut rows = vec![heading(["MEMBER", "ID", "ROLE", "VOTER", "STATE", "ADDRESS", "VERSION"])];
    let mut nodes = Vec::from_iter(nodes);
    nodes.sort_by_key(|node| &node.name);
    for node in nodes {
        let absent = node.absent.as_ref();
        let state = match node.state.as_str() {
            _ if absent.is_some_and(|absent| absent.stopped) => "stopped",
            "silent" => "unreachable",
            state => state,
        };
        let since = absent.map(|absent| format!("since {}", time_of_day(absent.since_unix_ms)));
        let version = match (node.version.as_deref(), node.format) {
            (Some(version), _) => version,
            (None, Some(format)) if format < FORMAT => "older",
            (None, _) if since.is_some() => "",
            (None, _) => "-",
        };
        rows.push([
            plain(&node.name),
            plain(node.id.to_string()),
            plain(node.role.map_or_else(|| "-".to_owned(), |role| role.to_string())),
            plain(match (node.voter, node.has_vote) {
                (true, false) => "not now",
                (true, true) => "yes",
                (false, _) => "no",
            }),
            match state == "up" && node.troubles.as_ref().is_some_and(|all| !all.is_empty()) {
                true => (Tone::Warning, state.to_owned()),
                false => state_cell(state),
            },
            plain(&node.address),
            // One cell for both, so that the row fits the table's width.
            plain(format!("{version}  {}", since.unwrap_or_default()).trim()),
        ]);
    }
    let mut rows = Vec::from_iter(rows.into_iter().map(Vec::from));
    if !shows_ids {
        rows.iter_mut().for_each(|row| drop(row.remove(1)));
    }
    sheet.table(&rows);
}

fn instances(sheet: &mut Sheet, instances: &[&Instance], status: &Status) {
    let cluster = &status.cluster;
    let mut rows = vec![heading(["INSTANCE", "HOLDER", "STATE", "PRIORITIES", "VIPS"])];
    for instance in instances {
        let holders = instance.holders.as_ref().filter(|all| !all.is_empty());
        let holders = holders.map(|all| all.join(",")).or_else(|| instance.holder.clone());
        let (tone, mut state) = state_cell(state(instance, status));
        match &instance.pin {
            Some(_) if instance.holder == instance.pin => state += ", pinned",
            Some(pin) => state += &format!(", pinned to {pin}"),
            None => {}
        }
        state.extend(cluster.pause.is_some().then_some(", paused"));
        rows.push([
            plain(&instance.name),
            plain(holders.as_deref().unwrap_or("-")),
            (tone, state),
            plain(priorities(instance)),
            plain(instance.vips.join(" ")),
        ]);
    }
    sheet.table(&rows);
    outages(
        sheet,
        instances,
        if cluster.may_be_outdated { "not known to be served" } else { "down" },
    );
}

/// One line for the standbys of all instances. A copy counts as current only if all of it is.
fn copies(sheet: &mut Sheet, instances: &[Instance]) {
    let current = CopyState::Current.name();
    let mut states = BTreeMap::new();
    for (director, state) in instances.iter().flat_map(|instance| &instance.copies) {
        if states.get(director).is_none_or(|known| *known == current) {
            states.insert(director, state.as_str());
        }
    }
    if !states.is_empty() {
        let tone = if states.values().all(|it| *it == current) { Tone::Dim } else { Tone::Warning };
        let all =
            Vec::from_iter(states.iter().map(|(director, state)| format!("{director} {state}")));
        sheet.line(tone, &format!("copies of the connections: {}", all.join(", ")));
    }
}

/// One line for all instances whose running outages read the same.
fn outages(sheet: &mut Sheet, instances: &[&Instance], state: &str) {
    let mut names: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for instance in instances {
        let Some(ms) = instance.outage_ms else { continue };
        let precision = instance.outage_precision.unwrap_or(Precision::About);
        names.entry(describe_outage(Outage { ms, precision })).or_default().push(&instance.name);
    }
    for (length, names) in names {
        sheet.line(Tone::Bad, &format!("{}: {state} for {length}", names.join(", ")));
    }
}

/// An instance's state. The holder reports `held` and the other members `assigned`, and both are
/// shown as `served`, unless the verdict counts the instance as down.
fn state<'a>(instance: &'a Instance, status: &Status) -> &'a str {
    let mut down = status.conditions().iter().filter(|found| found.severity == Severity::Down);
    match instance.state.as_str() {
        _ if instance.unserved.is_some() && status.cluster.may_be_outdated => "unknown",
        _ if instance.unserved.is_some() && instance.holder.is_some() => "unserved",
        "held" | "assigned" if down.any(|found| found.instances.contains(&instance.name)) => "down",
        "held" | "assigned" => "served",
        state => state,
    }
}

/// The directors that have a priority, with what tracking adds: `ds1=150-60 ds2=100`.
fn priorities(instance: &Instance) -> String {
    let describe = |(director, priority): (&String, &Priority)| {
        let configured = Some(i16::from(priority.configured)).filter(|number| *number > 0)?;
        Some(match priority.effective.map_or(0, |effective| i16::from(effective) - configured) {
            0 => format!("{director}={configured}"),
            delta => format!("{director}={configured}{delta:+}"),
        })
    };
    let all = instance.priorities.iter().filter_map(describe);
    all.reduce(|all, next| format!("{all} {next}")).unwrap_or_else(|| "-".to_owned())
}

/// Lists problems with the VRRP adverts that this node receives and sends.
fn adverts(sheet: &mut Sheet, instances: &[&Instance], status: &Status) {
    for instance in instances {
        let Instance { name, vrrp: Some(vrrp), .. } = instance else { continue };
        let is_explained = status.conditions().iter().any(|condition| {
            condition.code == Code::InterfaceDown
                && condition.members.contains(status.own_name())
                && condition.instances.contains(name)
        });
        let unsent = if is_explained { None } else { vrrp.unsent.as_ref() };
        let unsent = unsent.map(|why| format!("adverts are not being sent: {why}"));
        let dropped = vrrp.dropped.iter();
        let dropped = dropped.map(|(reason, count)| format!("adverts dropped ({reason}): {count}"));
        for text in unsent.into_iter().chain(dropped) {
            sheet.gap();
            sheet.line(Tone::Warning, &format!("{name}: {text}"));
        }
    }
}

/// Adds the table of the items that this member tracks, without the reasons that are `stated` above.
fn tracked(sheet: &mut Sheet, status: &Status, limit: usize, stated: &[&str]) {
    if status.tracked.is_empty() {
        return;
    }
    let has_fault = |check: &Check| !["passed", "read"].contains(&&*check.result);
    let (shown, hidden) = shorten(&status.tracked, limit, |_| 1, has_fault);
    let mut rows = vec![heading(["TRACKED HERE", "RESULT", "SINCE (UTC)", "TOOK", "DETAIL"])];
    for check in shown {
        let item = format!("{} {}", check.kind, check.name.as_deref().unwrap_or_default());
        let is_new =
            |why: &&str| !stated.iter().any(|line| line.contains(&item) && line.contains(why));
        rows.push([
            plain(&item),
            state_cell(&check.result),
            plain(since(check).as_deref().unwrap_or("-")),
            plain(check.duration_ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms"))),
            plain(check.detail.as_deref().filter(is_new).unwrap_or_default()),
        ]);
    }
    sheet.gap();
    sheet.table(&rows);
    note_hidden(sheet, hidden, "tracked items");
}

/// Since when a check has had its result, in UTC: the time within the last day, and else the date.
fn since(check: &Check) -> Option<String> {
    let since = check.since_unix_ms?;
    let is_recent = unix_ms().saturating_sub(since) < 24 * 3_600_000;
    utc(since).split(' ').nth(usize::from(is_recent)).map(str::to_owned)
}

/// Adds the table of virtual servers, each followed by one row per real server. It does not repeat
/// the faults that are `stated` above it.
pub(crate) fn virtual_servers(sheet: &mut Sheet, servers: &[&VirtualServer], stated: &[&str]) {
    let mut rows =
        vec![heading(["VIRTUAL SERVER", "FWD", "WEIGHT", "STATE", "ACT/INACT", "CHECKS (UTC)"])];
    let count = |value: Option<u32>| value.map_or_else(|| "-".to_owned(), |n| n.to_string());
    let bare = |name: String, state: &str, note: &str| {
        [plain(name), plain(""), plain(""), state_cell(state), plain(""), plain(note)]
    };
    for server in servers {
        let name = format!("{} {}", server.name, server.scheduler);
        let source = server.holders.as_ref().map(source).unwrap_or_default();
        rows.push(if server.quorum {
            bare(name, server.state.as_deref().unwrap_or("up"), &source)
        } else {
            bare(name, "down", format!("too few real servers {source}").trim_end())
        });
        for real in &server.real_servers {
            let results = check_results(real, stated);
            let remarks = remarks(real);
            rows.push([
                plain(format!("  -> {}", real.address)),
                plain(&real.forward),
                plain(real.weight.to_string()),
                state_cell(if real.state == "up" && real.checks == 0 {
                    "unchecked"
                } else {
                    &real.state
                }),
                plain(format!("{}/{}", count(real.active), count(real.inactive))),
                plain(if remarks.is_empty() { &results } else { &remarks }),
            ]);
            if !remarks.is_empty() && !results.is_empty() && real.checks > 0 {
                rows.push(bare("     checks".to_owned(), "", &results));
            }
        }
        if let Some(sorry) = &server.sorry_server {
            let state = match server.state.as_deref() {
                Some("unknown") => "unknown",
                _ if sorry.serves => "serving",
                _ => "unused",
            };
            rows.push(bare(format!("  -> {}", sorry.address), state, "(sorry server)"));
        }
    }
    if rows.len() > 1 {
        sheet.gap();
        sheet.table(&rows);
    }
}

/// Whose view of a virtual server is shown.
fn source(holders: &Holders) -> String {
    let mut text = match (holders.answered.is_empty(), holders.unanswered.is_empty()) {
        (true, true) => "as seen by this member; there is no holder".to_owned(),
        (true, false) => "as seen by this member".to_owned(),
        (false, _) => format!("as seen by {}", holders.answered.join(", ")),
    };
    if holders.age_ms >= AGE_SHOWN_FROM_MS {
        text += &format!(" {} s ago", holders.age_ms / 1000);
    }
    if !holders.unanswered.is_empty() {
        text += &format!("; no answer from the holder {}", holders.unanswered.join(", "));
    }
    text
}

/// The result of each of the real server's checks, or why there is none.
fn check_results(real: &RealServer, stated: &[&str]) -> String {
    let subject = format!("real server {} ", real.address);
    let is_new =
        |why: &&str| !stated.iter().any(|line| line.starts_with(&subject) && line.ends_with(why));
    let describe = |check: &Check| {
        let mut text = format!("{} {}", check.kind, check.result);
        text.extend(since(check).map(|since| format!(" since {since}")));
        text.extend(check.detail.as_deref().filter(is_new).map(|why| format!(": {why}")));
        text
    };
    let mut notes: Vec<_> = real.check_results.iter().map(describe).collect();
    if notes.is_empty() {
        let note = match real.why.as_deref() {
            Some(why) => Some(why).filter(is_new),
            None if real.checks == 0 => Some("no check"),
            None => (real.state == "unknown").then_some("ask the holder"),
        };
        notes.extend(note.map(str::to_owned));
    }
    notes.join("; ")
}

/// Any override of the real server, and which directors disagree on its health.
fn remarks(real: &RealServer) -> String {
    let mut notes = Vec::new();
    if let Some(setting) = &real.r#override {
        notes.push(format!("override: {setting}"));
    }
    let down: Vec<_> = real.down_for.iter().map(|failed| failed.director.as_str()).collect();
    if !down.is_empty() && !real.up_for.is_empty() {
        notes.push(format!("down for {}, up for {}", down.join(" "), real.up_for.join(" ")));
    } else if let Some(held) = real.on_holder.as_ref().filter(|held| !held.differs.is_empty()) {
        let views = [(&held.director, &held.state)].into_iter().chain(&held.differs);
        let views = views.map(|(director, state)| format!("{state} for {director}"));
        notes.push(Vec::from_iter(views).join(", "));
    }
    notes.join("; ")
}

fn state_cell(state: &str) -> Cell {
    let tone = match state {
        "up" | "served" | "passed" => Tone::Good,
        "unreachable" | "down" | "unassigned" | "unserved" => Tone::Bad,
        "unknown" | "unchecked" | "unused" | "joining" | "pending" | "read" => Tone::Plain,
        _ => Tone::Warning,
    };
    (tone, state.to_owned())
}

#[cfg(test)]
mod tests;
