//! Measures lateness and resource use when one director runs thousands of health checks a second.
//!
//! Debian's keepalived checks the same real servers in the same run. The receiving kernel
//! timestamps the probes.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::{self, Cluster, instance};
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::peers::many::{Many, Service};
use leasehold_lab::{Host, LabError, Lan, Process, Result, SynWatch, now_ns, until};

use super::lateness::{Lateness, Span};
use super::lease_thread::{Histogram, Renewals, format_cell};
use super::usage::{Meter, tree_descriptors, tree_rss_mib};
use super::wait_out;

const INTERVAL: Duration = Duration::from_secs(1);

const PER_VIRTUAL_SERVER: usize = 100;

/// The maximum number of real servers in a run. Their subnet has more addresses than this.
const CHECKS_MAX: usize = 50_000;

/// The real servers' subnet. One host answers for all of its addresses.
const REAL_SERVERS: &str = "10.200.0.0/16";

/// The subnet between the director and the host of the real servers.
const SUBNET: &str = "10.90.0.0/24";
const TARGET: u16 = 60;
const VIP: [u8; 4] = [10, 90, 0, 100];
const OTHER_VIP: [u8; 4] = [10, 90, 0, 101];
const PORT: u16 = 80;

/// Timeout for every real server to be probed regularly.
const ALL_PROBED: Duration = Duration::from_secs(180);

/// How long to wait for start-up work to finish.
const SETTLED: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    Tcp,
    Http,
    /// The virtual server's own `check = "tcp"`; keepalived has its TCP check
    Quick,
}

/// The benchmark's parameters.
#[derive(Clone, Debug)]
pub struct Plan {
    pub kind: Kind,
    /// Numbers of real servers; each number is a separate measurement.
    pub numbers: Vec<usize>,
    pub span: Duration,
    /// Pins the system under test to one CPU, and the benchmark to the others.
    pub one_core: bool,
    /// Whether the director also forwards traffic to the real servers. keepalived always does so if
    /// the kernel has IPVS.
    pub held: bool,
}

/// The measurements of one system.
#[derive(Clone, Debug)]
pub struct Row {
    pub system: &'static str,
    pub kind: Kind,
    pub checks: usize,
    lateness: Lateness,
    seconds: f64,
    cpu_percent: f64,
    /// The CPU use and the memory before any check was configured.
    idle: Option<(f64, f64)>,
    rss_mib: f64,
    descriptors: usize,
    /// Real servers marked down at the end, although all are healthy.
    down: usize,
    frames_lost: u64,
    renewals: Option<Renewals>,
}

impl Row {
    pub const HEAD: &'static str = "| system | checks | probes/s | late by, p50 / p99 / max ms | \
        missed | retransmitted | never probed | down | CPU % | idle CPU % / MiB | CPU us per check | \
        RSS MiB | descriptors | lease thread late, p99 / max ms |\n\
        | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

    /// Whether the observer lost no frames, and every real server was probed and is up.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.frames_lost == 0 && self.lateness.never_probed == 0 && self.down == 0
    }
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Lateness { p50_ms, p99_ms, max_ms, missed, retransmitted, never_probed, probes } =
            &self.lateness;
        let kind = match self.kind {
            Kind::Tcp => "TCP",
            Kind::Http => "HTTP",
            Kind::Quick => "TCP, quick",
        };
        let rate = *probes as f64 / self.seconds;
        let each_us = self.cpu_percent / 100.0 * 1e6 / rate.max(1.0);
        let idle =
            self.idle.map_or_else(|| "-".to_owned(), |(cpu, mib)| format!("{cpu:.1} / {mib:.0}"));
        let lease = format_cell(self.renewals);
        write!(
            f,
            "| {} | {} {kind} | {rate:.0} | {p50_ms:.2} / {p99_ms:.2} / {max_ms:.2} | {missed} \
             | {retransmitted} | {never_probed} | {} | {:.1} | {idle} | {each_us:.1} | {:.0} | \
             {} | {lease} |",
            self.system, self.checks, self.down, self.cpu_percent, self.rss_mib, self.descriptors
        )?;
        match self.frames_lost {
            0 => Ok(()),
            lost => write!(f, " frames missed by the observer: {lost}"),
        }
    }
}

/// Measures keepalived and then Leasehold with each number of checks.
///
/// # Errors
/// If either system does not start, or does not probe every real server in time.
pub fn run(binary: PathBuf, plan: &Plan, mut row: impl FnMut(&Row)) -> Result<()> {
    let &Plan { kind, ref numbers, span, one_core, held } = plan;
    if let Some(wrong) = numbers.iter().find(|number| !(1..=CHECKS_MAX).contains(*number)) {
        return Err(LabError::Argument(format!(
            "--checks must be between 1 and {CHECKS_MAX}, not {wrong}"
        )));
    }
    for checks in numbers {
        let load = Load { kind, checks: *checks, span, one_core, held };
        row(&load.keepalived()?);
        row(&load.leasehold(binary.clone())?);
    }
    Ok(())
}

