//! Measures advert jitter and resource use with many virtual routers on one director.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::{
    Advert, AdvertWatch, Host, LabError, Lan, Mac, Process, Result, now_ns, until,
};

use super::jitter::{Jitter, Router, Span};
use super::lease_thread::{Histogram, Renewals, format_cell};
use super::usage::{Meter, tree_rss_mib};
use super::wait_out;

const ADVERT_INT: Duration = Duration::from_secs(1);

/// The maximum number of virtual routers of one address family on an interface.
const PER_INTERFACE: usize = 255;

/// More instances would need more subnets than the addressing plan has.
const INSTANCES_MAX: usize = 10 * PER_INTERFACE;

/// Timeout for one director to hold every instance. Binding many VIPs is slow on a busy machine.
const ALL_HELD: Duration = Duration::from_secs(120);

/// How long to wait for the takeover announcements. By default they repeat after five seconds.
const SETTLED: Duration = Duration::from_secs(10);

/// The client's host number on each network. The intended holder is host 1, and its peer is host 2.
const CLIENT: u16 = 50;

/// The measurements of one system.
#[derive(Clone, Debug)]
pub struct Row {
    pub system: &'static str,
    /// Whether every instance tracked a script.
    pub script: bool,
    measured: Measured,
    frames_lost: u64,
    renewals: Option<Renewals>,
}

/// The holder's resource use and advert jitter.
#[derive(Clone, Debug)]
struct Measured {
    cpu_percent: f64,
    rss_mib: f64,
    seconds: f64,
    jitter: Jitter,
}

impl Row {
    pub const HEAD: &'static str = "| system | script | CPU % | RSS MiB | adverts/s | jitter, p50 \
        / p99 / max ms | longest gap ms | lost adverts | unexpected adverts | lease thread late, \
        p99 / max ms |\n\
        | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

    /// Whether the observer lost no frames, and only the holder sent adverts.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.frames_lost == 0 && self.measured.jitter.unexpected == 0
    }
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Row { system, measured: Measured { cpu_percent, rss_mib, seconds, jitter }, .. } = self;
        let script = if self.script { "/bin/true, 1 s" } else { "none" };
        let rate = jitter.adverts as f64 / seconds;
        let Jitter { p50_ms, p99_ms, max_ms, longest_gap_ms, lost, unexpected, .. } = jitter;
        let late = format_cell(self.renewals);
        write!(
            f,
            "| {system} | {script} | {cpu_percent:.1} | {rss_mib:.0} | {rate:.1} | {p50_ms:.2} \
             / {p99_ms:.2} / {max_ms:.2} | {longest_gap_ms:.1} | {lost} | {unexpected} | {late} |"
        )?;
        match self.frames_lost {
            0 => Ok(()),
            lost => write!(f, " frames missed by the observer: {lost}"),
        }
    }
}

/// Measures keepalived, then Leasehold. Each is measured twice: without a script, and with one
/// script that all instances track.
///
/// # Errors
/// If either system does not start, or one director does not get every instance in time.
pub fn run(
    binary: PathBuf,
    instances: usize,
    span: Duration,
    mut row: impl FnMut(&Row),
) -> Result<()> {
    if !(1..=INSTANCES_MAX).contains(&instances) {
        return Err(LabError::Argument(format!(
            "--instances must be between 1 and {INSTANCES_MAX}, not {instances}"
        )));
    }
    for script in [false, true] {
        row(&keepalived(instances, script, span)?);
    }
    let site = Leasehold::start(binary, instances)?;
    for script in [false, true] {
        row(&site.measure(script, span)?);
    }
    Ok(())
}

/// The `nth` virtual router.
fn router(nth: usize) -> Router {
    (nth / PER_INTERFACE, (nth % PER_INTERFACE + 1) as u8)
}

fn interfaces(instances: usize) -> usize {
    instances.div_ceil(PER_INTERFACE)
}

/// Each interface has a network of its own.
fn subnet(interface: usize) -> String {
    format!("10.{}.0.0/16", 90 + interface)
}

fn vip((interface, vrid): Router) -> Ipv4Addr {
    Ipv4Addr::new(10, 90 + interface as u8, 100, vrid)
}

