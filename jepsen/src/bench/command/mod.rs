//! `leasehold-jepsen bench`: runs a benchmark and prints its table.
#![expect(clippy::print_stdout, reason = "the tables are the command's output")]

mod args;

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::bench::writes::{changes, narrow, upgrade};
use crate::bench::{
    adverts, checks, connections, convergence, crowd, durability, failover, flapping, headline,
    idle, interfaces, load, migration, open_connections, overload, pair, quorum, rates,
    real_servers, removal, renewals, rolling, spread, steady, waiting_clients, writes,
};
use clap::ValueEnum;
use leasehold_lab::cluster::Fault;
use leasehold_lab::peers::arbiter::Store;
use leasehold_lab::{LabError, find_binary};

pub use args::Bench;
use args::{Narrow, Pair, Profile};

/// Runs a benchmark. Returns true if no guarantee was violated.
pub fn run(bench: Bench) -> Result<bool, LabError> {
    let binary = find_binary()?;
    match bench {
        Bench::Headline { runs } => print_headline(binary, runs),
        Bench::Failover { runs, profile, keepalived, fault } => {
            let faults = if fault.is_empty() { &Fault::ALL[..] } else { &fault };
            print_failover(binary, profile.name(), faults, runs, keepalived)
        }
        Bench::WaitingClients { runs } => {
            println!("{}", waiting_clients::HEAD);
            waiting_clients::run(&binary, runs, |row| println!("{row}"))
        }
        Bench::OpenConnections(options) => open_connections::run(&binary, &options, print_line),
        Bench::Connections { connections, moves } => {
            print_connections(&binary, &connections, moves)
        }
        Bench::RealServers(options) => real_servers::run(&binary, &options, print_line),
        Bench::Soak(options) => real_servers::soak::run(&binary, &options, print_line),
        Bench::DeadServer { connections } => print_dead_server(&binary, &connections),
        Bench::Pair(args) => print_pair(binary, args),
        Bench::Flapping { seconds, seed } => print_flapping(binary, seed, seconds),
        Bench::Renewals { runs, leader_faults } => {
            println!("{}", renewals::HEAD);
            renewals::run(&binary, runs, leader_faults, |row| println!("{row}"))
        }
        Bench::Crowd { instances, moves } => {
            rows(crowd::HEAD, instances, |count| crowd::run(binary.clone(), count, moves))
        }
        Bench::Load(options) => load::run(&binary, &options, print_line),
        Bench::Rates { servers } => rows(rates::HEAD, servers, rates::run),
        Bench::Changes { services, changes: count } => {
            rows(changes::HEAD, services, |size| changes::run(binary.clone(), size, count))
        }
        Bench::Narrow(args) => print_narrow(&binary, args),
        Bench::Upgrade { from } => upgrade_under_load(&from, &binary),
        Bench::RollingUpgrade { from, ending, directors, arbiter } => {
            let directors = if arbiter.is_some() { 2 } else { directors.into() };
            upgrade_under_flows(&from, &binary, &ending, directors, arbiter)
        }
        Bench::Quorum { runs } => print_quorum(&binary, runs),
        Bench::Durability { rounds, changes } => print_durability(binary, rounds, changes),
        Bench::Writes { writers, seconds, bytes } => {
            let span = Duration::from_secs(seconds);
            print_writes(binary, &writes::Plan { writers, span, bytes })
        }
        Bench::Documents { services } => {
            println!("{}", writes::Document::HEAD);
            writes::documents(binary, &services, |row| println!("{row}"))?;
            Ok(true)
        }
        Bench::Adverts { instances, seconds } => {
            print_adverts(binary, instances, Duration::from_secs(seconds))
        }
        Bench::Checks { checks, kind, seconds, one_core, held } => {
            let span = Duration::from_secs(seconds);
            print_checks(binary, checks::Plan { kind, numbers: checks, span, one_core, held })
        }
        Bench::Removal { checkers, rounds } => print_removal(binary, &checkers, rounds),
        Bench::Migration { rounds, directors } => print_migration(binary, directors, rounds),
        Bench::Convergence { rounds } => {
            convergence::run(binary, rounds, |nth, round| println!("round {nth}: {round:?}"))?;
            println!(
                "in every round, IPVS had exactly the configured services and the foreign \
                 service"
            );
            Ok(true)
        }
        Bench::Overload { seconds, load } => print_overload(&binary, &load, seconds),
        Bench::Steady => print_steady(&binary),
        Bench::Idle => print_idle(&binary),
        Bench::Interfaces { veths } => {
            interfaces::run(binary, veths, |line| println!("{line}")).map(|()| true)
        }
    }
}

