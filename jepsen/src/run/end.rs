//! The end of a run: waits for recovery, reads the final state, and runs the checkers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::MemberCli;
use leasehold_lab::{LabError, Observation, now_ns, until};
use serde_json::Value;

use super::testbed::{Collected, LOGS, Testbed};
use super::{Report, Settings, events, fence};
use crate::check::{self, Judged, Run, Verdict};
use crate::history::{
    Config, Final, Folder, FolderError, Kernel, Member, Observations, Planned, Setup, Version,
    WayOut,
};
use crate::nemesis::{Active, World};
use crate::workload::document::Document;

/// Timeout for recovery. It is many times longer than an election, a join and a first lease
/// together.
const REST_WITHIN: Duration = Duration::from_secs(90);

/// Timeout for one request to one member.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Timeout for VIPs to reach their preferred directors, and for reading a member's state.
const SETTLED_WITHIN: Duration = Duration::from_secs(30);

/// A test machine that delays a thread for longer than this is too slow for one-second leases, so
/// an outage over its limit is no violation.
const LATE_NS: u64 = 300_000_000;

/// How long the cluster took to recover after the last heal, or why it did not recover.
pub(super) struct Recovery(pub(super) Result<Duration, String>);

/// Heals the network, and waits until the cluster has settled.
pub(super) fn wait_for_recovery(world: &mut World) -> Recovery {
    let begun = Instant::now();
    let settled = world.cluster.lan.heal_all().and_then(|()| {
        // If they still fail, the cluster does not settle.
        let _ = until("the last heals", SETTLED_WITHIN, || world.run_pending_commands().ok());
        if !world.wait_for_way_out(WayOut::after("the last heal"), &[]) {
            return Err(LabError::Argument("the VIPs did not return".to_owned()));
        }
        world.settle(REST_WITHIN)?;
        world.wait_until_armed()
    });
    Recovery(settled.map(|()| begun.elapsed()).map_err(|error| error.to_string()))
}

/// Exports the cluster's configuration. With `local`, exports the member's applied configuration.
pub(super) fn export(desk: &MemberCli, local: bool) -> Result<(u64, Document), LabError> {
    let words: &[&str] =
        if local { &["export", "--json", "--local"] } else { &["export", "--json"] };
    let errand = desk.run_in_background(words);
    let text = errand.result(ANSWER_WITHIN).ok_or_else(|| LabError::Timeout {
        what: "the output of `export`".to_owned(),
        limit: ANSWER_WITHIN,
    })??;
    let json = parsed(&text)?;
    let revision = json["revision"].as_u64().unwrap_or_default();
    Ok((revision, Document::parse(json["toml"].as_str().unwrap_or_default())?))
}

/// Reads every member's applied state and every director's kernel. Call this after the workload has
/// stopped.
pub(super) fn read_final_state(
    world: &World,
    testbed: &Testbed,
    failures: &mut Vec<LabError>,
) -> Result<Final, LabError> {
    let members = 0..world.site.members;
    let desks: Vec<MemberCli> = members.map(|member| world.cluster.member_cli(member)).collect();
    // Try every member, so that one unresponsive member does not prevent the final reads.
    let (newest, _) = until("a member to export the current configuration", REST_WITHIN, || {
        desks.iter().find_map(|desk| export(desk, false).ok())
    })?;
    let alike = until("every member to have the last revision", ANSWER_WITHIN, || {
        desks
            .iter()
            .all(|desk| export(desk, true).is_ok_and(|(revision, _)| revision == newest))
            .then_some(())
    });
    // A timeout is not an error: the checkers report members that differ.
    drop(alike);
    let mut end = Final::default();
    for (desk, node) in desks.iter().zip(world.cluster.nodes()) {
        let what = format!("the final state of {}", node.name);
        let (revision, document) = until(&what, SETTLED_WITHIN, || export(desk, true).ok())?;
        let (history, dropped_up_to) = until(&what, SETTLED_WITHIN, || read_history(desk).ok())?;
        end.members.push(Member {
            name: node.name.clone(),
            in_force: Version { revision, value: document.value() },
            history,
            dropped_up_to,
        });
    }
    // Retry, as a VIP may still be moving to its preferred director. The last reading is judged.
    let mut unread = None;
    let _ = until("the kernels to reach the expected state", SETTLED_WITHIN, || {
        match kernels(world, testbed) {
            Ok((plan, kernels)) => (end.plan, end.kernels, unread) = (plan, kernels, None),
            Err(error) => {
                unread = Some(error);
                return None;
            }
        }
        let found = Run { setup: testbed.setup.clone(), end: Some(end.clone()), ..Run::default() };
        let judged = check::CHECKERS.iter().find(|checker| checker.name == "convergence")?;
        ((judged.judge)(&found).verdict == Verdict::Valid).then_some(())
    });
    failures.extend(unread);
    end.outages = until("the events", SETTLED_WITHIN, || desks.iter().find_map(events::outages))?;
    Ok(end)
}