/// The parameters of one measurement.
#[derive(Clone, Copy, Debug)]
struct Load {
    kind: Kind,
    checks: usize,
    span: Duration,
    one_core: bool,
    held: bool,
}

/// The real servers, and the capture of the probes that they receive.
struct Target {
    watch: SynWatch,
    _many: Many,
    _host: Host,
}

impl Target {
    /// Joins `lan`, and gives the hosts that run the checks a route to the real servers.
    fn start(lan: &Lan, kind: Kind, directors: &[&Host]) -> Result<Target> {
        let host = Host::new("target")?;
        let port = lan.attach(&host, "eth0", TARGET)?;
        let address = port.v4.ok_or_else(|| {
            LabError::Argument("the real servers' host has no IPv4 address".to_owned())
        })?;
        for director in directors {
            director.ip(&format!("route replace {REAL_SERVERS} via {address}"))?;
        }
        let service = match kind {
            Kind::Tcp | Kind::Quick => Service::Tcp,
            Kind::Http => Service::Http,
        };
        let many = Many::start(&host, REAL_SERVERS, PORT, service)?;
        let watch = SynWatch::start(&host, "eth0")?;
        Ok(Target { watch, _many: many, _host: host })
    }
}

impl Load {
    fn keepalived(self) -> Result<Row> {
        let lan = Lan::new("service", SUBNET, None)?;
        let host = Host::new("ka")?;
        lan.attach(&host, "eth0", 1)?;
        let target = Target::start(&lan, self.kind, &[&host])?;
        let daemon = Keepalived::check(&host, &self.keepalived_config())?;
        let with_output = |error| {
            let lines = daemon.process().output();
            let last = lines[lines.len().saturating_sub(5)..].join("\n  ");
            LabError::Argument(format!("{error}; keepalived's last output:\n  {last}"))
        };
        self.settle(&target, daemon.process()).map_err(with_output)?;
        let mut row = self.measure("keepalived", target.watch, daemon.process())?;
        let lines = daemon.process().output();
        row.down = lines.iter().filter(|line| line.contains("Removing service")).count();
        Ok(row)
    }

    /// Measures a single director, which is the leader, holds a lease and runs the checks.
    fn leasehold(self, binary: PathBuf) -> Result<Row> {
        let plan =
            cluster::Plan { subnet: SUBNET, directors: 1, ..cluster::Plan::as_shipped(binary) };
        let cluster = Cluster::start(&plan)?;
        let target = Target::start(&cluster.lan, self.kind, &[&cluster.nodes()[0].host])?;
        cluster.nodes()[0].host.sysctl("net.ipv4.ip_forward", "1")?;
        let lease = instance("lease", 1, &[VIP.into()]);
        cluster.apply("toml", &lease)?;
        cluster.wait_for_holder("lease")?;
        // Wait out the takeover announcements, so that they do not count as idle cost.
        wait_out(2 * SETTLED)?;
        let meter = Meter::start(cluster.daemon(0)?);
        wait_out(self.span)?;
        let idle = (meter.cpu_percent(cluster.daemon(0)?), tree_rss_mib(cluster.daemon(0)?));
        // No director has the interface `absent0`, so no director holds the instance `web`.
        let others = instance("web", 2, &[OTHER_VIP.into()]).replace("eth0", "absent0");
        let servers = self.leasehold_config(if self.held { "lease" } else { "web" });
        cluster.apply("toml", &(lease + &others + &servers))?;
        self.settle(&target, cluster.daemon(0)?)?;
        let before = Histogram::read(&status(&cluster)?)?;
        let mut row = self.measure("leasehold", target.watch, cluster.daemon(0)?)?;
        row.renewals = Histogram::read(&status(&cluster)?)?.since(&before);
        row.idle = Some(idle);
        row.down = down(&cluster)?;
        Ok(row)
    }

    /// Waits until every real server is probed, and the start-up work is over.
    fn settle(self, target: &Target, process: &Process) -> Result<()> {
        let mut probed = 0;
        until("every real server to be probed", ALL_PROBED, || {
            let lately = now_ns().saturating_sub(2 * INTERVAL.as_nanos() as u64);
            let all: BTreeSet<SocketAddrV4> =
                target.watch.since(lately).iter().map(|probe| probe.to).collect();
            probed = all.len();
            (probed == self.checks).then_some(())
        })
        .map_err(|error| {
            LabError::Argument(format!("{error}: probed {probed} of {}", self.checks))
        })?;
        self.pin_to_cpu(process)?;
        wait_out(SETTLED)
    }

    /// With `one_core`, pins `process` to CPU 0. Children started later inherit the affinity.
    fn pin_to_cpu(self, process: &Process) -> Result<()> {
        if !self.one_core {
            return Ok(());
        }
        let all = std::thread::available_parallelism().map_or(1, usize::from);
        let keep = |pid: i32, processors: &str| {
            let pid = pid.to_string();
            process.host().run("taskset", &["-acp", processors, &pid]).map(drop)
        };
        if all > 1 {
            keep(std::process::id() as i32, &format!("1-{}", all - 1))?;
        }
        process.tree().into_iter().try_for_each(|pid| keep(pid, "0"))
    }

