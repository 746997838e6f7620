//! Measures a balancer under thousands of new connections a second, beside HAProxy.

mod cost;
mod faults;
mod limits;
mod site;

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use leasehold_lab::load::{Counts, Pace, Work};
use leasehold_lab::{Result, now_ns};

use self::site::Site;
use super::usage::Meter;
use super::wait_out;

const HEAD: &str = "| balancer | connections a second | requests | failed | slow | \
    healthy servers taken out | moves | conntrack entries | its process, % of a core | verdict |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

/// How long HAProxy is tried with each rate, to choose one.
const TRIED_FOR: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Balancer {
    Nat,
    FourVips,
    Readme,
    Haproxy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The load alone
    Steady,
    /// Faults under the load
    Faults,
    /// The CPU time for a connection, a request and a megabyte
    Cost,
    /// Twice the load
    Limits,
}

#[derive(clap::Args)]
pub struct Options {
    /// The balancers to measure, comma-separated
    #[arg(long, value_enum, value_delimiter = ',', default_value = "nat,four-vips,readme,haproxy")]
    rows: Vec<Balancer>,
    /// The tables to print, comma-separated
    #[arg(long, value_enum, value_delimiter = ',', default_value = "steady,faults,cost")]
    parts: Vec<Part>,
    /// How long the load of `steady` and of `limits` lasts
    #[arg(long, default_value_t = 150, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Scale all rates to this percentage
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    percent: u64,
    /// Use IPv6 for the VIPs, the clients and the real servers
    #[arg(long)]
    ipv6: bool,
}

impl Balancer {
    fn name(self) -> &'static str {
        match self {
            Self::Nat => "Leasehold, NAT",
            Self::FourVips => "Leasehold, source NAT from four VIPs",
            Self::Readme => "Leasehold, the README's example",
            Self::Haproxy => "HAProxy",
        }
    }
}

impl Options {
    fn scaled(&self, rate: u64) -> u64 {
        rate * self.percent / 100
    }

    /// New connections a second.
    fn rate(&self, balancer: Balancer) -> u64 {
        self.scaled(match balancer {
            Balancer::Nat | Balancer::Haproxy => 4000,
            Balancer::FourVips => 2500,
            Balancer::Readme => 1000,
        })
    }
}

/// Prints the tables. Returns whether Leasehold has met every goal.
///
/// # Errors
/// If a site does not start, or a fault could not be injected.
pub fn run(binary: &Path, options: &Options, print: impl Fn(&str)) -> Result<bool> {
    let has = |part| options.parts.contains(&part);
    let mut good = true;
    if has(Part::Steady) || has(Part::Faults) {
        let mut fault_rows = vec![faults::HEAD.to_owned()];
        if has(Part::Steady) {
            print(HEAD);
        }
        for balancer in &options.rows {
            let mut site = Site::start(binary, *balancer, options.ipv6, false)?;
            let is_good = load(&mut site, options, &print, &mut fault_rows)?;
            good &= is_good || *balancer == Balancer::Haproxy;
        }
        if has(Part::Faults) {
            print(&format!("\n{}", fault_rows.join("\n")));
        }
    }
    if has(Part::Cost) {
        good &= cost::run(binary, options, &print)?;
    }
    if has(Part::Limits) {
        good &= limits::run(binary, options, &print)?;
    }
    Ok(good)
}

/// The faults follow the steady load without a pause, so that they meet its full tables.
fn load(
    site: &mut Site,
    options: &Options,
    print: impl Fn(&str),
    fault_rows: &mut Vec<String>,
) -> Result<bool> {
    let has = |part| options.parts.contains(&part);
    let name = site.balancer.name();
    let rate = choose_rate(site, options)?;
    let seconds = if has(Part::Steady) { options.seconds } else { 1 };
    let epoch = site.epoch()?;
    let taken_out_before = site.taken_out()?;
    let meter = Meter::start(site.process()?);
    let clients = site.clients(site.service, Work::ServerCloses, Pace::Rate(rate))?;
    wait_out(Duration::from_secs(seconds))?;
    let end_ns = now_ns();
    let cpu = meter.cpu_percent(site.process()?);
    let entries = site.conntrack("count")?;
    let taken_out = site.taken_out()? - taken_out_before;
    let has_moved = site.epoch()? != epoch;
    let injected = has(Part::Faults).then(|| faults::inject_all(site, options));
    let tally = clients.finish()?;

    let counts @ Counts { requests, failed, slow, .. } = tally.during(0..end_ns);
    let mut good = is_borne(counts) && has_rate(counts, rate, seconds) && taken_out == 0;
    if has(Part::Steady) {
        let moves = if has_moved { "some" } else { "none" };
        let verdict = verdict(good);
        print(&format!(
            "| {name} | {rate} | {requests} | {failed} | {slow} | {taken_out} | {moves} | \
             {entries} | {cpu:.1} | {verdict} |"
        ));
    }
    good |= !has(Part::Steady);
    for fault in injected.transpose()?.into_iter().flatten() {
        good &= fault.is_good(&tally);
        fault_rows.push(fault.row(name, &tally));
    }
    Ok(good)
}

/// For HAProxy, the highest of Leasehold's rates that it bears for a moment.
fn choose_rate(site: &Site, options: &Options) -> Result<u64> {
    if site.balancer != Balancer::Haproxy {
        return Ok(options.rate(site.balancer));
    }
    for rate in [Balancer::Nat, Balancer::FourVips].map(|other| options.rate(other)) {
        let clients = site.clients(site.service, Work::ServerCloses, Pace::Rate(rate))?;
        wait_out(TRIED_FOR)?;
        let counts = clients.finish()?.total();
        if is_borne(counts) && has_rate(counts, rate, TRIED_FOR.as_secs()) {
            return Ok(rate);
        }
    }
    Ok(options.rate(Balancer::Readme))
}

/// Whether fewer than 1 request in 1,000 has failed, and fewer than 1 in 100 was slow.
fn is_borne(Counts { requests, failed, slow, .. }: Counts) -> bool {
    failed * 1000 < requests && slow * 100 < requests
}

/// Whether the clients have kept up with `rate`. The counts' last tenth of a second may be missing.
fn has_rate(counts: Counts, rate: u64, seconds: u64) -> bool {
    (counts.requests + rate / 10) * 100 >= rate * seconds * 99
}

fn verdict(is_good: bool) -> &'static str {
    if is_good { "good" } else { "**missed**" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_is_borne_only_below_both_limits() {
        let counts = |requests, failed, slow| Counts { requests, failed, slow, unconnected: 0 };
        let all = [counts(2000, 1, 19), counts(2000, 2, 0), counts(2000, 0, 20), counts(0, 0, 0)];
        assert_eq!(all.map(is_borne), [true, false, false, false]);
        assert!(has_rate(all[0], 200, 10) && !has_rate(all[0], 200, 11));
    }
}