fn print_headline(binary: PathBuf, runs: usize) -> Result<bool, LabError> {
    println!("{}", headline::HEAD);
    let is_exclusive = headline::run(binary.clone(), runs, |row| println!("{row}"))?;
    println!("\n{}", idle::HEAD);
    idle::run(binary.clone(), 1, |row| println!("{row}"))?;
    println!();
    let (kind, span) = (checks::Kind::Tcp, Duration::from_secs(30));
    let plan = checks::Plan { kind, numbers: vec![10_000], span, one_core: false, held: false };
    Ok(print_checks(binary, plan)? && is_exclusive)
}

fn print_connections(binary: &Path, counts: &[u32], moves: usize) -> Result<bool, LabError> {
    println!("{}", connections::HEAD);
    for (count, tickle) in counts.iter().flat_map(|count| [(*count, false), (*count, true)]) {
        println!("{}", connections::run(binary, count as usize, tickle, moves)?);
    }
    Ok(true)
}

fn print_line(line: &str) {
    println!("{line}");
}

fn print_dead_server(binary: &Path, counts: &[u16]) -> Result<bool, LabError> {
    println!("{}", connections::dead_server::HEAD);
    let mut good = true;
    for count in counts {
        let (row, are_all_told) = connections::dead_server::run(binary, usize::from(*count))?;
        good &= are_all_told;
        println!("{row}");
    }
    Ok(good)
}

fn print_durability(binary: PathBuf, rounds: usize, changes: usize) -> Result<bool, LabError> {
    let tally = durability::run(binary, rounds, changes, |round, so_far| {
        println!("round {round}: {so_far:?}");
    })?;
    println!("{tally:?}");
    Ok(tally.lost == 0 && tally.reordered == 0)
}

fn print_flapping(binary: PathBuf, seed: u64, seconds: u64) -> Result<bool, LabError> {
    let rows = flapping::run(binary, seed, Duration::from_secs(seconds))?;
    println!("{}", flapping::Row::HEAD);
    for row in &rows {
        println!("{row}");
    }
    Ok(rows.iter().all(flapping::Row::is_good))
}

fn print_pair(binary: PathBuf, args: Pair) -> Result<bool, LabError> {
    let cases = if args.fault.is_empty() { pair::Case::value_variants() } else { &args.fault[..] };
    let mut site = pair::ArmedPair::start(binary, args.arbiter, args.logs)?;
    println!("{}", pair::Row::HEAD);
    let mut good = true;
    for case in cases {
        let row = site.row(*case, args.runs)?;
        good &= row.is_good();
        println!("{row}");
    }
    Ok(good)
}

fn print_overload(binary: &Path, loads: &[overload::Load], seconds: u64) -> Result<bool, LabError> {
    println!("{}", overload::Row::HEAD);
    let mut good = true;
    for load in loads {
        let row = overload::run(binary, *load, Duration::from_secs(seconds))?;
        good &= row.is_good();
        println!("{row}");
    }
    Ok(good)
}

fn print_quorum(binary: &Path, runs: usize) -> Result<bool, LabError> {
    let (mut down, mut back, mut duplicates) = (Vec::new(), Vec::new(), 0);
    for _ in 0..runs {
        let (down_after, back_after, count) = quorum::lose_and_regain(binary.to_owned())?;
        down.push(down_after);
        back.push(back_after);
        duplicates += count;
    }
    println!("| two of three directors killed: the VIP is down after (ms) | {} |", spread(&down));
    println!("| one director restarted: the VIP replies after (ms) | {} |", spread(&back));
    println!("| duplicate replies | {duplicates} |");
    Ok(duplicates == 0)
}

fn print_narrow(binary: &Path, args: Narrow) -> Result<bool, LabError> {
    let Narrow { profile: profiles, up: ups, services, mbit, at_follower } = args;
    println!("{}", narrow::Row::HEAD);
    let mut good = true;
    for profile in profiles.into_iter().map(Profile::name) {
        for up in ups.iter().copied().map(usize::from) {
            let plan = narrow::Plan { profile, up, services: &services, mbit: &mbit, at_follower };
            narrow::run(binary.to_owned(), &plan, |row| {
                good &= row.is_good();
                println!("{row}");
            })?;
        }
    }
    Ok(good)
}

fn upgrade_under_load(old: &Path, new: &Path) -> Result<bool, LabError> {
    println!("{}", upgrade::Row::HEAD);
    let mut good = true;
    upgrade::run(old, new, |row| {
        good &= row.is_good();
        println!("{row}");
    })?;
    Ok(good)
}