    fn measure(self, system: &'static str, watch: SynWatch, process: &Process) -> Result<Row> {
        let (meter, from_ns) = (Meter::start(process), now_ns());
        let mut descriptors = 0;
        let until_ns = from_ns + self.span.as_nanos() as u64;
        while now_ns() < until_ns {
            wait_out(Duration::from_millis(250))?;
            descriptors = descriptors.max(tree_descriptors(process));
        }
        let until_ns = now_ns();
        let (cpu_percent, rss_mib) = (meter.cpu_percent(process), tree_rss_mib(process));
        // Let the capture collect the last probes.
        wait_out(Duration::from_millis(100))?;
        let captured = watch.stop()?;
        let span = Span { from_ns, until_ns, interval_ns: INTERVAL.as_nanos() as u64 };
        Ok(Row {
            system,
            kind: self.kind,
            checks: self.checks,
            lateness: Lateness::of(&captured.all, self.checks, span),
            seconds: (until_ns - from_ns) as f64 / 1e9,
            cpu_percent,
            idle: None,
            rss_mib,
            descriptors,
            down: 0,
            frames_lost: captured.frames_lost,
            renewals: None,
        })
    }

    fn virtual_servers(self) -> impl Iterator<Item = (String, Vec<String>)> {
        let servers: Vec<String> = (0..self.checks).map(|nth| nth_address(200, nth)).collect();
        let chunks: Vec<Vec<String>> =
            servers.chunks(PER_VIRTUAL_SERVER).map(<[String]>::to_vec).collect();
        chunks.into_iter().enumerate().map(|(nth, real)| (nth_address(199, nth), real))
    }

    fn keepalived_config(self) -> String {
        let check = match self.kind {
            Kind::Tcp | Kind::Quick => "TCP_CHECK {\n connect_timeout 1\n }\n".to_owned(),
            Kind::Http => {
                "HTTP_GET {\n url {\n path /\n status_code 200\n }\n connect_timeout 1\n }\n"
                    .to_owned()
            }
        };
        let mut text = String::new();
        for (virtual_server, real) in self.virtual_servers() {
            write!(
                text,
                "virtual_server {virtual_server} {PORT} {{\n delay_loop 1\n lb_algo rr\n \
                 lb_kind NAT\n protocol TCP\n"
            )
            .expect("writing to a string can't fail");
            for address in real {
                write!(text, " real_server {address} {PORT} {{\n {check} }}\n")
                    .expect("writing to a string can't fail");
            }
            text += "}\n";
        }
        text
    }

    fn leasehold_config(self, instance: &str) -> String {
        let check = match self.kind {
            Kind::Tcp | Kind::Quick => "type = \"tcp\"",
            Kind::Http => "type = \"http\", url = [{ path = \"/\", status_code = [\"200\"] }]",
        };
        let check = format!("{{ {check}, delay_loop_ms = 1000, connect_timeout_ms = 1000 }}");
        let mut text = String::new();
        for (virtual_server, real) in self.virtual_servers() {
            writeln!(
                text,
                "[[virtual_server]]\naddress = \"{virtual_server}:{PORT}\"\nlb_algo = \"rr\"\n\
                 instance = \"{instance}\""
            )
            .expect("writing to a string can't fail");
            if self.kind == Kind::Quick {
                let real = Vec::from_iter(real.iter().map(|address| format!("{address}:{PORT}")));
                text += &format!("check = \"tcp\"\nreal_server = {real:?}\n");
                continue;
            }
            for address in real {
                writeln!(
                    text,
                    "[[virtual_server.real_server]]\naddress = \"{address}:{PORT}\"\n\
                     check = [{check}]"
                )
                .expect("writing to a string can't fail");
            }
        }
        text
    }
}

/// The `nth` address in 10.`network`.0.0/16.
fn nth_address(network: u8, nth: usize) -> String {
    format!("10.{network}.{}.{}", nth / 250, nth % 250 + 1)
}

fn status(cluster: &Cluster) -> Result<serde_json::Value> {
    let text = cluster.cli(0, &["status", "--json"])?;
    serde_json::from_str(&text).map_err(|error| LabError::Argument(error.to_string()))
}

fn down(cluster: &Cluster) -> Result<usize> {
    let status = status(cluster)?;
    let servers = status["virtual_servers"].as_array().into_iter().flatten();
    let real = servers.filter_map(|service| service["real_servers"].as_array()).flatten();
    Ok(real.filter(|server| server["state"] != "up").count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_servers_have_unique_addresses_and_share_few_virtual_servers() {
        let load =
            Load { kind: Kind::Tcp, checks: 10_000, span: INTERVAL, one_core: false, held: false };
        let servers: Vec<(String, Vec<String>)> = load.virtual_servers().collect();
        assert_eq!(servers.len(), 100);
        let all: BTreeSet<&String> = servers.iter().flat_map(|service| &service.1).collect();
        assert_eq!(all.len(), 10_000);
        assert!(servers.iter().all(|service| !all.contains(&service.0)));
    }
}
