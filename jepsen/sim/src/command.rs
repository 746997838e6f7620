//! The simulation's command line. A single seed runs in this process. With several seeds, each runs
//! in its own child process.
//!
//! tokio and the standard library keep some per-process counters. With one process per seed, these
//! counters have the same values when the seed is replayed.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Instant;

use clap::ValueEnum;
use leasehold_raft::lease::Profile;

use crate::panics;
use crate::plant::Plant;
use crate::shape::Shape;
use crate::simulation::{Act, Outcome, Settings, run};

/// Simulates a Leasehold cluster under random faults.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Random seed; the same seed always gives the same run.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of consecutive seeds to run, starting at --seed.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Simulated hours to run each seed for.
    #[arg(long, default_value_t = 0.1)]
    hours: f64,
    /// Number of directors, from 2 to 5 [default: by the seed, three, two and a witness, or two].
    #[arg(long, value_parser = clap::value_parser!(u8).range(2..=5))]
    directors: Option<u8>,
    /// Add a witness to the directors.
    #[arg(long, requires = "directors", conflicts_with = "placement")]
    witness: bool,
    /// Simulate a pair with an arbiter, which is at times slow, late, away or wiped.
    #[arg(long, conflicts_with_all = ["directors", "placement", "cloud"])]
    arbiter: bool,
    /// Set the quorum, instead of keeping the default.
    #[arg(long, value_parser = ["dynamic"], conflicts_with = "placement")]
    quorum: Option<String>,
    /// Timing profile of the cluster.
    #[arg(long, default_value = "default")]
    profile: Profile,
    /// Test placement: inject failing links, binds, scripts and services instead of the usual faults.
    #[arg(long)]
    placement: bool,
    /// Test membership: add the operator's shutdowns, wipes, restores and `recover` to the faults.
    #[arg(long, conflicts_with = "placement")]
    members: bool,
    /// Test addresses in a cloud, whose provider has late, lost, stale and refused calls.
    #[arg(long, conflicts_with_all = ["placement", "members", "quorum"])]
    cloud: bool,
    /// Test alerts: add lasting outages, and a receiver that is slow or out of a host's reach.
    #[arg(long, conflicts_with_all = ["placement", "members", "cloud"])]
    alerts: bool,
    /// Test the switch from keepalived, again and again among the usual faults.
    #[arg(long, conflicts_with_all = ["placement", "members", "cloud", "alerts"])]
    migration: bool,
    /// Repeat this act of the operator, instead of drawing from all.
    #[arg(long, requires = "members", requires_if("third-member", "arbiter"))]
    act: Option<Act>,
    /// Bug to plant on purpose, to test that the simulation detects it.
    #[arg(long)]
    plant: Option<Plant>,
    /// Directory for the traces of failed seeds.
    #[arg(long, default_value = "simulation")]
    keep: PathBuf,
    /// Write the trace even if no violation is found.
    #[arg(long)]
    trace: bool,
    /// Print the daemons' log lines that pass this filter, such as `leasehold=debug`.
    #[arg(long, value_name = "FILTER", conflicts_with = "seeds")]
    log: Option<String>,
}

impl Args {
    fn shape(&self) -> Shape {
        match self.directors.or(self.placement.then_some(3)).or(self.arbiter.then_some(2)) {
            Some(directors) => Shape {
                directors: directors.into(),
                has_witness: self.witness,
                has_arbiter: self.arbiter,
            },
            None => Shape::of_seed(self.seed),
        }
    }
}

/// The events that a run with `--members`, `--arbiter`, `--alerts` or `--migration` counts.
const SHOWN: [&str; 31] = [
    "alert",
    "armed",
    "checks_failed",
    "copied",
    "drilled",
    "end_told",
    "forked",
    "joined",
    "late_write",
    "left_alone",
    "log_purged",
    "majority_served",
    "majority_without_vote",
    "margin_denied",
    "margin_held",
    "outage_told",
    "overruled",
    "recovered",
    "rejoined",
    "restored",
    "restored_with_all",
    "rolled_back",
    "shut_down",
    "stopped",
    "survived",
    "switch_given_up",
    "switched",
    "third_member",
    "vote_lost",
    "wiped",
    "won",
];

const HOUR: f64 = 3.6e12;

