//! A rolling upgrade while flows are open. Every frame from a VIP is checked against the grants.
//!
//! When a member's old daemon is stopped, the member holds the VIPs and has every kind of flow
//! open. Before the next member's turn, the holder loses power in the mixed cluster. No member may
//! ever report a fork.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, FLOWS_INSTANCE, FLOWS_VIPS, Fault, MemberCli, Plan, SOON};
use leasehold_lab::peers::arbiter::Store;
use leasehold_lab::{LabError, Observer, Port, Result, Signal, now_ns, until};

use serde_json::Value;

use super::wait_out;

/// How long a member is observed after its upgrade. This covers several retransmissions on its old
/// flows.
const AFTERMATH: Duration = Duration::from_secs(2);

const STATUS_EVERY: Duration = Duration::from_millis(200);

/// How the old daemon is ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Ending {
    /// Send SIGTERM, as `systemctl restart` does
    Sigterm,
    /// Drain the member, kill only its daemon with SIGKILL, and undrain it after the restart
    DrainKill,
}

/// The measurements of one member's upgrade, or of one failover.
#[derive(Clone, Debug)]
pub struct Row {
    step: String,
    member: String,
    /// The time from the daemon's exit until the next daemon responds.
    down_ns: u64,
    outage_ns: u64,
    frames: usize,
    duplicates: usize,
    /// The duplicates, by sender and kind.
    summary: Vec<String>,
    /// How many statuses were read, and the conditions in them that report a fork.
    statuses: usize,
    forks: BTreeSet<String>,
}

impl Row {
    pub const HEAD: &'static str = "| step | member | daemon downtime ms | longest outage ms | \
        frames judged | duplicates | statuses read | forks |\n\
        | --- | --- | --- | --- | --- | --- | --- | --- |";

    #[must_use]
    pub fn is_good(&self) -> bool {
        self.duplicates == 0 && self.statuses > 0 && self.forks.is_empty()
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Row { step, member, frames, duplicates, summary, statuses, forks, .. } = self;
        let (down, outage) = (self.down_ns / 1_000_000, self.outage_ns / 1_000_000);
        write!(f, "| {step} | {member} | {down} | {outage} | {frames} | {duplicates} | ")?;
        write!(f, "{statuses} | {} |", forks.len())?;
        summary.iter().chain(forks).try_for_each(|line| write!(f, "\n    {line}"))
    }
}

/// Starts the directors with the binary `old`, and upgrades them to `new` one at a time. The
/// holder then fails: a new director beside two old ones, an old one beside two new, and a new one. A
/// pair without an arbiter does not survive that, so its standby fails: an old one, and a new one.
/// With an `arbiter`, the directors are an armed pair, in which a holder of each version fails.
///
/// # Errors
/// If a step fails, or the flows get no replies after it.
pub fn run(
    old: &Path,
    new: &Path,
    ending: Ending,
    directors: usize,
    arbiter: Option<Store>,
    mut row: impl FnMut(&Row),
) -> Result<()> {
    let unusable = |error| LabError::Argument(format!("{}: {error}", old.display()));
    let plan = Plan { directors, ..Plan::as_shipped(old.canonicalize().map_err(unusable)?) };
    let mut cluster = Cluster::with_flows_on(&plan, |plan| match arbiter {
        Some(store) => Cluster::armed_pair(plan, store),
        None => Cluster::start(plan),
    })?;
    let step = match ending {
        Ending::Sigterm => "upgrade by SIGTERM",
        Ending::DrainKill => "upgrade by drain, SIGKILL",
    };
    // After each upgrade: who holds the VIPs, and who fails.
    let (fault, turns): (_, &[&[_]]) = match (directors, arbiter) {
        (_, Some(_)) => ("power lost while armed", &[&[(0, 0), (1, 1)], &[(1, 1)]]),
        (2, None) => ("its standby's power lost", &[&[(0, 1)], &[(1, 0)]]),
        (_, None) => ("power lost", &[&[(0, 0)], &[(2, 2)], &[(1, 1)]]),
    };
    for (index, failures) in turns.iter().enumerate() {
        row(&observe(&mut cluster, index, step, |cluster, observer| {
            upgrade(cluster, observer, index, new, ending)
        })?);
        let step = format!("{fault}, {} of {directors} upgraded", index + 1);
        for &(holder, failing) in *failures {
            row(&observe(&mut cluster, holder, &step, |cluster, observer| {
                fail_over(cluster, observer, failing)
            })?);
        }
    }
    Ok(())
}

