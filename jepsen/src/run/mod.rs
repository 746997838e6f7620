//! A chaos run. It starts a cluster of real processes, injects faults drawn from a seed, records
//! what the clients do, and checks the record.

mod comparison;
mod end;
mod events;
mod fence;
mod grant_log;
mod pair;
mod report;
mod testbed;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_lab::peers::arbiter::Store;
use leasehold_lab::{LabError, nanos, now_ns};

use crate::history::{Outcome, Recorder};
use crate::nemesis::{Active, Generator, Kind, Planned, Step, World};

pub use comparison::Row;
pub use pair::{KEEPALIVED_KINDS, Peer, run_pair};
pub use report::Report;
pub use testbed::{DiskKind, Profile};

use testbed::Testbed;

/// The maximum number of entries in a history. It is enough for a run of several hours.
const HISTORY_MAX: usize = 4_000_000;

/// How often the run checks for faults to inject or heal.
const POLL_EVERY: Duration = Duration::from_millis(5);

/// How often the first fault is drawn while it is skipped, as it is if a new cluster's leader changes.
const FIRST_FAULT_DRAWS: usize = 3;

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    pub binary: PathBuf,
    pub seed: u64,
    pub seconds: u64,
    pub directors: usize,
    pub witness: bool,
    /// Only for a pair.
    pub arbiter: Option<Store>,
    pub profile: Profile,
    pub kinds: Vec<Kind>,
    /// A fault that is injected on its own, before the schedule and its `seconds` begin.
    pub first: Option<Kind>,
    /// Ends the run early, once every kind has begun a step this often.
    pub rounds: Option<usize>,
    pub disk: DiskKind,
    /// The number of virtual servers that only make the configuration large.
    pub ballast: u16,
    /// The folder in which the run is saved, whatever the verdict.
    pub keep: Option<PathBuf>,
}

impl Settings {
    fn members(&self) -> usize {
        self.directors + usize::from(self.witness)
    }

    fn is_pair(&self) -> bool {
        self.members() == 2
    }

    /// The command that repeats this run.
    #[must_use]
    pub fn command(&self) -> String {
        let mut words = format!(
            "cargo run --profile lab -p leasehold-jepsen -- run --seed {} --seconds {} --directors {} \
             --profile {}",
            self.seed,
            self.seconds,
            self.directors,
            self.profile.name()
        );
        if self.witness {
            words += " --witness";
        }
        if let Some(store) = self.arbiter {
            words += &format!(" --arbiter {}", store.name());
        }
        if let Some(kind) = self.first {
            words += &format!(" --first {}", kind.name());
        }
        if let Some(rounds) = self.rounds {
            words += &format!(" --rounds {rounds}");
        }
        if self.ballast > 0 {
            words += &format!(" --ballast {}", self.ballast);
        }
        if self.disk == DiskKind::Ext4 {
            words += " --disk ext4";
        }
        if self.kinds != Kind::for_members(self.members(), self.arbiter.is_some()) {
            let kinds: Vec<String> = self.kinds.iter().map(|kind| kind.name()).collect();
            words += &format!(" --nemesis {}", kinds.join(","));
        }
        words
    }
}

/// Runs the chaos test, and passes a progress line for each step to the callback. Ends early once
/// `stop` is set.
///
/// # Errors
/// If the testbed fails. Misbehaviour of the cluster is not an error, and goes into the report.
pub fn run(
    settings: &Settings,
    stop: &AtomicBool,
    mut progress: impl FnMut(&str),
) -> Result<Report, LabError> {
    if settings.arbiter.is_some() && !settings.is_pair() {
        return Err(LabError::Argument("only a pair has an arbiter; use --directors 2".to_owned()));
    }
    let recorder = Arc::new(Recorder::new(HISTORY_MAX, now_ns));
    let mut testbed = Testbed::build(settings, &recorder)?;
    let mut world = testbed.world(settings, &recorder)?;
    testbed.open(settings, &mut world)?;
    progress(&format!("the cluster is up; injecting faults for {} s", settings.seconds));
    let mut active = Active::default();
    let mut unhealed = inject_first(settings, &mut world, &mut active, stop, &mut progress);
    unhealed.extend(inject_faults(settings, &mut world, &mut active, stop, &mut progress));
    // Heal every remaining fault, even after an error.
    unhealed.extend(active.heal_all(&mut world));
    progress("all faults are healed; waiting for the cluster to recover");
    testbed.close(settings, world, active, unhealed)
}