/// Reads the expected state from the cluster's status, and the actual state of each director's
/// kernel.
fn kernels(world: &World, testbed: &Testbed) -> Result<(Planned, Vec<Kernel>), LabError> {
    let plan = planned(world, &testbed.vips)?;
    let mut kernels = Vec::new();
    for (nth, node) in world.cluster.nodes()[..world.site.directors].iter().enumerate() {
        let gates = fence::gates(&node.host, &world.cluster.pin_dir(nth)?)?;
        let text = node.host.ip("-o addr show")?;
        let bound = |vip: &&IpAddr| {
            text.split_whitespace().any(|word| word.starts_with(&format!("{vip}/")))
        };
        kernels.push(Kernel {
            node: node.name.clone(),
            taken_ns: now_ns(),
            addresses: testbed.vips.iter().filter(bound).copied().collect(),
            gates: gates.into_iter().filter(|(vip, _)| testbed.vips.contains(vip)).collect(),
            ..Kernel::default()
        });
    }
    Ok((plan, kernels))
}

fn read_history(desk: &MemberCli) -> Result<(Vec<Config>, u64), LabError> {
    let json = parsed(&desk.cli(&["history", "--json", "--local"])?)?;
    let parse_entry = |entry: &Value| {
        let value = entry["message"].as_str().and_then(|text| text.parse().ok());
        Some(Config { revision: entry["revision"].as_u64()?, value })
    };
    let all = json["revisions"].as_array().into_iter().flatten().filter_map(parse_entry).collect();
    Ok((all, json["dropped"].as_u64().unwrap_or_default()))
}

/// The expected holder of each VIP, according to the cluster's status.
fn planned(world: &World, vips: &[IpAddr]) -> Result<Planned, LabError> {
    let status =
        world.cluster.wait_for("a member's status", |this| this.status(this.any_up().ok()?))?;
    let mut holders = BTreeMap::new();
    for instance in status["instances"].as_array().into_iter().flatten() {
        let Some(holder) = instance["holder"].as_str() else { continue };
        let all = instance["vips"].as_array().into_iter().flatten().filter_map(Value::as_str);
        for text in all {
            let vip = text.split('/').next().and_then(|text| text.parse::<IpAddr>().ok());
            if let Some(vip) = vip.filter(|vip| vips.contains(vip)) {
                holders.insert(vip, holder.to_owned());
            }
        }
    }
    Ok(Planned { holders, services: BTreeMap::new() })
}

fn parsed(text: &str) -> Result<Value, LabError> {
    serde_json::from_str(text).map_err(|error| LabError::Argument(format!("{error}: {text}")))
}

