//! What one weight costs in a large configuration, and what many such changes leave behind.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{LabError, Result, vm};
use leasehold_proto::control::{EditRequest, edit_request::Word};

use super::leasehold::{connect, toml};
use crate::bench::usage::{Meter, rss_mib};
use crate::bench::{pass, spread};

pub const HEAD: &str = "| virtual servers | call ms | command ms | until ipvsadm shows it, ms | \
    CPU ms | kB sent | RSS MiB | restart s | RSS MiB after it |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

const SERVER: &str = "10.92.1.1:1";
const REAL: &str = "10.93.0.1:80";
const COMMANDS: usize = 21;
const PATIENCE: Duration = Duration::from_secs(120);

/// Changes a weight `changes` times, then kills and starts all members. Returns a row of the table.
///
/// # Errors
/// If the cluster does not come up, or refuses a change.
pub fn run(binary: PathBuf, servers: usize, changes: usize) -> Result<String> {
    let vip = IpAddr::from([192, 168, 1, 100]);
    let mut cluster = Cluster::start(&Plan::new(binary))?;
    let has_ipvs = vm::has_module("ip_vs");
    let interface = if has_ipvs { "eth0" } else { "none" };
    let document = instance("VI_1", 88, &[vip]) + &toml(servers, 2).replace("none", interface);
    cluster.apply("toml", &document)?;
    let holder = has_ipvs.then(|| cluster.wait_for_holder("web")).transpose()?;
    let settle = Duration::from_millis(3000 + servers as u64 / 5);
    pass(settle)?;
    let leader = cluster.wait_for("a leader", Cluster::leader)?;

    let daemons = [cluster.daemon(0)?, cluster.daemon(1)?, cluster.daemon(2)?];
    let (meters, sent_before) = (daemons.map(Meter::start), sent(&cluster)?);
    let calls = calls(&cluster, leader, changes)?;
    let cpu: f64 = meters.iter().zip(daemons).map(|(meter, one)| meter.cpu_seconds(one)).sum();
    let cpu_ms = cpu * 1e3 / changes as f64;
    let kb = (sent(&cluster)? - sent_before) / 1e3 / changes as f64;

    let (mut commands, mut shown) = (Vec::new(), Vec::new());
    for weight in (60_000..).take(COMMANDS) {
        let begun = Instant::now();
        cluster.cli(leader, &["rs", "set", SERVER, REAL, &format!("weight={weight}")])?;
        commands.push(ms(begun));
        if let Some(holder) = holder {
            let list = || cluster.nodes()[holder].host.run("ipvsadm", &["-Ln", "-t", SERVER]).ok();
            let has_it = || list().filter(|table| table.contains(&weight.to_string()));
            cluster.wait_longer_for("the kernel to have the weight", PATIENCE, has_it)?;
            shown.push(ms(begun));
        }
        pass(Duration::from_millis(70))?;
    }
    let resident = largest_rss(&cluster)?;
    let restart = restart(&mut cluster, vip)?;
    pass(settle)?;
    Ok(format!(
        "| {servers} | {} | {} | {} | {cpu_ms:.1} | {kb:.1} | {resident:.0} | {restart:.1} | {:.0} |",
        spread(&calls),
        spread(&commands),
        if has_ipvs { spread(&shown) } else { "-".to_owned() },
        largest_rss(&cluster)?
    ))
}

/// The duration of each of `count` calls of `Edit`, one after the other on one connection.
fn calls(cluster: &Cluster, leader: usize, count: usize) -> Result<Vec<f64>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(failed)?.block_on(async {
        let mut control = connect(&cluster.nodes()[leader].data_dir).await?;
        let mut times = Vec::new();
        for nth in 0..count {
            let words = [SERVER.to_owned(), REAL.to_owned(), format!("weight={}", nth % 1000 + 2)];
            let words = words.map(|text| Word { option: None, value: Some(text) }).into();
            let request = EditRequest { command: "rs set".to_owned(), words, ..Default::default() };
            let begun = Instant::now();
            control.edit(request).await.map_err(failed)?;
            times.push(ms(begun));
        }
        Ok(times)
    })
}

/// The seconds from the start of all members until the VIP answers.
fn restart(cluster: &mut Cluster, vip: IpAddr) -> Result<f64> {
    (0..3).try_for_each(|index| cluster.daemon(index)?.kill_tree())?;
    // Until the old lease has run out.
    pass(Duration::from_secs(3))?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    let begun = Instant::now();
    (0..3).try_for_each(|index| cluster.launch_again(index))?;
    observer.wait_for(vip, None, PATIENCE)?;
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

fn largest_rss(cluster: &Cluster) -> Result<f64> {
    (0..3).try_fold(0.0, |most, index| Ok(rss_mib(cluster.daemon(index)?.pid())?.max(most)))
}

fn ms(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1e3
}

fn failed(error: impl std::fmt::Display) -> LabError {
    LabError::Argument(error.to_string())
}
