//! Measures what tickles cost with many connections to the holder itself, and how soon their clients
//! are told.

pub mod dead_server;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use leasehold_lab::Result;
use leasehold_lab::balanced::{COUNT_MAX, Clients, Layout, Load, Method, Server, Site, watch};
use leasehold_lab::cluster::{Fault, Plan};

use super::usage::{peak_mib, thread_cpu_ns};
use super::{spread, wait_out};

pub const HEAD: &str = "| connections | `tickle` | holder's CPU % | of that, the lists' thread | \
    peak MiB | outage of a move, ms | clients told | the last after, ms |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- |";

const METERED: Duration = Duration::from_secs(40);
const WATCHED: Duration = Duration::from_secs(6);

/// Meters the holder, and then moves the VIP, with new connections each time. Returns the row.
///
/// # Errors
/// If the cluster does not start, or the connections cannot be opened.
pub fn run(binary: &Path, count: usize, tickle: bool, moves: usize) -> Result<String> {
    let mut layout =
        Layout::new("nftables", &vec![Method::Local; count.div_ceil(COUNT_MAX).max(1)]);
    layout.global += &format!("tickle = {tickle}\n");
    let mut site = Site::leasehold(&Plan::as_shipped(binary.to_owned()), layout)?;
    let (mut usage, mut outages, mut told, mut delays) = (None, vec![], vec![], vec![]);
    for _ in 0..moves {
        let clients = site.open(|nth| Load::idle(COUNT_MAX.min(count - nth * COUNT_MAX)))?;
        if usage.is_none() {
            // Only the scans have long pauses.
            let span = if tickle { METERED } else { METERED / 4 };
            usage = Some(meter(&mut site, span, count > 0)?);
        }
        let failover = site.fail(Fault::Move, false, &clients)?;
        outages.push(failover.outage_ns as f64 / 1e6);
        let all = watch(&clients, WATCHED);
        told.push(all.iter().map(|fates| fates.total().told).sum::<usize>() as f64);
        let last = all.iter().flat_map(|fates| &fates.errors_ns).max();
        delays.extend(last.map(|last| last.saturating_sub(failover.fault_ns) as f64 / 1e6));
    }
    let peaks = (0..3).filter_map(|index| peak_mib(site.cluster.daemon(index).ok()?.pid()).ok());
    let (peak, [whole, lists]) = (peaks.fold(0.0, f64::max), usage.unwrap_or_default());
    let spreads = [outages, told, delays].map(|values| spread(&values)).join(" | ");
    Ok(format!("| {count} | {tickle} | {whole:.2} | {lists:.3} | {peak:.0} | {spreads} |"))
}

/// The percent of a core that the daemon takes, and its lists. The host gets four more connections
/// a second, on the VIP or beside it, since it would not be scanned otherwise.
fn meter(site: &mut Site, span: Duration, is_on_vip: bool) -> Result<[f64; 2]> {
    let first_port = site.next_ports();
    let host = &site.cluster.nodes()[site.holder].host;
    let beside = SocketAddr::from((Ipv4Addr::LOCALHOST, 999));
    let _server = Server::start(host, 0, beside.port())?;
    let (client, address) =
        if is_on_vip { (&site.cluster.client, site.layout.address(0)) } else { (host, beside) };
    let _churn = Clients::start(client, address, first_port, Load::idle(0).growing(4))?;
    wait_out(span / 4)?;
    let pid = site.cluster.daemon(site.holder)?.pid();
    let read = || ["", "tickles"].map(|name| thread_cpu_ns(pid, name));
    let before = read();
    wait_out(span)?;
    let after = read();
    Ok([0, 1].map(|nth| after[nth].saturating_sub(before[nth]) as f64 / span.as_secs_f64() / 1e7))
}
