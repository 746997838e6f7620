//! Measures what becomes of balanced connections when something happens to their director.

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use leasehold_lab::balanced::Method::{Direct, Nat, SourceNat, SourceVip, Tunnel};
use leasehold_lab::balanced::{Counts, Event, Fates, Layout, Load, Method, Site};
use leasehold_lab::cluster::Plan;
use leasehold_lab::load::{self, Pace, Work};
use leasehold_lab::site::profile;
use leasehold_lab::vm::inside;
use leasehold_lab::{LabError, Result};

use super::usage::peak_mib;
use super::{has_ipvs, names, run_emulated, wait_out};

const HEAD: &str = "| event | system | method | idle | talking | downloading | waiting | UDP | \
    hang | the oldest lost, ms | longest stall, ms |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

const BUSY_HEAD: &str = "| event | system | written entries | of those, in the next kernel | \
    connections that live | longest stall, ms | outage of the VIP, ms | \
    longest pause for new clients, ms | their requests that failed | peak MiB of a daemon |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

/// With nftables, only a younger connection may be lost.
const COPIED_WITHIN: Duration = Duration::from_millis(100);

/// The kernel's sync daemon, which keepalived uses, has sent a connection by then.
const BEFORE: Duration = Duration::from_secs(4);
/// The clients go on talking for this long after the takeover.
const AFTER: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Each method of nftables, beside HAProxy
    Nftables,
    /// 10,000 connections and 1,000 new ones a second, beside HAProxy, and with 200,000 more entries
    Busy,
    /// Each method of IPVS, beside keepalived
    Ipvs,
    /// IPVS with 20,000 more entries
    BusyIpvs,
}

#[derive(clap::Args)]
pub struct Options {
    /// The tables to print, comma-separated
    #[arg(long, value_enum, value_delimiter = ',', default_value = "nftables,busy,ipvs,busy-ipvs")]
    parts: Vec<Part>,
}

/// The load of a busy site.
#[derive(Clone, Copy)]
struct Busy {
    /// Those of the site's first two services.
    connections: usize,
    per_second: u64,
    /// Those of its other two services.
    entries: [u32; 2],
}

/// Prints the tables. Returns whether Leasehold has kept every connection that it promises to keep.
///
/// # Errors
/// If a site does not start, or an event does not move the VIP.
pub fn run(binary: &Path, options: &Options, print: impl Fn(&str)) -> Result<bool> {
    let mut good = true;
    for part in &options.parts {
        good &= match part {
            Part::Ipvs | Part::BusyIpvs if !has_ipvs() => {
                run_emulated(binary, &format!("open-connections --parts={}", names(&[*part])))?
            }
            Part::Nftables => {
                print(HEAD);
                let own = start(binary, layout("nftables", &[SourceVip, Nat, SourceNat]))?;
                let is_good = measure(own, "Leasehold, nftables", 500, &print)?;
                measure(Site::haproxy(layout("", &[SourceVip]))?, "HAProxy", 400, &print)?;
                is_good
            }
            Part::Ipvs => {
                print(HEAD);
                let layout = layout("ipvs", &[SourceVip, Nat, Direct, Tunnel]);
                let is_good =
                    measure(start(binary, layout.clone())?, "Leasehold, IPVS", 20, &print)?;
                measure(Site::keepalived(layout)?, "keepalived", 20, &print)?;
                is_good
            }
            Part::Busy => {
                print(BUSY_HEAD);
                let layout = layout("nftables", &[SourceVip, Nat, SourceVip, Nat]);
                let own = |busy| measure_busy(start(binary, layout.clone())?, busy, &print);
                let busy = Busy { connections: 10_000, per_second: 1000, entries: [0; 2] };
                let is_good = own(busy)? & own(Busy { entries: [60_000, 140_000], ..busy })?;
                // It gets the same TCP connections, and no UDP flows.
                measure_busy(Site::haproxy(layout)?, Busy { connections: 8000, ..busy }, &print)?;
                is_good
            }
            Part::BusyIpvs => {
                print(BUSY_HEAD);
                let site = start(binary, layout("ipvs", &[SourceVip, Direct, Direct, Tunnel]))?;
                let busy = Busy { connections: 40, per_second: 5, entries: [10_000; 2] };
                measure_busy(site, busy, &print)?
            }
        };
        print("");
    }
    Ok(good)
}

fn layout(dataplane: &str, methods: &[Method]) -> Layout {
    Layout { has_udp: true, ..Layout::new(dataplane, methods) }
}

/// Two directors and a witness, with the default timing except in the virtual machine.
fn start(binary: &Path, layout: Layout) -> Result<Site> {
    let plan = Plan { directors: 2, witness: true, ..Plan::as_shipped(binary.to_owned()) };
    Site::leasehold(&if inside() { Plan { profile: profile(), ..plan } } else { plan }, layout)
}

fn every_kind(site: &Site) -> fn(usize) -> Load {
    if site.layout.has_udp { Load::with_udp } else { Load::mixed }
}

