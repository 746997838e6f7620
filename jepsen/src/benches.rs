//! `leasehold-jepsen bench`: its arguments, and the tables that it prints.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use leasehold_jepsen::bench::balancing::{Change, Kind as Forwarding, Seen as Served, Site};
use leasehold_jepsen::bench::writes::{changes, narrow, upgrade};
use leasehold_jepsen::bench::{
    adverts, checks, convergence, crowd, durability, failover, idle, interfaces, migration, quorum,
    removal, rolling, spread, steady, writes,
};
use leasehold_lab::cluster::Fault;
use leasehold_lab::{LabError, find_binary};

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Profile {
    Fastest,
    Fast,
    Default,
    Relaxed,
    Wan,
}

impl Profile {
    fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Fastest => "fastest",
            Self::Fast => "fast",
            Self::Relaxed => "relaxed",
            Self::Wan => "wan",
        }
    }
}

#[derive(Subcommand)]
pub(super) enum Bench {
    /// Outages and duplicate answers of every fault, as a client sees them
    Failover {
        #[arg(long, default_value_t = 10)]
        runs: usize,
        #[arg(long, default_value = "default")]
        profile: Profile,
        /// Put a pair of Debian's keepalived through the same faults first
        #[arg(long)]
        keepalived: bool,
        /// Only the fault of this name in the table, such as "link cut"; may be repeated
        #[arg(long, value_parser = fault_named)]
        fault: Vec<Fault>,
    },
    /// One VIP moves while the cluster serves many others
    Crowd {
        #[arg(long, value_delimiter = ',', default_value = "1,1000,3000")]
        instances: Vec<usize>,
        #[arg(long, default_value_t = 21)]
        moves: usize,
    },
    /// Two of three directors lost, and one of them back
    Quorum {
        #[arg(long, default_value_t = 3)]
        runs: usize,
    },
    /// Changes acknowledged before every process is killed, and found after
    Durability {
        #[arg(long, default_value_t = 50)]
        rounds: usize,
        /// At most so many changes a round; the kill comes at a random one
        #[arg(long, default_value_t = 40)]
        changes: usize,
    },
    /// Configurations written to three members, how long each takes; beside etcd
    Writes {
        /// At the same time; one row each
        #[arg(long, value_delimiter = ',', default_values_t = [1, 64])]
        writers: Vec<usize>,
        /// How long each is measured
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
        /// About how large a configuration is
        #[arg(long, default_value_t = 1024)]
        bytes: usize,
    },
    /// What it takes to apply a large configuration
    Documents {
        /// Virtual servers of three real servers each; one row each
        #[arg(long, value_delimiter = ',', default_values_t = [1000, 10_000])]
        services: Vec<usize>,
    },
    /// What one weight costs in a large configuration; memory and restart after many
    Changes {
        #[arg(long, value_delimiter = ',', default_values_t = [100, 1000, 10_000, 50_000])]
        services: Vec<usize>,
        #[arg(long, default_value_t = 1000)]
        changes: usize,
    },
    /// How long a VIP is silent while large configurations cross narrow links
    Narrow(Narrow),
    /// An upgrade node by node, and the way back, while the configuration keeps changing
    Upgrade {
        /// The binary of version 0.1.0
        #[arg(long, value_name = "BINARY")]
        from: PathBuf,
    },
    /// An upgrade node by node under open flows, with every frame from a VIP judged
    RollingUpgrade {
        /// The binary to upgrade from
        #[arg(long, value_name = "BINARY")]
        from: PathBuf,
        /// How the old daemons are ended; a new cluster for each
        #[arg(long, value_enum, value_delimiter = ',', default_value = "sigterm,drain-kill")]
        ending: Vec<rolling::Ending>,
    },
    /// CPU, memory and takeover time with 1, 100 and 1,000 VIPs held
    Steady,
    /// What holder, leader and third member cost while nothing happens; beside keepalived
    Idle,
    /// What a holder costs while containers' interfaces come and go, and whether it keeps answering
    Interfaces {
        #[arg(long, default_value_t = 500)]
        veths: u16,
    },
    /// How evenly many instances on one director advertise, and the cost; beside keepalived
    Adverts {
        #[arg(long, default_value_t = 250)]
        instances: usize,
        /// How long each is measured
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
    },
    /// How late thousands of checks a second come, and what they cost; beside keepalived
    Checks {
        /// Real servers, each asked once a second; one row each
        #[arg(long, value_delimiter = ',', default_values_t = [1000, 5000, 10_000])]
        checks: Vec<usize>,
        #[arg(long, value_enum, default_value = "tcp")]
        kind: checks::Kind,
        /// How long each is measured
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
        /// Keep who is measured to the first processor, and the real servers off it
        #[arg(long)]
        one_core: bool,
        /// The director is to forward to the real servers as well. In a machine with IPVS
        #[arg(long)]
        held: bool,
    },
    /// How soon failed real servers are removed, and back; beside keepalived
    Removal {
        /// Only these, comma-separated
        #[arg(long, value_enum, value_delimiter = ',',
            default_values_t = removal::Checker::ALL)]
        checkers: Vec<removal::Checker>,
        #[arg(long, default_value_t = 10)]
        rounds: usize,
    },
    /// A live keepalived pair replaced by a cluster, and put back; as a client sees it
    Migration {
        #[arg(long, default_value_t = 5)]
        rounds: usize,
        /// One to three; alone, a director yields to the pair and to nobody else
        #[arg(long, default_value_t = migration::DIRECTORS_MAX)]
        directors: usize,
    },
    /// What clients see of a failover under load, by NAT, DR and TUN. In a machine with IPVS
    Balancing(Balancing),
    /// Daemon and guard killed while they change a thousand services. In a machine with IPVS
    Convergence {
        #[arg(long, default_value_t = 50)]
        rounds: usize,
    },
}

