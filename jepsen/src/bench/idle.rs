//! Measures the resource use of each member of an idle cluster, and of a keepalived master with the
//! same VIPs.

use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, SOON};
use leasehold_lab::peers::keepalived::{Keepalived, Vrrp};
use leasehold_lab::{Host, Lan, Process, Result};

use super::steady::{LinkCounters, addresses, held_by_first};
use super::usage::{Meter, anonymous_mib, rss_mib, tree_wake_ups};
use super::wait_out;

/// The wait after a takeover, long enough for the repeated gratuitous ARP to finish.
const SETTLE: Duration = Duration::from_secs(8);
const SPAN: Duration = Duration::from_secs(20);

pub const HEAD: &str = "| VIPs | role | CPU % | RSS MiB | anonymous MiB | packets/s | \
    wake-ups/s |\n| --- | --- | --- | --- | --- | --- | --- |";

/// Reports a table row for each member, and one for keepalived. CPU time is summed over a member's
/// processes. The memory figure is for the member's largest process.
///
/// # Errors
/// If the cluster or keepalived does not start.
pub fn run(binary: PathBuf, vips: u16, mut row: impl FnMut(String)) -> Result<()> {
    let addresses = addresses(vips);
    let (lan, host) = (Lan::new("peer", "10.99.0.0/16", None)?, Host::new("ka")?);
    lan.attach(&host, "eth0", 1)?;
    let vrrp =
        Vrrp { interface: "eth0", version: 2, advert_int: 1.0, priority: 100, vips: &addresses };
    let keepalived = Keepalived::start(&host, &vrrp.config())?;
    // Let keepalived finish first: its takeover of many addresses can stall the whole machine for
    // seconds.
    wait_out(SETTLE * 3)?;
    let cluster = held_by_first(binary, &addresses)?;
    let serves = |this: &Cluster| this.leader().filter(|index| *index != 0);
    let leader = cluster.wait_for("a leader other than the holder", serves)?;
    let observer = cluster.lan.observe(&cluster.client, &addresses[..1])?;
    observer.wait_for(addresses[0], Some(cluster.nodes()[0].port.mac), SOON)?;
    observer.stop()?;
    let mut subjects = Vec::new();
    for (who, index) in [("holder", 0), ("leader", leader), ("third member", 3 - leader)] {
        subjects.push((who, cluster.daemon(index)?, &cluster.nodes()[index].host));
    }
    subjects.push(("keepalived", keepalived.process(), &host));
    wait_out(SETTLE)?;
    let start = |(_, process, host): &(_, &Process, &Host)| {
        Ok((Meter::start(process), LinkCounters::of(host)?, tree_wake_ups(process)))
    };
    let starts: Vec<_> = subjects.iter().map(start).collect::<Result<_>>()?;
    wait_out(SPAN)?;
    for ((who, process, host), (meter, wire, woken)) in subjects.into_iter().zip(starts) {
        // Fails if the process has ended.
        rss_mib(process.pid())?;
        let packets = (LinkCounters::of(host)?.packets - wire.packets) as f64 / SPAN.as_secs_f64();
        let largest = |mib: fn(i32) -> Result<f64>| {
            process.tree().into_iter().filter_map(|pid| mib(pid).ok()).fold(0.0, f64::max)
        };
        let (cpu, rss) = (meter.cpu_percent(process), largest(rss_mib));
        let anonymous = largest(anonymous_mib);
        let wake_ups = tree_wake_ups(process).saturating_sub(woken) / SPAN.as_secs();
        row(format!(
            "| {vips} | {who} | {cpu:.1} | {rss:.0} | {anonymous:.0} | {packets:.0} | {wake_ups} |"
        ));
    }
    Ok(())
}