/// Injects and heals faults until the time is up or the history is full. Returns the errors.
fn inject_faults(
    settings: &Settings,
    world: &mut World,
    active: &mut Active,
    stop: &AtomicBool,
    progress: &mut impl FnMut(&str),
) -> Vec<LabError> {
    let mut generator = Generator::new(settings.seed, &settings.kinds, world.site);
    let end_ns = now_ns() + settings.seconds * 1_000_000_000;
    let over = || stop.load(Ordering::Relaxed) || now_ns() >= end_ns;
    let mut failed = Vec::new();
    let steps = settings.rounds.unwrap_or(usize::MAX).saturating_mul(settings.kinds.len());
    for nth in (0..steps).take_while(|_| !over()) {
        // The steps follow each other too closely for a pair to arm.
        if nth % 2 == 0 {
            failed.extend(world.wait_until_armed().err());
        }
        if let Err(full) = take_step(generator.step(), world, active, &over, progress, &mut failed)
        {
            failed.push(full);
            break;
        }
    }
    failed
}

/// Injects and heals [`Settings::first`]. It has its own generator, so the schedule is the same with
/// and without it. Returns the errors.
fn inject_first(
    settings: &Settings,
    world: &mut World,
    active: &mut Active,
    stop: &AtomicBool,
    progress: &mut impl FnMut(&str),
) -> Vec<LabError> {
    let Some(kind) = settings.first else { return Vec::new() };
    let mut generator = Generator::new(settings.seed, &[kind], world.site);
    let over = || stop.load(Ordering::Relaxed);
    let mut failed = Vec::new();
    for _ in 0..FIRST_FAULT_DRAWS {
        let taken = take_step(generator.step_of(kind), world, active, &over, progress, &mut failed);
        failed.extend(taken.err());
        let outcome = active.records.last().map(|record| &record.outcome);
        if !matches!(outcome, Some(Outcome::Skipped { .. })) {
            break;
        }
    }
    failed
}

/// Injects and heals the faults of one step. Fails if the history is full, and adds other errors to
/// `failed`.
fn take_step(
    step: Step,
    world: &mut World,
    active: &mut Active,
    over: &impl Fn() -> bool,
    progress: &mut impl FnMut(&str),
    failed: &mut Vec<LabError>,
) -> Result<(), LabError> {
    pass(step.quiet, over);
    let begun_ns = now_ns();
    let mut planned: Vec<Planned> = step.faults;
    planned.sort_by_key(|fault| std::cmp::Reverse(fault.after));
    while !(over() || planned.is_empty() && active.is_empty()) {
        while planned.last().is_some_and(|next| begun_ns + nanos(next.after) <= now_ns()) {
            let Some(next) = planned.pop() else { break };
            active.inject(next, world)?;
            if let Some(record) = active.records.last() {
                progress(&report::line(record));
            }
        }
        // Continue after a failed heal. The recovery at the end tries again, and its result is
        // checked.
        failed.extend(active.poll(world).err());
        let asleep_ns = now_ns();
        std::thread::sleep(POLL_EVERY);
        active.record_delay((now_ns() - asleep_ns).saturating_sub(nanos(POLL_EVERY)));
    }
    if planned.is_empty() && active.is_empty() {
        // Also restart daemons that exited as a side effect of a fault.
        failed.extend(
            (0..world.site.members).filter_map(|member| world.restart_if_down(member).err()),
        );
    }
    Ok(())
}

fn pass(span: Duration, over: &impl Fn() -> bool) {
    let end_ns = now_ns() + nanos(span);
    while now_ns() < end_ns && !over() {
        std::thread::sleep(POLL_EVERY);
    }
}