/// Each combination of these is one row.
#[derive(clap::Args)]
pub(super) struct Narrow {
    #[arg(long, value_delimiter = ',', default_value = "default,fast")]
    profile: Vec<Profile>,
    /// How many of the three members run
    #[arg(long, value_delimiter = ',', default_value = "3,2",
        value_parser = clap::value_parser!(u8).range(2..=3))]
    up: Vec<u8>,
    /// Virtual servers of two real servers each
    #[arg(long, value_delimiter = ',', default_value = "1000,10000,50000")]
    services: Vec<u16>,
    /// What each member can send, in Mbit/s
    #[arg(long, value_delimiter = ',', default_value = "5,10,20,50,100")]
    mbit: Vec<u32>,
    /// Give the document to a follower instead of the leader
    #[arg(long)]
    at_follower: bool,
}

/// True where no promise was broken.
pub(super) fn run(bench: Bench) -> Result<bool, LabError> {
    let binary = find_binary()?;
    match bench {
        Bench::Failover { runs, profile, keepalived, fault } => {
            let faults = if fault.is_empty() { &Fault::ALL[..] } else { &fault };
            table(binary, profile.name(), faults, runs, keepalived)
        }
        Bench::Crowd { instances, moves } => {
            rows(crowd::HEAD, instances, |count| crowd::run(binary.clone(), count, moves))
        }
        Bench::Changes { services, changes: count } => {
            rows(changes::HEAD, services, |size| changes::run(binary.clone(), size, count))
        }
        Bench::Narrow(asked) => cross_narrow_links(&binary, asked),
        Bench::Upgrade { from } => upgrade_under_load(&from, &binary),
        Bench::RollingUpgrade { from, ending } => upgrade_under_flows(&from, &binary, &ending),
        Bench::Quorum { runs } => {
            let (mut silent, mut back, mut twice) = (Vec::new(), Vec::new(), 0);
            for _ in 0..runs {
                let (silence, answer, duplicates) = quorum::lose_and_regain(binary.clone())?;
                silent.push(silence);
                back.push(answer);
                twice += duplicates;
            }
            println!(
                "| two of three killed: the VIP goes silent after (ms) | {} |",
                spread(&silent)
            );
            println!("| one of them started: the VIP answers after (ms) | {} |", spread(&back));
            println!("| duplicate answers | {twice} |");
            Ok(twice == 0)
        }
        Bench::Durability { rounds, changes } => {
            let tally = durability::run(binary, rounds, changes, |round, so_far| {
                println!("round {round}: {so_far:?}");
            })?;
            println!("{tally:?}");
            Ok(tally.lost == 0 && tally.reordered == 0)
        }
        Bench::Writes { writers, seconds, bytes } => {
            let span = Duration::from_secs(seconds);
            write_often(binary, &writes::Plan { writers, span, bytes })
        }
        Bench::Documents { services } => {
            println!("{}", writes::Document::HEAD);
            writes::documents(binary, &services, |row| println!("{row}"))?;
            Ok(true)
        }
        Bench::Adverts { instances, seconds } => {
            evenness(binary, instances, Duration::from_secs(seconds))
        }
        Bench::Checks { checks, kind, seconds, one_core, held } => {
            let span = Duration::from_secs(seconds);
            ask_often(binary, checks::Plan { kind, numbers: checks, span, one_core, held })
        }
        Bench::Removal { checkers, rounds } => remove(binary, &checkers, rounds),
        Bench::Migration { rounds, directors } => migrate(binary, directors, rounds),
        Bench::Balancing(what) => under_load(&what),
        Bench::Convergence { rounds } => {
            convergence::run(binary, rounds, |nth, round| println!("round {nth}: {round:?}"))?;
            println!("{rounds} rounds: every table exactly as configured, the foreign one there");
            Ok(true)
        }
        Bench::Steady => steadiness(&binary),
        Bench::Idle => idleness(&binary),
        Bench::Interfaces { veths } => {
            interfaces::run(binary, veths, |line| println!("{line}")).map(|()| true)
        }
    }
}

fn cross_narrow_links(binary: &Path, asked: Narrow) -> Result<bool, LabError> {
    let Narrow { profile: profiles, up: ups, services, mbit, at_follower } = asked;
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
) -> Result<bool, LabError> {
    println!("{}", rolling::Row::HEAD);
    let mut good = true;
    for ending in endings {
        rolling::run(old, new, *ending, |row| {
            good &= row.is_good();
            println!("{row}");
        })?;
    }
    Ok(good)
}