/// Runs the command.
///
/// # Panics
/// If the operating system cannot create a thread.
#[must_use]
pub fn main(args: &Args) -> ExitCode {
    if args.seeds != 1 {
        return many(args);
    }
    let settings = Settings {
        seed: args.seed,
        shape: args.shape(),
        is_dynamic: args.quorum.is_some(),
        profile: args.profile,
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "hours")]
        span: (args.hours * HOUR) as u64,
        plant: args.plant,
        tests_placement: args.placement,
        tests_members: args.members,
        tests_cloud: args.cloud,
        tests_alerts: args.alerts,
        tests_migration: args.migration,
        act: args.act,
    };
    let begun = Instant::now();
    panics::watch();
    args.log.iter().for_each(|filter| crate::log::print(filter));
    // Use a new thread, whose hash keys and random state are not initialised yet.
    let outcome = std::thread::spawn(move || run(settings)).join();
    let Ok(outcome) = outcome else {
        print_line(&format!("seed {}: the simulation panicked", args.seed));
        return ExitCode::FAILURE;
    };
    report(args, &outcome, begun.elapsed().as_secs_f64());
    if outcome.violation.is_some() || args.trace {
        let path = args.keep.join(format!("seed-{}.jsonl", args.seed));
        match outcome.write_trace(&path) {
            Ok(()) => print_line(&format!("trace: {}", path.display())),
            Err(error) => print_line(&format!("cannot write {}: {error}", path.display())),
        }
    }
    if outcome.violation.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

#[expect(clippy::cast_precision_loss, reason = "the numbers are only printed")]
fn report(args: &Args, outcome: &Outcome, wall: f64) {
    let seconds = outcome.simulated as f64 / 1e9;
    print_line(&format!(
        "seed {}, {}: {:.3} h simulated in {wall:.1} s ({:.0}x real time); faults: {}, messages: {}, \
         kernel changes checked: {}, configuration changes: {}, recoveries: {} (longest {:.2} s), \
         hash {}",
        args.seed,
        args.shape(),
        seconds / 3600.0,
        seconds / wall,
        outcome.faults,
        outcome.messages,
        outcome.judged,
        outcome.acknowledged,
        outcome.heals,
        outcome.longest_heal as f64 / 1e9,
        outcome.hash,
    ));
    if args.members || args.cloud || args.arbiter || args.alerts || args.migration {
        let is_shown = |what: &str| SHOWN.contains(&what) || what.starts_with("cloud_");
        let tally = outcome.tally().into_iter().filter(|(what, _)| is_shown(what));
        let counts: Vec<_> = tally.map(|(what, times)| format!("{what}: {times}")).collect();
        print_line(&format!("  {}", counts.join(", ")));
    }
    if args.trace {
        print_line(&format!("{:?}", outcome.tally()));
    }
    if let Some(violation) = &outcome.violation {
        print_line(&format!("FAILED at {:.3} s: {}", violation.at as f64 / 1e9, violation.what));
    }
}

fn many(args: &Args) -> ExitCode {
    let Ok(program) = std::env::current_exe() else {
        print_line("cannot find the path of this program");
        return ExitCode::FAILURE;
    };
    let begun = Instant::now();
    let mut failed = Vec::new();
    for seed in args.seed..args.seed + args.seeds {
        let mut command = Command::new(&program);
        command.arg("--seed").arg(seed.to_string());
        command.arg("--hours").arg(args.hours.to_string());
        command.args(args.directors.map(|count| format!("--directors={count}")));
        command.args(args.members.then_some("--members"));
        command.arg("--profile").arg(args.profile.to_string());
        command.arg("--keep").arg(&args.keep);
        command.args(args.placement.then_some("--placement"));
        command.args(args.cloud.then_some("--cloud"));
        command.args(args.alerts.then_some("--alerts"));
        command.args(args.migration.then_some("--migration"));
        command.args(args.arbiter.then_some("--arbiter"));
        command.args(args.trace.then_some("--trace"));
        command.args(args.witness.then_some("--witness"));
        command.args(args.quorum.as_ref().map(|quorum| format!("--quorum={quorum}")));
        command.args(option("act", args.act)).args(option("plant", args.plant));
        if !command.status().is_ok_and(|status| status.success()) {
            failed.push(seed);
        }
    }
    let wall = begun.elapsed().as_secs_f64();
    print_line(&format!("ran {} seeds in {wall:.0} s; failed seeds: {failed:?}", args.seeds));
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn option(name: &str, value: Option<impl ValueEnum>) -> Option<String> {
    Some(format!("--{name}={}", value?.to_possible_value()?.get_name()))
}

fn print_line(line: &str) {
    // If stdout is closed, there is nowhere to report the error.
    drop(writeln!(std::io::stdout(), "{line}"));
}