/// Gives a director the VIPs, and judges `act`, which returns how long its daemon was down.
fn observe(
    cluster: &mut Cluster,
    index: usize,
    step: &str,
    act: impl FnOnce(&mut Cluster, &Observer) -> Result<u64>,
) -> Result<Row> {
    let (member, mac) = (cluster.nodes()[index].name.clone(), cluster.nodes()[index].port.mac);
    let desks: Vec<MemberCli> =
        (0..cluster.nodes().len()).map(|nth| cluster.member_cli(nth)).collect();
    let observer = cluster.observe_frames(&FLOWS_VIPS)?;
    let is_over = AtomicBool::new(false);
    let (done, polled) = std::thread::scope(|scope| {
        let poller = scope.spawn(|| poll_for_forks(&desks, &is_over));
        let done = (|| {
            cluster.wait_for(&format!("a move to {member}"), |this| {
                this.cli(index, &["move", FLOWS_INSTANCE, "--to", &member]).ok()
            })?;
            observer.wait_for(FLOWS_VIPS[0], Some(mac), SOON)?;
            cluster.wait_for_flows(index)?;
            if cluster.arbiter().is_ok() {
                cluster.wait_until_armed()?;
            }
            let (begun_ns, down_ns) = (now_ns(), act(cluster, &observer)?);
            cluster.wait_for_flows(cluster.wait_for_holder(FLOWS_INSTANCE)?)?;
            Ok::<_, LabError>((begun_ns, down_ns))
        })();
        is_over.store(true, Ordering::Relaxed);
        (done, poller.join())
    });
    let (statuses, forks) = polled.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let (begun_ns, down_ns) = done?;
    let seen = observer.stop()?;
    let duplicates = cluster.duplicates(FLOWS_INSTANCE, &seen)?;
    Ok(Row {
        step: step.to_owned(),
        member,
        down_ns,
        outage_ns: seen.worst_outage(begun_ns).map_or(0, |outage| outage.length_ns),
        frames: seen.records.values().map(|record| record.frames.len()).sum(),
        duplicates: duplicates.len(),
        summary: cluster.summarize(&duplicates),
        statuses,
        forks,
    })
}

fn upgrade(
    cluster: &mut Cluster,
    observer: &Observer,
    index: usize,
    new: &Path,
    ending: Ending,
) -> Result<u64> {
    let (member, mac) = (cluster.nodes()[index].name.clone(), cluster.nodes()[index].port.mac);
    match ending {
        Ending::Sigterm => cluster.stop(index)?,
        Ending::DrainKill => {
            cluster.cli(index, &["drain", &member])?;
            observer.wait_for_other(FLOWS_VIPS[0], mac, SOON)?;
            let daemon = cluster.daemon(index)?;
            daemon.kill(Signal::SIGKILL)?;
            until("the guard to finish", SOON, || daemon.tree().is_empty().then_some(()))?;
            cluster.mark_down(index);
        }
    }
    let ended_ns = now_ns();
    cluster.replace_binary(index, new);
    cluster.run(index)?;
    let down_ns = now_ns() - ended_ns;
    cluster.wait_for_voters()?;
    // Observe before `undrain`, which may bring the VIPs back. Until then the member must send
    // nothing on its old flows.
    wait_out(AFTERMATH)?;
    if ending == Ending::DrainKill {
        cluster.cli(index, &["undrain", &member])?;
    }
    Ok(down_ns)
}

fn fail_over(cluster: &mut Cluster, observer: &Observer, index: usize) -> Result<u64> {
    let is_plain_pair = cluster.nodes().len() == 2 && cluster.arbiter().is_err();
    if is_plain_pair {
        // The `move` of an older version returns before the vote has followed.
        wait_out(AFTERMATH)?;
    }
    Fault::PowerLoss.inject(cluster, FLOWS_INSTANCE, index)?;
    let ended_ns = now_ns();
    cluster.switch_off(index)?;
    cluster.mark_down(index);
    if is_plain_pair {
        // A pair with a static quorum is down meanwhile, which the row shows.
        wait_out(AFTERMATH)?;
    } else {
        observer.wait_for_other(FLOWS_VIPS[0], cluster.nodes()[index].port.mac, SOON)?;
    }
    cluster.lan.heal_all()?;
    // Taking the link down has removed the host's IPv6 address.
    let Port { interface, v6, .. } = &cluster.nodes()[index].port;
    if let Some(address) = v6 {
        cluster.nodes()[index]
            .host
            .ip(&format!("addr replace {address}/64 dev {interface} nodad"))?;
    }
    cluster.run(index)?;
    let down_ns = now_ns() - ended_ns;
    cluster.wait_for_voters()?;
    wait_out(AFTERMATH)?;
    Ok(down_ns)
}

/// Reads each member's status until `is_over`. Returns how many were read, and the forks in them.
fn poll_for_forks(desks: &[MemberCli], is_over: &AtomicBool) -> (usize, BTreeSet<String>) {
    let (mut statuses, mut forks) = (0, BTreeSet::new());
    while !is_over.load(Ordering::Relaxed) {
        for desk in desks {
            let text = desk.cli(&["status", "--json"]).unwrap_or_default();
            let Ok(status) = serde_json::from_str::<Value>(&text) else { continue };
            statuses += 1;
            forks.extend(fork_in(&status).map(|fork| format!("{}: {fork}", desk.host.label())));
        }
        std::thread::sleep(STATUS_EVERY);
    }
    (statuses, forks)
}

/// The first condition, anywhere in `part` of a status, whose code is that of a fork.
fn fork_in(part: &Value) -> Option<&Value> {
    if part["code"].as_str().is_some_and(|code| code.starts_with("fork")) {
        return Some(part);
    }
    let fields = part.as_object().into_iter().flat_map(|fields| fields.values());
    fields.chain(part.as_array().into_iter().flatten()).find_map(fork_in)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fork_is_found_among_the_conditions() {
        let status = |code| serde_json::json!({"health": {"conditions": [{"code": code}]}});
        assert!(fork_in(&status("fork")).is_some() && fork_in(&status("fork_lost")).is_some());
        assert_eq!(fork_in(&status("drained")), None);
    }
}