fn steadiness(binary: &Path) -> Result<bool, LabError> {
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

fn idleness(binary: &Path) -> Result<bool, LabError> {
    println!("{}", idle::HEAD);
    for vips in [1, 1000] {
        idle::run(binary.to_owned(), vips, |row| println!("{row}"))?;
    }
    Ok(true)
}

fn evenness(binary: PathBuf, instances: usize, span: Duration) -> Result<bool, LabError> {
    println!("{}", adverts::Row::HEAD);
    let mut good = true;
    adverts::run(binary, instances, span, |row| {
        good &= row.is_good();
        println!("{row}");
    })?;
    Ok(good)
}

fn ask_often(binary: PathBuf, plan: checks::Plan) -> Result<bool, LabError> {
    println!("{}", checks::Row::HEAD);
    let mut good = true;
    checks::run(binary, &plan, |row| {
        good &= row.is_good();
        println!("{row}");
    })?;
    Ok(good)
}

fn write_often(binary: PathBuf, plan: &writes::Plan) -> Result<bool, LabError> {
    println!("{}", writes::Row::HEAD);
    let mut good = true;
    writes::run(binary, plan, |row| {
        good &= row.is_good();
        println!("{row}");
    })?;
    Ok(good)
}

fn remove(binary: PathBuf, checkers: &[removal::Checker], rounds: usize) -> Result<bool, LabError> {
    let report = removal::run(binary, checkers, rounds)?;
    println!("{}", removal::Row::HEAD);
    for row in &report.rows {
        println!("{row}");
    }
    let [theirs, ours] = report.blind_ms;
    println!(
        "between two looks at a table, at most: keepalived {theirs:.0} ms, leasehold {ours:.0}"
    );
    Ok(report.rows.iter().all(removal::Row::is_good))
}

fn migrate(binary: PathBuf, directors: usize, rounds: usize) -> Result<bool, LabError> {
    let all = migration::run(binary, directors, rounds, |round, step, seen| {
        println!("round {round}, {}: {seen:?}", step.name());
    })?;
    println!("{}", migration::HEAD);
    for row in migration::rows(&all) {
        println!("{row}");
    }
    Ok(all.iter().all(|(_, seen)| seen.is_good()))
}

#[derive(clap::Args)]
pub(super) struct Balancing {
    /// New connections a second
    #[arg(long, default_value_t = 200)]
    rate: usize,
    /// Of each change; a row has their sum and their longest gap
    #[arg(long, default_value_t = 1)]
    runs: usize,
    #[arg(long, value_enum, value_delimiter = ',', default_value = "nat,direct,tunnel")]
    forwarding: Vec<Forwarding>,
    #[arg(long, value_enum, value_delimiter = ',', default_value = "move,drain,stop,upgrade,kill")]
    change: Vec<Change>,
    /// Only with connection sync, or only without
    #[arg(long)]
    sync: Option<bool>,
}

/// False if a planned change with connection sync lost a request.
fn under_load(what: &Balancing) -> Result<bool, LabError> {
    println!(
        "| forwarding | sync | change | requests | silent | refused | cut | longest gap ms | \
         downloads that survived |\n| --- | --- | --- | --- | --- | --- | --- | --- | --- |"
    );
    let mut is_good = true;
    for &kind in &what.forwarding {
        for sync in what.sync.map_or(vec![false, true], |sync| vec![sync]) {
            let mut site = Site::start(kind, sync)?;
            for &change in &what.change {
                let mut seen = Served::default();
                for _ in 0..what.runs {
                    seen.add(site.suffer(change, what.rate)?);
                }
                is_good &= seen.is_lossless() || !sync || change == Change::Kill;
                println!(
                    "| {kind:?} | {sync} | {change:?} | {} | {} | {} | {} | {:.0} | {} of {} |",
                    seen.requests,
                    seen.silent,
                    seen.refused,
                    seen.cut,
                    seen.longest_gap_ms,
                    seen.survived,
                    seen.downloads
                );
            }
        }
    }
    Ok(is_good)
}

fn fault_named(name: &str) -> Result<Fault, String> {
    let found = Fault::ALL.into_iter().find(|one| one.name() == name);
    found.ok_or_else(|| format!("use one of {:?}", Fault::ALL.map(Fault::name)))
}

fn table(
    binary: PathBuf,
    profile: &'static str,
    faults: &[Fault],
    runs: usize,
    keepalived: bool,
) -> Result<bool, LabError> {
    println!("| what | fault | outage ms, min / median / max of {runs} | duplicate answers |");
    println!("| --- | --- | --- | --- |");
    if keepalived {
        failover::keepalived(2, 1.0, runs, |row| println!("{row}"))?;
        failover::keepalived(3, 0.1, runs, |row| println!("{row}"))?;
    }
    let mut good = true;
    failover::leasehold(binary, profile, faults, runs, |row| {
        good &= row.ends_with("| 0 |");
        println!("{row}");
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
