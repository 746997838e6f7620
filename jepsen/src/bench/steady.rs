//! Measures the resource use of holding VIPs, and the time to take them all over.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Host, LabError, Result, now_ns};

use super::usage::{rss_mib, ticks};
use super::wait_out;

/// How long the cost is measured.
const SPAN: Duration = Duration::from_secs(10);

/// How long netlink requests are counted.
const TRACED: Duration = Duration::from_secs(5);

/// VIPs per instance. A VRRP advert can carry at most 255.
const PER_INSTANCE: usize = 250;

/// One director's resource use while it holds `vips` VIPs.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    pub vips: u16,
    pub cpu_percent: f64,
    pub rss_mib: f64,
    /// Packets sent and received per second: renewals, heartbeats and their TCP acknowledgements.
    pub packets: f64,
    pub kilobytes: f64,
    /// Netlink requests per second; `None` if strace is not installed.
    pub netlink: Option<f64>,
    /// The longest outage of a probed VIP after kill -9 of the daemon.
    pub takeover_ms: f64,
    pub duplicates: usize,
}

pub(super) fn addresses(count: u16) -> Vec<IpAddr> {
    (0..count).map(|nth| IpAddr::from([10, 99, 100 + (nth >> 8) as u8, nth as u8])).collect()
}

/// Starts three directors, with the first one preferred for all of `addresses`.
pub(super) fn held_by_first(binary: PathBuf, addresses: &[IpAddr]) -> Result<Cluster> {
    let plan = Plan { subnet: "10.99.0.0/16", ..Plan::as_shipped(binary) };
    let cluster = Cluster::start(&plan)?;
    let mut text = String::new();
    for (nth, some) in (1_u8..).zip(addresses.chunks(PER_INSTANCE)) {
        // Prefer ds1 for every instance, so that one director carries the whole cost.
        text += &instance(&format!("many{nth}"), nth, some).replace("/24", "/16");
        text += &format!("[instance.many{nth}.director.ds1]\npriority = 200\n");
    }
    cluster.apply("toml", &text)?;
    Ok(cluster)
}

/// Measures one director that holds `vips` VIPs.
///
/// # Errors
/// If the cluster does not start, or the VIPs do not move.
pub fn cost(binary: PathBuf, vips: u16) -> Result<Cost> {
    let addresses = addresses(vips);
    let cluster = held_by_first(binary, &addresses)?;
    let holder = 0;
    let mac = cluster.nodes()[holder].port.mac;
    // Probe only a sample: probing every VIP every 2 ms would measure the observer's own load.
    let step = addresses.len().div_ceil(16);
    let mut probed: Vec<IpAddr> = addresses.iter().copied().step_by(step).collect();
    probed.extend(addresses.last().filter(|last| !probed.contains(last)));
    let observer = cluster.lan.observe(&cluster.client, &probed)?;
    for vip in &probed {
        observer.wait_for(*vip, Some(mac), SOON)?;
    }
    observer.stop()?;
    let pid = cluster.daemon(holder)?.pid();
    let wire = LinkCounters::of(&cluster.nodes()[holder].host)?;
    let (start, from) = (ticks(pid)?, now_ns());
    wait_out(SPAN)?;
    let used = (ticks(pid)? - start) as f64 / 100.0;
    let elapsed = (now_ns() - from) as f64 / 1e9;
    let passed = LinkCounters::of(&cluster.nodes()[holder].host)?;
    let netlink = netlink_rate(&cluster, holder)?;
    let observer = cluster.lan.observe(&cluster.client, &probed)?;
    observer.wait_for_all(SOON)?;
    let rss = rss_mib(pid)?;
    let fault = now_ns();
    cluster.daemon(holder)?.kill(leasehold_lab::Signal::SIGKILL)?;
    for vip in &probed {
        observer.wait_for_other(*vip, mac, SOON)?;
    }
    let seen = observer.stop()?;
    let worst = seen.worst_outage(fault).map_or(0.0, |outage| outage.length_ns as f64 / 1e6);
    let duplicates = seen.duplicates_total(leasehold_lab::Returns::AtMost(0));
    Ok(Cost {
        vips,
        cpu_percent: 100.0 * used / elapsed,
        rss_mib: rss,
        packets: (passed.packets - wire.packets) as f64 / elapsed,
        kilobytes: (passed.bytes - wire.bytes) as f64 / 1e3 / elapsed,
        netlink,
        takeover_ms: worst,
        duplicates,
    })
}

/// The traffic counters of a host's interface, summed over both directions.
pub(super) struct LinkCounters {
    pub(super) packets: u64,
    bytes: u64,
}

impl LinkCounters {
    pub(super) fn of(host: &Host) -> Result<LinkCounters> {
        let text = host.ip("-s -j link show dev eth0")?;
        let all: serde_json::Value =
            serde_json::from_str(&text).map_err(|error| LabError::Argument(error.to_string()))?;
        let counters = &all[0]["stats64"];
        let sum = |what: &str| {
            let of = |side: &str| counters[side][what].as_u64().unwrap_or(0);
            of("rx") + of("tx")
        };
        Ok(LinkCounters { packets: sum("packets"), bytes: sum("bytes") })
    }
}

/// Counts the daemon's netlink sends per second with strace. Tracing slows the daemon, so do not
/// call this while measuring its CPU use.
fn netlink_rate(cluster: &Cluster, holder: usize) -> Result<Option<f64>> {
    let pid = cluster.daemon(holder)?.pid().to_string();
    let seconds = TRACED.as_secs().to_string();
    let script = format!(
        "timeout {seconds} strace -f -qq -yy -e trace=sendto,sendmsg -p {pid} 2>&1 | \
         grep -c 'NETLINK' || true"
    );
    if cluster.client.run("sh", &["-c", "command -v strace"]).is_err() {
        return Ok(None);
    }
    let counted = cluster.client.run("sh", &["-c", &script])?;
    Ok(counted.trim().parse::<f64>().ok().map(|count| count / TRACED.as_secs_f64()))
}
