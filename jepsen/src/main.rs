//! `leasehold-jepsen`: the command line for chaos runs, model checks and benchmarks.
#![expect(clippy::print_stdout, reason = "the reports are the program's output")]

mod chaos;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use leasehold_jepsen::check::{self, OverallVerdict, Run};
use leasehold_jepsen::history::{Folder, FolderError};
use leasehold_jepsen::run::Row;
use leasehold_jepsen::{bench, report};
use leasehold_lab::sweep;
use leasehold_lab::vm::{Job, Kernel};
use leasehold_model_checker::{self as model, Limits, Scope};

#[derive(Parser)]
#[command(
    name = "leasehold-jepsen",
    about = "Test Leasehold's guarantees with chaos runs, model checks and benchmarks"
)]
struct Cli {
    #[command(subcommand)]
    case: Case,
}

#[derive(Subcommand)]
enum Case {
    /// Model-check the lease protocol's state machines in every order of events, within bounds
    Model {
        /// Check only this scope, such as revocation or voters; docs/contributors/jepsen.md lists them
        #[arg(long)]
        scope: Option<Scope>,
        /// Number of time steps to explore, or of terms in a log scope; the run time grows steeply with it
        #[arg(long)]
        horizon: Option<u64>,
        /// Number of further entries to try at every position of the scope's logs
        #[arg(long)]
        entries: Option<usize>,
        /// Remove one protocol rule at a time, and print the length of the shortest counterexample
        #[arg(long, conflicts_with_all = ["scope", "horizon", "entries"])]
        planted: bool,
    },
    /// Inject random faults into a cluster of real processes, and check what its clients saw.
    /// Needs root
    Run(chaos::Chaos),
    /// Run a local program in a virtual machine with Debian's kernel, which has IPVS
    Vm {
        /// Use QEMU and the kernel of `sh .ci/setup/kernel`, which has IPVS and nftables together
        #[arg(long)]
        emulated: bool,
        #[arg(long, default_value_t = 3072, value_name = "MIB")]
        memory: u32,
        /// Stop the virtual machine after this many seconds
        #[arg(long, default_value_t = 900, value_name = "SECONDS")]
        limit: u64,
        #[arg(required = true, last = true, value_name = "PROGRAM")]
        argv: Vec<String>,
    },
    /// Check a saved run and print the verdicts. Exit code: 0 valid, 1 violation, 2 inconclusive
    Check {
        /// The run's folder, which contains history.jsonl
        folder: PathBuf,
        /// Also write report.html and timeline.svg to the folder
        #[arg(long)]
        report: bool,
    },
    /// Compare saved runs of Leasehold and keepalived in a table, with one row per run
    Beside {
        #[arg(required = true)]
        folders: Vec<PathBuf>,
    },
    /// Run a benchmark on real processes and packets, and print a Markdown table. Needs root
    Bench {
        #[command(subcommand)]
        bench: bench::command::Bench,
    },
}

fn main() -> ExitCode {
    let kept = match Cli::parse().case {
        Case::Vm { emulated, memory, limit, argv } => {
            let limit = Duration::from_secs(limit);
            let kernel = if emulated { Kernel::Emulated } else { Kernel::UserMode };
            let job = Job { kernel, memory_mib: memory, limit, ..Job::new(argv) };
            match job.run() {
                Ok(ended) => return ExitCode::from(u8::try_from(ended.status).unwrap_or(255)),
                Err(error) => Err(error),
            }
        }
        Case::Check { folder, report } => match judge(folder, report) {
            Ok(sum) => return ExitCode::from(sum.exit_code()),
            Err(error) => {
                println!("error: {error}");
                return ExitCode::from(OverallVerdict::Unclear.exit_code());
            }
        },
        Case::Beside { folders } => match print_comparison(folders) {
            Ok(()) => return ExitCode::SUCCESS,
            Err(error) => {
                println!("error: {error}");
                return ExitCode::FAILURE;
            }
        },
        Case::Model { planted: true, .. } => Ok(check_planted_rules()),
        Case::Model { scope, horizon, entries, planted: false } => {
            Ok(explore(scope, Limits { horizon, entries }))
        }
        Case::Run(asked) => {
            sweep();
            match chaos::run(asked) {
                Ok(sum) => return ExitCode::from(sum.exit_code()),
                Err(error) => Err(error),
            }
        }
        Case::Bench { bench } => {
            sweep();
            bench::command::run(bench)
        }
    };
    match kept {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn judge(folder: PathBuf, report: bool) -> Result<OverallVerdict, FolderError> {
    let folder = Folder::new(folder);
    let run = Run::read(&folder)?;
    let judged = check::all(&run);
    print!("{}", check::format_verdicts(&judged));
    if report {
        report::write(&folder, &run, &judged)?;
        println!("see {}", folder.path().join("report.html").display());
    }
    Ok(check::sum(&judged))
}

fn print_comparison(folders: Vec<PathBuf>) -> Result<(), FolderError> {
    println!("{}", Row::HEAD);
    for folder in folders {
        println!("{}", Row::new(&Run::read(&Folder::new(folder))?));
    }
    Ok(())
}

fn check_planted_rules() -> bool {
    println!("{}", model::Found::HEAD);
    let mut good = true;
    for found in model::find_planted_bugs() {
        println!("{found}");
        good &= found.steps().is_some();
    }
    good
}

fn explore(scope: Option<Scope>, limits: Limits) -> bool {
    let mut good = true;
    for scope in scope.map_or_else(|| Scope::all().collect(), |chosen| vec![chosen]) {
        let report = scope.check(limits);
        print!("{report}");
        good &= report.is_good();
    }
    good
}
