//! Measures the CPU time that a balancer adds to a connection, a request and a megabyte.
//!
//! The clients, the servers and HAProxy share one CPU, and the kernel charges its work on a packet to
//! the thread that has sent it. So a balancer's share is the time of all these threads, less that of
//! the same work without a balancer. The holder's daemon counts too, with all that it does meanwhile.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use leasehold_lab::load::{Pace, Server, Work};
use leasehold_lab::{LabError, Result};

use super::site::Site;
use super::{Balancer, Options, verdict};
use crate::bench::usage::thread_cpu_ns;
use crate::bench::wait_out;

const HEAD: &str = "\n| CPU time that is added, in µs | a connection | a keep-alive request | \
    a megabyte | a connection, % of HAProxy's | verdict |\n| --- | --- | --- | --- | --- | --- |";

/// Each column's work, and its connections at a time.
const COLUMNS: [(Work, u64); 3] =
    [(Work::ClientCloses, 32), (Work::KeepAlive, 32), (Work::Download, 4)];
const ROUNDS: usize = 21;
const TURN: Duration = Duration::from_millis(400);
const PERCENT_MAX: f64 = 50.0;

/// Returns whether each of Leasehold's rows meets the goal. HAProxy is always measured.
pub(super) fn run(binary: &Path, options: &Options, print: impl Fn(&str)) -> Result<bool> {
    let own = options.rows.iter().copied().filter(|row| *row != Balancer::Haproxy);
    let rows = own.flat_map(|row| [(row, true), (row, false)]).chain([(Balancer::Haproxy, true)]);
    let mut names = Vec::new();
    let mut sites = Vec::new();
    for (balancer, copies) in rows {
        let site = Site::start(binary, balancer, options.ipv6, true)?;
        (!copies).then(|| site.stop_copying()).transpose()?;
        names.push(format!("{}{}", balancer.name(), if copies { "" } else { ", without copying" }));
        sites.push(site);
    }
    let rival = sites.last().expect("HAProxy is there");
    let mut alone: [Vec<f64>; 3] = Default::default();
    let mut added = vec![alone.clone(); sites.len()];
    for (nth, column) in COLUMNS.into_iter().enumerate() {
        for _ in 0..ROUNDS {
            let base = micros(rival, rival.real_servers[0].0, column)?;
            alone[nth].push(base);
            for (site, added) in sites.iter().zip(&mut added) {
                added[nth].push(micros(site, site.service, column)? - base);
            }
        }
    }
    let added = Vec::from_iter(added.into_iter().map(|columns| columns.map(median)));
    let [connection, request, megabyte] = alone.map(median);
    print(HEAD);
    print(&format!(
        "| (client and server alone) | ({connection:.0}) | ({request:.1}) | ({megabyte:.0}) | | |"
    ));
    let mut good = true;
    for ((site, name), [connection, request, megabyte]) in sites.iter().zip(names).zip(&added) {
        let percent = 100.0 * connection / added[added.len() - 1][0];
        let is_good = site.cluster().map(|_| percent <= PERCENT_MAX);
        good &= is_good != Some(false);
        let verdict = is_good.map_or("", verdict);
        print(&format!(
            "| {name} | {connection:.0} | {request:.1} | {megabyte:.0} | {percent:.0} | {verdict} |"
        ));
    }
    Ok(good)
}

/// The microseconds of CPU time for each request, or for each megabyte of a download.
fn micros(site: &Site, to: SocketAddr, (work, count): (Work, u64)) -> Result<f64> {
    let balancer = site.process()?.pid();
    let used_ns =
        || thread_cpu_ns(std::process::id() as i32, Server::THREAD) + thread_cpu_ns(balancer, "");
    let before = used_ns();
    let clients = site.clients(to, work, Pace::AtOnce(count))?;
    wait_out(TURN)?;
    let tally = clients.finish()?;
    let counts = tally.total();
    if counts.failed * 100 >= counts.requests {
        return Err(LabError::Argument(format!("{}: {counts:?}", site.balancer.name())));
    }
    let units =
        if work == Work::Download { tally.bytes as f64 / 1e6 } else { counts.requests as f64 };
    Ok((used_ns() - before + tally.cpu_ns) as f64 / 1e3 / units)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