/// Each service has `count` connections, and gets more until the takeover.
fn measure(mut site: Site, system: &str, count: usize, print: impl Fn(&str)) -> Result<bool> {
    let mut good = true;
    for event in Event::ALL {
        let load = every_kind(&site)(count);
        let clients = site.open(|_| load.growing(if inside() { 2 } else { 50 }))?;
        wait_out(BEFORE)?;
        let failover = site.go_through(event, &clients)?;
        for (fates, (method, _)) in
            site.exchange(AFTER, &clients)?.iter().zip(&site.layout.services)
        {
            let total = fates.total();
            let oldest = failover.oldest_lost(fates);
            good &= total.wrong == 0 && is_as_promised(event, *method, fates, oldest);
            let cells = fates.by_kind.map(share).join(" | ");
            let oldest = oldest.map_or("-".to_owned(), |age| age.as_millis().to_string());
            print(&format!(
                "| {} | {system} | {} | {cells} | {} | {oldest} | {} |",
                event.name(),
                method.name(),
                total.hung(),
                fates.stall_ns / 1_000_000
            ));
        }
    }
    Ok(good)
}

fn is_as_promised(event: Event, method: Method, fates: &Fates, oldest: Option<Duration>) -> bool {
    let total = fates.total();
    // The emulated clock says little, and IPVS holds its newest connection back.
    method == SourceNat
        || (inside() && total.opened - total.lived <= 2)
        || oldest.is_none_or(|age| !event.is_planned() && age < COPIED_WITHIN)
}

fn share(Counts { opened, lived, .. }: Counts) -> String {
    if opened == 0 { "-".to_owned() } else { format!("{lived} of {opened}") }
}

fn measure_busy(mut site: Site, busy: Busy, print: impl Fn(&str)) -> Result<bool> {
    const WRITTEN: [usize; 2] = [2, 3];
    load::add_client_addresses(&site.cluster.client)?;
    site.settle()?;
    WRITTEN
        .iter()
        .zip(busy.entries)
        .try_for_each(|(nth, count)| site.write_entries(*nth, count))?;
    let entries: u32 = busy.entries.iter().sum();
    let count = |site: &Site| WRITTEN.iter().map(|it| site.count_entries(*it)).sum::<Result<u32>>();
    if count(&site)? != entries {
        return Err(LabError::Argument("the holder's kernel lacks written entries".to_owned()));
    }
    let mut good = true;
    for event in Event::ALL {
        let each = |nth| if WRITTEN.contains(&nth) { 0 } else { busy.connections / 2 };
        let load = every_kind(&site);
        let clients = site.open(|nth| load(each(nth)))?;
        let client = site.cluster.lan.port(&site.cluster.client)?.v4.expect("the network has IPv4");
        for node in site.cluster.nodes() {
            node.host.ip(&format!("route replace default via {client}"))?;
        }
        let to = site.layout.address(0);
        let pace = Pace::Rate(busy.per_second);
        let plan = load::Plan { to, work: Work::ClientCloses, pace, is_pinned: false };
        let requests = load::Clients::start(&site.cluster.client, plan)?;
        wait_out(BEFORE)?;
        let failover = site.go_through(event, &clients)?;
        wait_out(AFTER)?;
        let tally = requests.finish()?;
        let all = site.exchange(Duration::ZERO, &clients)?;
        let lived: usize = all.iter().map(|fates| fates.total().lived).sum();
        let stall_ns = all.iter().map(|fates| fates.stall_ns).max().unwrap_or(0);
        let kept = count(&site)?;
        let requests = tally.total();
        good &= lived == busy.connections && kept == entries;
        let [stall, outage, pause] =
            [stall_ns, failover.outage_ns, tally.pause_ns].map(|it| it / 1_000_000);
        let (system, stall, peak) = if site.is_leasehold() {
            describe_lost(&site, &all, &print)?;
            ("Leasehold", stall.to_string(), format!("{:.0}", peak_of_directors(&site)))
        } else {
            ("HAProxy", "-".to_owned(), "-".to_owned())
        };
        print(&format!(
            "| {} | {system} | {entries} | {kept} | {lived} of {} | {stall} | {outage} | {pause} | \
             {} of {} | {peak} |",
            event.name(),
            busy.connections,
            requests.failed,
            requests.requests,
        ));
    }
    Ok(good)
}

/// Prints each service's oldest lost connection, with the holder's entries that have its port.
fn describe_lost(site: &Site, all: &[Fates], print: impl Fn(&str)) -> Result<()> {
    for (service, fates) in all.iter().enumerate().filter(|(_, it)| it.oldest_lost_ns.is_some()) {
        let port = fates.oldest_lost_port;
        let entries = format!("conntrack -L 2>/dev/null | grep 'port={port} ' || true");
        let entries = site.holder_host().run("sh", &["-c", &entries])?;
        print(&format!("lost in service {service}: {fates:?}\n{entries}"));
    }
    Ok(())
}

fn peak_of_directors(site: &Site) -> f64 {
    let peaks = (0..2).filter_map(|nth| peak_mib(site.cluster.daemon(nth).ok()?.pid()).ok());
    peaks.fold(0.0, f64::max)
}