fn upgrade_under_flows(
    old: &Path,
    new: &Path,
    endings: &[rolling::Ending],
    directors: usize,
    arbiter: Option<Store>,
) -> Result<bool, LabError> {
    println!("{}", rolling::Row::HEAD);
    let mut good = true;
    for ending in endings {
        rolling::run(old, new, *ending, directors, arbiter, |row| {
            good &= row.is_good();
            println!("{row}");
        })?;
    }
    Ok(good)
}

fn print_steady(binary: &Path) -> Result<bool, LabError> {
    println!(
        "| VIPs | CPU % | RSS MiB | packets/s | kB/s | netlink requests/s | takeover ms | \
         duplicates |\n| --- | --- | --- | --- | --- | --- | --- | --- |"
    );
    let mut good = true;
    for vips in [1, 100, 1000] {
        let cost = steady::cost(binary.to_owned(), vips)?;
        let netlink = cost.netlink.map_or_else(|| "-".to_owned(), |rate| format!("{rate:.0}"));
        println!(
            "| {vips} | {:.1} | {:.0} | {:.0} | {:.1} | {netlink} | {:.0} | {} |",
            cost.cpu_percent,
            cost.rss_mib,
            cost.packets,
            cost.kilobytes,
            cost.takeover_ms,
            cost.duplicates
        );
        good &= cost.duplicates == 0;
    }
    Ok(good)
}

fn print_idle(binary: &Path) -> Result<bool, LabError> {
    println!("{}", idle::HEAD);
    for vips in [1, 1000] {
        idle::run(binary.to_owned(), vips, |row| println!("{row}"))?;
    }
    Ok(true)
}

fn print_adverts(binary: PathBuf, instances: usize, span: Duration) -> Result<bool, LabError> {
    println!("{}", adverts::Row::HEAD);
    let mut good = true;
    adverts::run(binary, instances, span, |row| {
        good &= row.is_good();
        println!("{row}");
    })?;
    Ok(good)
}

fn print_checks(binary: PathBuf, plan: checks::Plan) -> Result<bool, LabError> {
    println!("{}", checks::Row::HEAD);
    let mut good = true;
    checks::run(binary, &plan, |row| {
        good &= row.is_good();
        println!("{row}");
    })?;
    Ok(good)
}

fn print_writes(binary: PathBuf, plan: &writes::Plan) -> Result<bool, LabError> {
    println!("{}", writes::Row::HEAD);
    let mut good = true;
    writes::run(binary, plan, |row| {
        good &= row.is_good();
        println!("{row}");
    })?;
    Ok(good)
}

fn print_removal(
    binary: PathBuf,
    checkers: &[removal::Checker],
    rounds: usize,
) -> Result<bool, LabError> {
    let report = removal::run(binary, checkers, rounds)?;
    println!("{}", removal::Row::HEAD);
    for row in &report.rows {
        println!("{row}");
    }
    let [theirs, ours] = report.poll_gap_ms;
    println!("longest time between two polls: keepalived {theirs:.0} ms, leasehold {ours:.0} ms");
    Ok(report.rows.iter().all(removal::Row::is_good))
}

fn print_migration(binary: PathBuf, directors: usize, rounds: usize) -> Result<bool, LabError> {
    let all = migration::run(binary, directors, rounds, |round, step, seen| {
        println!("round {round}, {}: {seen:?}", step.name());
    })?;
    println!("{}", migration::HEAD);
    for row in migration::rows(&all) {
        println!("{row}");
    }
    Ok(all.iter().all(|(_, seen)| seen.is_good()))
}

fn print_failover(
    binary: PathBuf,
    profile: &'static str,
    faults: &[Fault],
    runs: usize,
    keepalived: bool,
) -> Result<bool, LabError> {
    println!("| system | fault | outage ms, min / median / max of {runs} | duplicate replies |");
    println!("| --- | --- | --- | --- |");
    let versions: &[_] = if keepalived { &[(2, 1.0), (3, 0.1)] } else { &[] };
    for &(version, advert_int) in versions {
        for fault in failover::KEEPALIVED_FAULTS {
            let system = format!("keepalived, VRRPv{version}, {advert_int} s");
            println!(
                "{}",
                failover::keepalived(version, advert_int, fault, runs)?.row(&system, fault)
            );
        }
    }
    let mut good = true;
    failover::leasehold(binary, profile, faults, runs, |fault, results| {
        good &= results.with_duplicates() == 0;
        println!("{}", results.row(&format!("leasehold, {profile}"), fault));
    })?;
    Ok(good)
}

fn rows(
    head: &str,
    sizes: Vec<usize>,
    row: impl Fn(usize) -> Result<String, LabError>,
) -> Result<bool, LabError> {
    println!("{head}");
    for size in sizes {
        println!("{}", row(size)?);
    }
    Ok(true)
}