/// Creates a network for each interface except the first.
fn more_networks(instances: usize) -> Result<Vec<Lan>> {
    let network = |nth| Lan::new(&format!("more{nth}"), &subnet(nth), None);
    (1..interfaces(instances)).map(network).collect()
}

/// Attaches a host to each of the extra networks.
fn attach_extra_networks(more: &[Lan], host: &Host, nth: u16) -> Result<()> {
    for (lan, interface) in more.iter().zip(1..) {
        lan.attach(host, &format!("eth{interface}"), nth)?;
    }
    Ok(())
}

/// Starts capturing adverts on the client host, where nothing else runs.
fn capture_adverts(client: &Host, instances: usize) -> Result<AdvertWatch> {
    let names: Vec<String> = (0..interfaces(instances)).map(|nth| format!("eth{nth}")).collect();
    AdvertWatch::start(client, &names)
}

fn keepalived(instances: usize, script: bool, span: Duration) -> Result<Row> {
    let lan = Lan::new("service", &subnet(0), None)?;
    let more = more_networks(instances)?;
    let (master, backup, client) = (Host::new("ka1")?, Host::new("ka2")?, Host::new("client")?);
    for (host, nth) in [(&master, 1), (&backup, 2), (&client, CLIENT)] {
        lan.attach(host, "eth0", nth)?;
        attach_extra_networks(&more, host, nth)?;
    }
    let watch = capture_adverts(&client, instances)?;
    let first = Keepalived::start(&master, &keepalived_config(instances, 200, script))?;
    // A host has a different MAC address on each network.
    let macs = macs(lan.port(&master)?.mac, &more, &master)?;
    // Start the backup later. Otherwise, on a busy machine, both routers would win some instances.
    wait_for_all_adverts(&watch, instances, &macs)?;
    let _second = Keepalived::start(&backup, &keepalived_config(instances, 100, script))?;
    settle(&watch, instances, &macs)?;
    let measured = measure(&watch, instances, &macs, first.process(), span)?;
    let frames_lost = watch.stop()?.frames_lost;
    Ok(Row { system: "keepalived", script, measured, frames_lost, renewals: None })
}

fn macs(first: Mac, more: &[Lan], host: &Host) -> Result<Vec<Mac>> {
    let mut macs = vec![first];
    for lan in more {
        macs.push(lan.port(host)?.mac);
    }
    Ok(macs)
}

fn keepalived_config(instances: usize, priority: u8, script: bool) -> String {
    let mut text = "global_defs {\n    vrrp_version 2\n    script_user root\n    \
                    enable_script_security\n}\n"
        .to_owned();
    if script {
        text += "vrrp_script chk {\n    script /bin/true\n    interval 1\n}\n";
    }
    let track = if script { "    track_script {\n        chk\n    }\n" } else { "" };
    for (interface, vrid) in (0..instances).map(router) {
        let vip = vip((interface, vrid));
        writeln!(
            text,
            "vrrp_instance if{interface}_{vrid} {{\n    state BACKUP\n    interface \
             eth{interface}\n    virtual_router_id {vrid}\n    priority {priority}\n    \
             advert_int 1\n    virtual_ipaddress {{\n        {vip}/16\n    }}\n{track}}}"
        )
        .expect("writing to a string can't fail");
    }
    text
}

fn leasehold_config(instances: usize, script: bool) -> String {
    let mut text = String::new();
    if script {
        text += "[script.chk]\nscript = \"/bin/true\"\ninterval_ms = 1000\nuser = \"root\"\n";
    }
    let track = if script { "track_script = { chk = {} }\n" } else { "" };
    for (interface, vrid) in (0..instances).map(router) {
        let (name, vip) = (format!("if{interface}_{vrid}"), vip((interface, vrid)));
        writeln!(
            text,
            "[instance.{name}]\nvirtual_router_id = {vrid}\ninterface = \"eth{interface}\"\n\
             priority = 100\nadvert_int_ms = 1000\nvirtual_ipaddress = [\"{vip}/16\"]\n{track}\
             [instance.{name}.director.ds1]\npriority = 200"
        )
        .expect("writing to a string can't fail");
    }
    text
}

/// A cluster of three directors, in which the first is preferred for every instance.
struct Leasehold {
    cluster: Cluster,
    more: Vec<Lan>,
    instances: usize,
}

