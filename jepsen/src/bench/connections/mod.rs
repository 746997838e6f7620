//! Measures what tickles cost with many open connections, and how soon their clients are told.

pub mod dead_server;

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Host, Process, Program, Result, now_ns};

use super::usage::{peak_mib, thread_cpu_ns};
use super::{spread, wait_out};

pub const HEAD: &str = "| connections | `tickle` | holder's CPU % | of that, the lists' thread | \
    peak MiB | outage of a move, ms | clients told | the last after, ms |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- |";

const INSTANCE: &str = "VI_1";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

/// Within the usual limits of a process's descriptors, and of a client's ports.
const PER_PROCESS: usize = 10_000;

const MOVES: usize = 5;
const METERED: Duration = Duration::from_secs(40);
const WATCHED: Duration = Duration::from_secs(6);

/// Meters the holder, and then moves the VIP, with new connections each time. Returns the row.
///
/// # Errors
/// If the cluster does not start, or the connections cannot be opened.
pub fn run(binary: &Path, count: usize, tickle: bool) -> Result<String> {
    let cluster = Cluster::start(&Plan::as_shipped(binary.to_owned()))?;
    let global = if tickle { "" } else { "global.tickle = false\n" };
    cluster.apply("toml", &format!("{global}{}", instance(INSTANCE, 51, &[VIP])))?;
    let (mut usage, mut outages, mut told, mut delays) = (None, vec![], vec![], vec![]);
    for nth in 0..MOVES {
        let holder = cluster.settled(INSTANCE)?;
        let [from, to] = [holder, (holder + 1) % 3].map(|index| &cluster.nodes()[index]);
        let ends = connect(&from.host, &cluster.client, 1000 * (nth + 1), count)?;
        if usage.is_none() {
            usage = Some(meter(&cluster, holder, count > 0)?);
        }
        let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
        observer.wait_for(VIP, Some(from.port.mac), SOON)?;
        let moved_at = now_ns();
        cluster.cli(holder, &["move", INSTANCE, "--to", &to.name])?;
        wait_out(WATCHED)?;
        let outage = observer.stop()?.outage(VIP, moved_at);
        outages.extend(outage.map(|outage| outage.length_ns as f64 / 1e6));
        let lines = ends.iter().flat_map(Process::output);
        let (counts, times): (Vec<u64>, Vec<u64>) = lines.filter_map(|line| parse(&line)).unzip();
        told.push(counts.iter().sum::<u64>() as f64);
        delays.extend(times.iter().max().map(|last| last.saturating_sub(moved_at) as f64 / 1e6));
    }
    let peaks = (0..3).filter_map(|index| peak_mib(cluster.daemon(index).ok()?.pid()).ok());
    let (peak, [whole, lists]) = (peaks.fold(0.0, f64::max), usage.unwrap_or_default());
    let spreads = [outages, told, delays].map(|values| spread(&values)).join(" | ");
    Ok(format!("| {count} | {tickle} | {whole:.2} | {lists:.3} | {peak:.0} | {spreads} |"))
}

/// The percent of a core that the daemon takes, and its tickles thread. The host accepts four more
/// connections a second, on the VIP or beside it, since it would not be scanned otherwise.
fn meter(cluster: &Cluster, holder: usize, is_on_vip: bool) -> Result<[f64; 2]> {
    let host = &cluster.nodes()[holder].host;
    let (client, address) =
        if is_on_vip { (&cluster.client, VIP) } else { (host, Ipv4Addr::LOCALHOST.into()) };
    let server = start(host, "server", address, 999, 1000)?;
    server.wait_for_line("listening", SOON)?;
    let _churn = start(client, "churn", address, 999, 1000)?;
    wait_out(METERED / 4)?;
    let pid = cluster.daemon(holder)?.pid();
    let read = || ["", "tickles"].map(|name| thread_cpu_ns(pid, name));
    let before = read();
    wait_out(METERED)?;
    let after = read();
    Ok([0, 1]
        .map(|nth| after[nth].saturating_sub(before[nth]) as f64 / METERED.as_secs_f64() / 1e7))
}

fn connect(holder: &Host, client: &Host, first_port: usize, count: usize) -> Result<Vec<Process>> {
    let mut ends = Vec::new();
    for (opened, port) in (0..count).step_by(PER_PROCESS).zip(first_port..) {
        for (host, role, ready) in [(holder, "server", "listening"), (client, "client", "open")] {
            let process = start(host, role, VIP, port, PER_PROCESS.min(count - opened))?;
            process.wait_for_line(ready, SOON)?;
            ends.push(process);
        }
    }
    Ok(ends)
}

fn start(host: &Host, role: &str, address: IpAddr, port: usize, count: usize) -> Result<Process> {
    let program =
        Program::new(role, "/usr/bin/python3").args(["-c", include_str!("ends.py"), role]);
    program.args([address.to_string(), port.to_string(), count.to_string()]).start(host)
}

/// How many clients got an error, and when.
fn parse(line: &str) -> Option<(u64, u64)> {
    let (count, at) = line.strip_prefix("told ")?.split_once(' ')?;
    Some((count.parse().ok()?, at.parse().ok()?))
}
