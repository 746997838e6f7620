//! Measures what it costs to end the many connections of a dead real server, and how soon their
//! clients are told.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use leasehold_lab::balanced::{Clients, Load, Server};
use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::site::profile;
use leasehold_lab::{End, Host, Result, now_ns};

use super::super::usage::{Meter, peak_mib};
use super::wait_out;
use crate::workload::pool::{Check, address_on};

pub const HEAD: &str = "| connections | clients told | the first after, s | the last after, s | \
    CPU ms in the 20 s before | in the 20 s after | peak MiB |\n\
    | --- | --- | --- | --- | --- | --- | --- |";

const INSTANCE: &str = "VI_1";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const PORT: u16 = 80;
const WATCHED: Duration = Duration::from_secs(20);

/// Cuts off a real server that has `count` idle connections. Returns the row, and whether every client
/// was told.
///
/// # Errors
/// If the cluster does not start, or the connections cannot be opened.
pub fn run(binary: &Path, count: usize) -> Result<(String, bool)> {
    let plan = Plan { directors: 1, profile: profile(), ..Plan::new(binary.to_owned()) };
    let cluster = Cluster::start(&plan)?;
    cluster.nodes()[0].host.sysctl("net.ipv4.ip_forward", "1")?;
    let attach = |label, nth| -> Result<(Host, SocketAddr)> {
        let host = Host::new(label)?;
        cluster.lan.attach(&host, "eth0", nth)?;
        address_on(&cluster.lan, &host, VIP).map(|address| (host, (address, PORT).into()))
    };
    let (dying, dying_address) = attach("dying", 20)?;
    let (healthy, healthy_address) = attach("healthy", 21)?;
    let _servers = [Server::start(&dying, 0, PORT)?, Server::start(&healthy, 1, PORT)?];
    let check = Check::known_to(binary, &cluster.client)?;
    let balance = |real_servers: &[SocketAddr]| {
        let service = check.virtual_server((VIP, PORT).into(), real_servers, "source_nat = true");
        cluster.apply("toml", &(instance(INSTANCE, 51, &[VIP]) + &service))?;
        cluster.wait_for_real_servers(cluster.settled(INSTANCE)?, real_servers.len())
    };
    balance(&[dying_address])?;
    let clients = Clients::start(&cluster.client, (VIP, PORT).into(), 2000, Load::idle(count))?;
    clients.wait_until_open()?;
    balance(&[dying_address, healthy_address])?;

    let daemon = cluster.daemon(0)?;
    let cpu_ms = || {
        let meter = Meter::start(daemon);
        wait_out(WATCHED).map(|()| meter.cpu_seconds(daemon) * 1e3)
    };
    let before = cpu_ms()?;
    cluster.lan.link_down(&dying, End::Bridge)?;
    let fault_ns = now_ns();
    let after = cpu_ms()?;
    let fates = clients.fates();
    let told = fates.total().told;
    let times = &fates.errors_ns;
    let since = |time_ns: &u64| format!("{:.1}", (*time_ns as f64 - fault_ns as f64) / 1e9);
    let [first, last] = [times.first(), times.last()].map(|time| time.map_or("-".into(), since));
    let peak = peak_mib(daemon.pid())?;
    let row =
        format!("| {count} | {told} | {first} | {last} | {before:.0} | {after:.0} | {peak:.0} |");
    Ok((row, told == count && times.iter().all(|time_ns| *time_ns > fault_ns)))
}