impl Leasehold {
    fn start(binary: PathBuf, instances: usize) -> Result<Leasehold> {
        let plan = Plan { subnet: "10.90.0.0/16", ..Plan::as_shipped(binary) };
        let cluster = Cluster::start(&plan)?;
        let more = more_networks(instances)?;
        for (node, nth) in cluster.nodes().iter().zip(1..) {
            attach_extra_networks(&more, &node.host, nth)?;
        }
        attach_extra_networks(&more, &cluster.client, CLIENT)?;
        Ok(Leasehold { cluster, more, instances })
    }

    fn measure(&self, script: bool, span: Duration) -> Result<Row> {
        let watch = capture_adverts(&self.cluster.client, self.instances)?;
        self.cluster.apply("toml", &leasehold_config(self.instances, script))?;
        let node = &self.cluster.nodes()[0];
        let macs = macs(node.port.mac, &self.more, &node.host)?;
        let daemon = self.cluster.daemon(0)?;
        settle(&watch, self.instances, &macs)?;
        let before = self.read_histogram()?;
        let measured = measure(&watch, self.instances, &macs, daemon, span)?;
        let renewals = self.read_histogram()?.since(&before);
        let frames_lost = watch.stop()?.frames_lost;
        // Leading costs more, because the leader also confirms the other members' renewals.
        let system = match self.cluster.leader() {
            Some(0) => "leasehold, holder is leader",
            Some(_) => "leasehold, holder is follower",
            None => "leasehold",
        };
        Ok(Row { system, script, measured, frames_lost, renewals })
    }

    fn read_histogram(&self) -> Result<Histogram> {
        Histogram::read(&self.cluster.status(0).unwrap_or_default())
    }
}

fn measure(
    watch: &AdvertWatch,
    instances: usize,
    macs: &[Mac],
    process: &Process,
    span: Duration,
) -> Result<Measured> {
    let (meter, from_ns) = (Meter::start(process), now_ns());
    wait_out(span)?;
    let until_ns = now_ns();
    // The capture collects the last adverts during the pause below.
    let (cpu_percent, rss_mib) = (meter.cpu_percent(process), tree_rss_mib(process));
    wait_out(Duration::from_millis(100))?;
    let routers: BTreeSet<Router> = (0..instances).map(router).collect();
    let advert_int_ns = ADVERT_INT.as_nanos() as u64;
    let span = Span { from_ns, until_ns, advert_int_ns };
    let jitter = Jitter::of(&watch.since(from_ns), &routers, macs, span);
    Ok(Measured { cpu_percent, rss_mib, seconds: (until_ns - from_ns) as f64 / 1e9, jitter })
}

/// Waits until the holder has every instance, and the takeover announcements are over.
fn settle(watch: &AdvertWatch, instances: usize, macs: &[Mac]) -> Result<()> {
    wait_for_all_adverts(watch, instances, macs)?;
    wait_out(SETTLED)
}

/// Waits until the holder alone has sent adverts for every router in the last two intervals.
fn wait_for_all_adverts(watch: &AdvertWatch, instances: usize, macs: &[Mac]) -> Result<()> {
    let mut progress = String::new();
    let lately = 2 * ADVERT_INT.as_nanos() as u64;
    until("the first director to advertise every instance", ALL_HELD, || {
        let heard = watch.since(now_ns() - lately);
        let (own, others): (Vec<&Advert>, Vec<&Advert>) =
            heard.iter().partition(|advert| macs.get(advert.interface) == Some(&advert.mac));
        let own: BTreeSet<Router> =
            own.iter().map(|advert| (advert.interface, advert.vrid)).collect();
        progress = format!(
            "instances advertised: {}, adverts from other hosts: {}",
            own.len(),
            others.len()
        );
        (own.len() == instances && others.is_empty()).then_some(())
    })
    .map_err(|error| LabError::Argument(format!("{error}: {progress}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_router_has_a_unique_vrid_on_its_interface_and_a_unique_vip() {
        let all: BTreeSet<Router> = (0..600).map(router).collect();
        assert_eq!(all.len(), 600);
        assert_eq!((router(0), router(254), router(255)), ((0, 1), (0, 255), (1, 1)));
        let vips: BTreeSet<Ipv4Addr> = all.iter().map(|id| vip(*id)).collect();
        assert_eq!((vips.len(), interfaces(600), interfaces(255)), (600, 3, 1));
    }
}
