//! Measures the cost of changing one weight in a large configuration, and the memory use and
//! restart time after many such changes.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Result, vm};
use leasehold_proto::control::{EditRequest, edit_request::Word};

use super::failed;
use super::leasehold::{connect, toml};
use super::netlink::Tap;
use crate::bench::usage::{Meter, peak_mib, rss_mib};
use crate::bench::{spread, wait_out};

pub const HEAD: &str = "| virtual servers | call ms | command ms | delay to the kernel ms | \
    netlink requests | CPU ms | kB sent | RSS MiB | restart s | peak MiB in the restart | RSS \
    MiB after the restart |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

const SERVER: &str = "10.92.1.1:1";
const REAL: &str = "10.93.0.1:80";
/// How many changes are timed one by one, and the pause after each.
const SINGLE: u32 = 21;
const PAUSE: Duration = Duration::from_millis(130);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Changes a weight `changes` times, then kills and starts all members. Returns a row of the table.
///
/// # Errors
/// If the cluster does not start, or refuses a change.
pub fn run(binary: PathBuf, servers: usize, changes: usize) -> Result<String> {
    let vip = IpAddr::from([192, 168, 1, 100]);
    // The virtual machine is too slow for short leases.
    let profile = if vm::inside() { "wan" } else { "default" };
    let mut cluster = Cluster::start(&Plan { profile, ..Plan::new(binary) })?;
    let has_ipvs = vm::has_module("ip_vs");
    let interface = if has_ipvs { "eth0" } else { "none" };
    for node in cluster.nodes() {
        // A director that does not forward counts as impaired.
        node.host.sysctl("net.ipv4.ip_forward", "1")?;
    }
    let document = instance("VI_1", 88, &[vip]) + &toml(servers, 2).replace("none", interface);
    cluster.apply("toml", &document)?;
    let settle = Duration::from_millis(3000 + servers as u64 / 5);
    wait_out(settle)?;
    let leader = cluster.wait_for("a leader", Cluster::leader)?;

    let daemons = [cluster.daemon(0)?, cluster.daemon(1)?, cluster.daemon(2)?];
    let (meters, sent_before) = (daemons.map(Meter::start), sent(&cluster)?);
    let weights = (2..1002).cycle().take(changes);
    let calls: Vec<f64> =
        set(&cluster, leader, weights, None)?.iter().map(|call| call.ms).collect();
    let cpu: f64 =
        meters.iter().zip(daemons).map(|(meter, daemon)| meter.cpu_seconds(daemon)).sum();
    let cpu_ms = cpu * 1e3 / changes as f64;
    let kb = (sent(&cluster)? - sent_before) / 1e3 / changes as f64;

    let mut commands = Vec::new();
    for weight in 50_000..50_000 + SINGLE {
        let begun = Instant::now();
        cluster.cli(leader, &["rs", "set", SERVER, REAL, &format!("weight={weight}")])?;
        commands.push(begun.elapsed().as_secs_f64() * 1e3);
        wait_out(PAUSE)?;
    }
    let (delays, requests) = if has_ipvs { follow(&cluster, leader)? } else { Default::default() };
    let resident = largest(&cluster, rss_mib)?;
    let restart = restart(&mut cluster, vip)?;
    wait_out(settle)?;
    Ok(format!(
        "| {servers} | {} | {} | {} | {} | {cpu_ms:.1} | {kb:.1} | {resident:.0} | {restart:.1} | \
         {:.0} | {:.0} |",
        spread(&calls),
        spread(&commands),
        spread(&delays),
        spread(&requests),
        largest(&cluster, peak_mib)?,
        largest(&cluster, rss_mib)?
    ))
}

/// One call of `Edit`.
struct Call {
    weight: u32,
    /// When the call began. This is wall clock time, like the timestamps of the captured packets.
    begun: SystemTime,
    ms: f64,
}

/// Sets one weight after the other, on one connection.
fn set(
    cluster: &Cluster,
    leader: usize,
    weights: impl Iterator<Item = u32>,
    pause: Option<Duration>,
) -> Result<Vec<Call>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(failed)?.block_on(async {
        let mut control = connect(&cluster.nodes()[leader].data_dir).await?;
        let mut calls = Vec::new();
        for weight in weights {
            let words = [SERVER.to_owned(), REAL.to_owned(), format!("weight={weight}")];
            let words = words.map(|text| Word { option: None, value: Some(text) }).into();
            let request = EditRequest { command: "rs set".to_owned(), words, ..Default::default() };
            let (begun, watch) = (SystemTime::now(), Instant::now());
            control.edit(request).await.map_err(failed)?;
            calls.push(Call { weight, begun, ms: watch.elapsed().as_secs_f64() * 1e3 });
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
        }
        Ok(calls)
    })
}

/// Follows single changes into the holder's kernel. Returns two figures per change. The first is
/// the time in ms from the call until IPVS got that weight or a later weight. The second is the
/// number of IPVS requests before the next call.
fn follow(cluster: &Cluster, leader: usize) -> Result<(Vec<f64>, Vec<f64>)> {
    let host = &cluster.nodes()[cluster.wait_for_holder("web")?].host;
    let tap = Tap::start(host)?;
    let weights = 60_000..60_000 + SINGLE;
    let last = (weights.end - 1).to_string();
    let calls = set(cluster, leader, weights, Some(PAUSE))?;
    let ends: Vec<_> =
        calls.iter().skip(1).map(|call| call.begun).chain([SystemTime::now()]).collect();
    let has_it =
        || host.run("ipvsadm", &["-Ln", "-t", SERVER]).ok().filter(|table| table.contains(&last));
    cluster.wait_longer_for("the kernel to have the last weight", TIMEOUT, has_it)?;
    let requests = tap.stop()?;
    let measure_call = |(call, end): (&Call, SystemTime)| {
        let given = requests.iter().find(|request| request.weight >= Some(call.weight));
        let given = given.ok_or_else(|| {
            failed(format!("no IPVS request with weight {} was captured", call.weight))
        })?;
        let delay = given.at.duration_since(call.begun).map_err(failed)?;
        let count =
            requests.iter().filter(|request| (call.begun..end).contains(&request.at)).count();
        Ok((delay.as_secs_f64() * 1e3, count as f64))
    };
    calls.iter().zip(ends).map(measure_call).collect()
}

/// Kills and restarts all members. Returns the seconds from the restart until the VIP replies.
fn restart(cluster: &mut Cluster, vip: IpAddr) -> Result<f64> {
    (0..3).try_for_each(|index| cluster.daemon(index)?.kill_tree())?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    // Wait until the old lease has expired.
    observer.wait_for_outage(vip, Duration::from_secs(2), TIMEOUT)?;
    let begun = Instant::now();
    (0..3).try_for_each(|index| cluster.launch_again(index))?;
    observer.wait_for(vip, None, TIMEOUT)?;
    Ok(begun.elapsed().as_secs_f64())
}

/// The bytes that all members have sent.
fn sent(cluster: &Cluster) -> Result<f64> {
    let each = cluster.nodes().iter().map(|node| {
        let link = node.host.ip("-json -stats link show eth0")?;
        let link: serde_json::Value = serde_json::from_str(&link).map_err(failed)?;
        link[0]["stats64"]["tx"]["bytes"].as_f64().ok_or_else(|| failed("eth0 has no counters"))
    });
    each.sum()
}

fn largest(cluster: &Cluster, mib: fn(i32) -> Result<f64>) -> Result<f64> {
    (0..3).try_fold(0.0, |most, index| Ok(mib(cluster.daemon(index)?.pid())?.max(most)))
}
