//! Measures what clients see when one of two real servers fails, beside keepalived and HAProxy.

mod site;
pub mod soak;

use std::path::Path;
use std::sync::Barrier;
use std::time::Duration;

use clap::ValueEnum;
use leasehold_lab::{LabError, Result, now_ns};

use self::site::Site;
use super::{has_ipvs, names, run_emulated};
use crate::check::broken_promises;
use crate::history::{Fate, Nanos, RealServerTrial};
use crate::workload::pool::Schedule;

const HEAD: &str = "| balancer | fault | failed requests | longest wait | UDP flow | \
    waiting client | sending client | downloading client |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- |";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Balancer {
    Nftables,
    NftablesIpv6,
    Haproxy,
    HaproxyTuned,
    IpvsNat,
    IpvsSourceNat,
    IpvsDr,
    Keepalived,
    KeepalivedTuned,
}

#[derive(clap::Args)]
pub struct Options {
    /// Measure only these balancers, comma-separated
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Balancer>,
    /// New requests a second, in each row
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(5..=200))]
    rate: u32,
    /// Continue a table, as the virtual machine does
    #[arg(long, hide = true)]
    no_head: bool,
}

impl Balancer {
    fn name(self) -> &'static str {
        match self {
            Self::Nftables => "Leasehold, nftables, source NAT",
            Self::NftablesIpv6 => "Leasehold, nftables, NAT, IPv6",
            Self::Haproxy => "HAProxy, defaults",
            Self::HaproxyTuned => "HAProxy, tuned",
            Self::IpvsNat => "Leasehold, IPVS, NAT",
            Self::IpvsSourceNat => "Leasehold, IPVS, source NAT",
            Self::IpvsDr => "Leasehold, IPVS, DR",
            Self::Keepalived => "keepalived, defaults",
            Self::KeepalivedTuned => "keepalived, tuned",
        }
    }

    fn is_haproxy(self) -> bool {
        matches!(self, Self::Haproxy | Self::HaproxyTuned)
    }

    fn is_leasehold(self) -> bool {
        !self.is_haproxy() && !matches!(self, Self::Keepalived | Self::KeepalivedTuned)
    }

    fn needs_ipvs(self) -> bool {
        !self.is_haproxy() && !matches!(self, Self::Nftables | Self::NftablesIpv6)
    }

    /// By default, keepalived may take 71 s to remove a server.
    fn watched(self) -> Duration {
        Duration::from_secs(if self == Self::Keepalived { 75 } else { 20 })
    }
}

/// Reports the table's lines. Returns true if Leasehold has kept its promises.
///
/// # Errors
/// If a balancer does not start, or a fault does not take effect.
pub fn run(binary: &Path, options: &Options, mut report: impl FnMut(&str)) -> Result<bool> {
    let rows = if options.rows.is_empty() { Balancer::value_variants() } else { &options.rows };
    let is_here = |row: &Balancer| !row.needs_ipvs() || has_ipvs();
    let (here, emulated): (Vec<_>, Vec<_>) = rows.iter().copied().partition(is_here);
    if !options.no_head {
        report(HEAD);
    }
    let mut is_good = true;
    for (balancer, trials) in here.iter().zip(measure(binary, &here, options.rate)) {
        let named = |error| LabError::Argument(format!("{}: {error}", balancer.name()));
        for trial in trials.map_err(named)? {
            let broken = broken_promises(&trial, *balancer == Balancer::IpvsDr, 0);
            let mut line = row(*balancer, &trial);
            if balancer.is_leasehold() && !broken.is_empty() {
                is_good = false;
                line += &format!(" {}", broken.join("; "));
            }
            report(&line);
        }
    }
    let command =
        format!("real-servers --no-head --rate={} --rows={}", options.rate, names(&emulated));
    Ok((emulated.is_empty() || run_emulated(binary, &command)?) && is_good)
}

/// Measures side by side, once every balancer has started.
fn measure(binary: &Path, balancers: &[Balancer], rate: u32) -> Vec<Result<Vec<RealServerTrial>>> {
    let started = Barrier::new(balancers.len());
    let trials = |balancer: Balancer| {
        let site = Site::start(binary, balancer);
        started.wait();
        let has_udp = !balancer.is_haproxy();
        site?.run_trials(Schedule { rate, has_udp, watched: balancer.watched(), seed: now_ns() })
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = balancers.iter().map(|row| scope.spawn(|| trials(*row))).collect();
        let ended = threads.into_iter().map(|thread| thread.join());
        ended.map(|end| end.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

fn row(balancer: Balancer, trial: &RealServerTrial) -> String {
    let after = |time_ns: Nanos| seconds(time_ns.saturating_sub(trial.at_ns));
    let watched = trial.watched_ns / 1_000_000_000;
    let requests = trial.requests;
    let span = requests.last_failed_ns.map(|last_ns| format!(", for {}", after(last_ns)));
    let udp = match trial.udp {
        _ if balancer.is_haproxy() => "-".to_owned(),
        Some(reply) if reply.is_from_other_server => format!("moves at {}", after(reply.at_ns)),
        Some(reply) => format!("resumes at {}", after(reply.at_ns)),
        None => format!("no reply in {watched} s"),
    };
    let connections = trial.connections.map(|fate| match fate {
        Fate::Lived => "lives".to_owned(),
        Fate::Ended(time_ns) => format!("error at {}", after(time_ns)),
        Fate::Hung => format!("no error in {watched} s"),
    });
    format!(
        "| {} | {} | {} of {}{} | {} | {udp} | {} |",
        balancer.name(),
        trial.fault.name(),
        requests.failed,
        requests.count,
        span.unwrap_or_default(),
        seconds(requests.longest_wait_ns),
        connections.join(" | ")
    )
}

fn seconds(ns: Nanos) -> String {
    format!("{:.1} s", ns as f64 / 1e9)
}
