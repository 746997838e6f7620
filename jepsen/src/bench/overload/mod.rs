//! Counts moves and measures outages while the holder is overloaded. keepalived's master runs on
//! the same host at the same time, so both get the same load.

mod memory;
mod traffic;

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::peers::keepalived::{Keepalived, Vrrp};
use leasehold_lab::{Host, LabError, Process, Result, now_ns};

use super::wait_out;

const INSTANCE: &str = "VI_1";
/// Leasehold's VIP, and keepalived's.
const VIPS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100)), IpAddr::V4(Ipv4Addr::new(192, 168, 1, 101))];

/// Longer than a packet waits in the full link's queue.
const QUEUE_DELAY_MAX: Duration = Duration::from_secs(1);

/// What overloads the holder.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Load {
    /// Downloads fill its link
    Tcp,
    /// It forwards twice as much UDP as its link carries
    Udp,
    /// A flood of connections to the VIPs
    Connections,
    /// A flood of small packets to the VIPs
    Packets,
    /// The daemons' cgroup is at its memory limit
    Memory,
}

/// The results under one load. Each pair has Leasehold first, and keepalived second.
#[derive(Debug)]
pub struct Row {
    /// The load, as it was measured.
    applied: String,
    moves: [usize; 2],
    outages_ms: [u64; 2],
}

impl Row {
    pub const HEAD: &str = "| load | moves: Leasehold | keepalived | longest outage, ms: Leasehold \
        | keepalived |\n| --- | --- | --- | --- | --- |";

    #[must_use]
    pub fn is_good(&self) -> bool {
        self.moves[0] <= self.moves[1]
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { applied, moves: [ours, theirs], outages_ms: [our_ms, their_ms] } = self;
        write!(f, "| {applied} | {ours} | {theirs} | {our_ms} | {their_ms} |")
    }
}

/// Applies `load` to the holder of a new cluster for `span`.
///
/// # Errors
/// If the cluster or keepalived does not start, or the load was too weak to count.
pub fn run(binary: &Path, load: Load, span: Duration) -> Result<Row> {
    let cluster = Cluster::start(&Plan::as_shipped(binary.to_owned()))?;
    let start_keepalived = |index: usize, priority| {
        let vrrp =
            Vrrp { interface: "eth0", version: 2, advert_int: 1.0, priority, vips: &VIPS[1..] };
        Keepalived::start(&cluster.nodes()[index].host, &vrrp.config())
    };
    let pair = [start_keepalived(0, 150)?, start_keepalived(1, 100)?];
    cluster
        .apply("toml", &(instance(INSTANCE, 88, &VIPS[..1]) + "director.ds1.priority = 150\n"))?;
    cluster.settled_on(INSTANCE, 0)?;
    let watcher = Host::new("observer")?;
    cluster.lan.attach(&watcher, "eth0", 51)?;
    let observer = cluster.lan.observe_delayed(&watcher, &VIPS, QUEUE_DELAY_MAX)?;
    for vip in VIPS {
        observer.wait_for(vip, Some(cluster.nodes()[0].port.mac), SOON)?;
    }
    let daemons = [cluster.daemon(0)?, cluster.daemon(1)?, cluster.daemon(2)?];
    let routers = pair.each_ref().map(Keepalived::process);
    let takeovers =
        || [count_lines(&daemons, "\" MASTER"), count_lines(&routers, "Entering MASTER")];
    let (before, begun) = (takeovers(), now_ns());
    if before.contains(&0) {
        return Err(LabError::Argument(format!("a log lacks the first takeover: {before:?}")));
    }
    let applied = match load {
        Load::Tcp => traffic::fill_with_tcp(&cluster, span),
        Load::Udp => traffic::fill_with_udp(&cluster, span),
        Load::Connections => traffic::flood_with_connections(&cluster, span),
        Load::Packets => traffic::flood_with_packets(&cluster, span),
        Load::Memory => memory::exhaust([daemons[0], routers[0]], span),
    }?;
    wait_out(QUEUE_DELAY_MAX * 2)?;
    let (after, seen) = (takeovers(), observer.stop()?);
    let outage_ms = |vip| seen.outage(vip, begun).map_or(0, |outage| outage.length_ns / 1_000_000);
    let moves = [0, 1].map(|nth| after[nth] - before[nth]);
    Ok(Row { applied, moves, outages_ms: VIPS.map(outage_ms) })
}

fn count_lines(processes: &[&Process], text: &str) -> usize {
    processes.iter().flat_map(|process| process.output()).filter(|line| line.contains(text)).count()
}

/// Passes on the description of a load that `is_enough`.
fn require(is_enough: bool, applied: String) -> Result<String> {
    match is_enough {
        true => Ok(applied),
        false => Err(LabError::Argument(format!(
            "the load was too weak ({applied}); use an idle machine"
        ))),
    }
}

/// The number that follows the first `label` in a program's or the kernel's statistics.
fn number_after(text: &str, label: &str) -> Result<u64> {
    let digits = text
        .split_once(label)
        .and_then(|(_, rest)| rest.split(|next: char| !next.is_ascii_digit()).next());
    let number = digits.and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| LabError::Argument(format!("no number follows {label:?} in {text:?}")))
}

fn failed(what: &str) -> impl FnOnce(io::Error) -> LabError {
    move |source| LabError::System { what: what.to_owned(), source }
}
