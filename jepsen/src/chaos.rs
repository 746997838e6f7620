//! `leasehold-jepsen run`: its arguments, signal handling and output.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use leasehold_jepsen::check::OverallVerdict;
use leasehold_jepsen::nemesis::Kind;
use leasehold_jepsen::run::{
    DiskKind, KEEPALIVED_KINDS, Peer, Profile, Report, Settings, run_pair,
};
use leasehold_lab::peers::arbiter::Store;
use leasehold_lab::{LabError, find_binary, now_ns};

#[derive(clap::Args)]
pub(super) struct Chaos {
    /// Seed for the fault schedule; by default a new seed is chosen and printed
    #[arg(long)]
    seed: Option<u64>,
    /// How long to inject faults
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// End before that time, once every kind of fault has been injected this often
    #[arg(long, conflicts_with = "keepalived")]
    rounds: Option<std::num::NonZeroUsize>,
    /// Two directors without a witness are a pair, which has a single vote
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=5))]
    directors: u8,
    /// Add a witness to the cluster
    #[arg(long)]
    witness: bool,
    /// Give a pair an arbiter: `ssh` or `s3`
    #[arg(long, conflicts_with_all = ["witness", "keepalived"])]
    arbiter: Option<Store>,
    #[arg(long, value_enum, default_value = "default")]
    profile: Profile,
    /// Inject only these kinds of fault, comma-separated
    #[arg(long, value_enum, value_delimiter = ',')]
    nemesis: Vec<Kind>,
    /// Inject one fault of this kind on its own, before the schedule and its time begin
    #[arg(long, value_enum, value_name = "KIND", conflicts_with = "keepalived")]
    first: Option<Kind>,
    /// Test a keepalived pair instead of Leasehold
    #[arg(long, value_enum, conflicts_with_all = ["directors", "witness", "profile"])]
    keepalived: Option<Peer>,
    /// Inject only the faults that also apply to keepalived, so that the runs can be compared
    #[arg(long, conflicts_with = "nemesis")]
    as_a_pair: bool,
    /// File system for the directors' data directories
    #[arg(long, value_enum, default_value = "layer")]
    disk: DiskKind,
    /// Add this many virtual servers, which every change rewrites
    #[arg(long, default_value_t = 0)]
    ballast: u16,
    /// Save the run's records and logs in this directory, even if the run passes
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

/// Runs the chaos test, and returns the overall verdict.
pub(super) fn run(args: Chaos) -> Result<OverallVerdict, LabError> {
    let few = args.as_a_pair || args.keepalived.is_some();
    let members = usize::from(args.directors) + usize::from(args.witness);
    let all = if few {
        KEEPALIVED_KINDS.to_vec()
    } else {
        Kind::for_members(members, args.arbiter.is_some())
    };
    let kinds = if args.nemesis.is_empty() { all } else { args.nemesis };
    let settings = Settings {
        binary: if args.keepalived.is_some() { PathBuf::new() } else { find_binary()? },
        // By default, derive a new seed from the low digits of the clock.
        seed: args.seed.unwrap_or_else(|| now_ns() % 1_000_000_007),
        seconds: args.seconds,
        directors: args.directors.into(),
        witness: args.witness,
        arbiter: args.arbiter,
        profile: args.profile,
        kinds,
        first: args.first,
        rounds: args.rounds.map(usize::from),
        ballast: args.ballast,
        disk: args.disk,
        keep: args.keep.clone(),
    };
    if args.keepalived.is_none() {
        println!("{}", settings.command());
    }
    let stop = Arc::new(AtomicBool::new(false));
    stop_on_signals(&stop)?;
    let begun = Instant::now();
    let print_progress = |line: &str| println!("{:8.3} {line}", begun.elapsed().as_secs_f64());
    let report: Report = match args.keepalived {
        Some(peer) => run_pair(peer, &settings, &stop, print_progress)?,
        None => leasehold_jepsen::run::run(&settings, &stop, print_progress)?,
    };
    print!("{report}");
    let sum = report.sum();
    if sum == OverallVerdict::Good && args.keep.is_none() {
        // A failed removal is harmless: the folder is small and in the temporary directory.
        let _ = std::fs::remove_dir_all(&report.folder);
    }
    Ok(sum)
}

/// The first SIGINT or SIGTERM ends fault injection; the run is still healed and judged.
fn stop_on_signals(stop: &Arc<AtomicBool>) -> Result<(), LabError> {
    use tokio::signal::unix::{SignalKind, signal};
    let failed =
        |error: std::io::Error| LabError::Argument(format!("installing signal handlers: {error}"));
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let (mut interrupt, mut terminate) = {
        let _inside = runtime.enter();
        let interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        (interrupt, signal(SignalKind::terminate()).map_err(failed)?)
    };
    let stop = Arc::clone(stop);
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            stop.store(true, Ordering::Relaxed);
        });
    });
    Ok(())
}