/// Runs the checkers, writes the run's folder, and returns the report.
pub(super) fn judge(
    settings: &Settings,
    testbed: &Testbed,
    active: &Active,
    seen: Collected,
    rest: Recovery,
    last: Result<Final, LabError>,
) -> Result<Report, LabError> {
    let history = testbed.recorder.history();
    let mut report = Report::new(settings, &testbed.folder, active, &history, rest.0);
    report.failures.extend(seen.failures.iter().map(ToString::to_string));
    let end = last.map_err(|error| report.failures.push(error.to_string())).ok();
    report.wins = settings.arbiter.map(|_| count_wins(&testbed.folder.join(LOGS)));
    report.add_outages(&seen.observation);
    let (still, wandering) = split_off_wanderer(seen.observation, testbed.wanderer());
    let neighbours = BTreeMap::from([("client".to_owned(), still)]);
    let observations = Observations {
        neighbours,
        reports: seen.reports,
        states: seen.states,
        ways_out: seen.ways_out,
        real_servers: seen.real_servers,
        streams: seen.streams,
        ..Observations::default()
    };
    let mut run = Run { setup: testbed.setup.clone(), history, observations, end };
    // A late test machine may itself have caused outages. Safety is checked all the same.
    if active.late_ns > LATE_NS {
        run.setup.limits.after_heal_ns = None;
    }
    let was_late = |kind: &str| active.late_during_ns.get(kind).is_some_and(|ns| *ns > LATE_NS);
    check::drop_excused_limits(&mut run, was_late);
    report.judged = check::all(&run);
    let wanderer = Observations {
        neighbours: BTreeMap::from([("client".to_owned(), wandering.clone())]),
        ..Observations::default()
    };
    report.wanderer = Some(check_wanderer(&run, testbed.wanderer(), wandering));
    let written = Folder::new(&testbed.folder).write("wanderer.jsonl", &wanderer.to_lines());
    written
        .and_then(|()| write(&testbed.folder, &run, &report))
        .map_err(|error| LabError::Argument(error.to_string()))?;
    Ok(report)
}

/// How often a daemon has begun to use a spare vote, by the logs in `folder`.
fn count_wins(folder: &Path) -> usize {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let logs = files.filter_map(|file| std::fs::read(file.path()).ok());
    logs.map(|log| {
        String::from_utf8_lossy(&log).matches("this director has won the spare vote").count()
    })
    .sum()
}

/// Splits off the wandering VIP's record, since the checkers assume that a VIP has one group.
fn split_off_wanderer(mut seen: Observation, wanderer: IpAddr) -> (Observation, Observation) {
    let mut wandering = Observation { records: BTreeMap::new(), ..seen.clone() };
    wandering.records.extend(seen.records.remove_entry(&wanderer));
    (seen, wandering)
}

/// Checks, from the observed replies alone, whether two directors answered for the wandering VIP.
fn check_wanderer(run: &Run, wanderer: IpAddr, seen: Observation) -> Judged {
    let neighbours = BTreeMap::from([("client".to_owned(), seen)]);
    let vips = BTreeMap::from([(wanderer, "no fixed group".to_owned())]);
    // A grant names a group, not an address, so grants can't be used to check this VIP.
    let setup = Setup { vips, grants_complete: false, ..run.setup.clone() };
    let observations = Observations { neighbours, ..Observations::default() };
    let of_it = Run { setup, history: run.history.clone(), observations, end: None };
    (check::CHECKERS[0].judge)(&check::without_losers(&of_it))
}

/// Writes the run's records and its reports to `folder`.
pub(super) fn write(folder: &Path, run: &Run, report: &Report) -> Result<(), FolderError> {
    let folder = Folder::new(folder);
    folder.write_setup(&run.setup)?;
    folder.write_history(&run.history)?;
    folder.write_observations(&run.observations)?;
    if let Some(end) = &run.end {
        folder.write_final(end)?;
    }
    folder.write("report.md", &report.to_string())?;
    folder.write("faults.md", &report.timeline())?;
    crate::report::write(&folder, run, &report.judged)
}
