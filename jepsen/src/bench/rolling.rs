//! A rolling upgrade while flows are open. Every frame from a VIP is checked against the grants.
//!
//! When a member's old daemon is stopped, the member holds the VIPs and has every kind of flow
//! open.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, FLOWS_INSTANCE, FLOWS_VIPS, Plan, SOON};
use leasehold_lab::{LabError, Result, Signal, now_ns, until};

use super::wait_out;

/// How long a member is observed after its upgrade. This covers several retransmissions on its old
/// flows.
const AFTERMATH: Duration = Duration::from_secs(2);

/// How the old daemon is ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Ending {
    /// Send SIGTERM, as `systemctl restart` does
    Sigterm,
    /// Drain the member, kill only its daemon with SIGKILL, and undrain it after the restart
    DrainKill,
}

/// The measurements of one member's upgrade.
#[derive(Clone, Debug)]
pub struct Row {
    ending: Ending,
    member: String,
    /// The time from the old daemon's exit until the new daemon responds.
    down_ns: u64,
    outage_ns: u64,
    frames: usize,
    duplicates: usize,
    /// The duplicates, by sender and kind.
    summary: Vec<String>,
}

impl Row {
    pub const HEAD: &'static str = "| old daemon ended by | member | daemon downtime ms | longest \
        outage ms | frames judged | duplicates |\n\
        | --- | --- | --- | --- | --- | --- |";

    #[must_use]
    pub fn is_good(&self) -> bool {
        self.duplicates == 0
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Row { ending, member, down_ns, outage_ns, frames, duplicates, summary } = self;
        let ending = match ending {
            Ending::Sigterm => "SIGTERM",
            Ending::DrainKill => "drain, SIGKILL",
        };
        let (down, outage) = (down_ns / 1_000_000, outage_ns / 1_000_000);
        write!(f, "| {ending} | {member} | {down} | {outage} | {frames} | {duplicates} |")?;
        summary.iter().try_for_each(|line| write!(f, "\n    {line}"))
    }
}

/// Starts three directors with the binary `old`, and upgrades them to `new` one at a time.
///
/// # Errors
/// If a step fails, or the flows get no replies after it.
pub fn run(old: &Path, new: &Path, ending: Ending, mut row: impl FnMut(&Row)) -> Result<()> {
    let unusable = |error| LabError::Argument(format!("{}: {error}", old.display()));
    let mut cluster =
        Cluster::with_flows(&Plan::as_shipped(old.canonicalize().map_err(unusable)?))?;
    for index in 0..cluster.nodes().len() {
        row(&upgrade(&mut cluster, index, new, ending)?);
    }
    Ok(())
}

fn upgrade(cluster: &mut Cluster, index: usize, new: &Path, ending: Ending) -> Result<Row> {
    let (member, mac) = (cluster.nodes()[index].name.clone(), cluster.nodes()[index].port.mac);
    let observer = cluster.observe_frames(&FLOWS_VIPS)?;
    cluster.wait_for(&format!("a move to {member}"), |this| {
        this.cli(index, &["move", FLOWS_INSTANCE, "--to", &member]).ok()
    })?;
    observer.wait_for(FLOWS_VIPS[0], Some(mac), SOON)?;
    cluster.wait_for_flows(index)?;
    let begun_ns = now_ns();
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
    cluster.wait_for_flows(cluster.wait_for_holder(FLOWS_INSTANCE)?)?;
    let seen = observer.stop()?;
    let duplicates = cluster.duplicates(FLOWS_INSTANCE, &seen)?;
    Ok(Row {
        ending,
        member,
        down_ns,
        outage_ns: seen.worst_outage(begun_ns).map_or(0, |outage| outage.length_ns),
        frames: seen.records.values().map(|record| record.frames.len()).sum(),
        duplicates: duplicates.len(),
        summary: cluster.summarize(&duplicates),
    })
}
