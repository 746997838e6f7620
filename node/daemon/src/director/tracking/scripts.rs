//! Runs each tracked script at its interval. Two runs of the same script never overlap.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_dataplane::connections::usage::lacks_descriptors;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::health::lack_of_program;
use leasehold_model::{BootNanos, Config, ItemResult, TrackScript, Tracking};
use leasehold_node_core::host::tracking::{Facts, ItemState, Steadiness, Streak};
use leasehold_node_core::observability::last_result::{LastResult, ResultKind};
use leasehold_raft::clock::unix_ms;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio::time::MissedTickBehavior;

use super::Observed;
use crate::support::script::{Ended, Job, RunResult, WordsError, run_check};

/// The shortest interval at which a script runs.
const INTERVAL_MIN_MS: u32 = 10;

/// The running scripts and their results.
#[derive(Default)]
pub(super) struct Scripts {
    running: BTreeMap<String, Running>,
    /// Counts the tasks that were ever started.
    tasks: u64,
}

struct Running {
    task: u64,
    job: Result<Job, WordsError>,
    interval: Duration,
    streak: Streak,
    steadiness: Steadiness,
    last: LastResult,
    /// The script counts as failed only because of `init_fail`: no run has failed, but fewer than
    /// `rise` runs have succeeded.
    is_rising: bool,
    /// False while the results are still those of the job that this job replaced.
    has_run: bool,
    /// The reason why the script was last marked as failed.
    why: String,
    /// Why the last run could not be started at all.
    unusable: Option<String>,
    /// Dropping this aborts the task, which kills the program.
    _alive: Alive,
}

pub(super) struct Alive(pub(super) AbortHandle);

impl Drop for Alive {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The result of one run.
#[derive(Debug)]
pub(super) struct Report {
    name: String,
    task: u64,
    ended: Ended,
    /// The user and the last lines of output: see [`RunResult`].
    details: String,
    took: Duration,
    /// A shortage on this host may have made the run fail.
    is_shortage: bool,
}

impl Scripts {
    /// Reconciles the running scripts with the configuration. A restarted script keeps its results
    /// if its command line is unchanged.
    pub(super) fn reconcile(
        &mut self,
        config: &Config,
        director: &str,
        followed: &Tracking,
        sender: &mpsc::Sender<Observed>,
    ) {
        self.running.retain(|name, _| followed.scripts.contains_key(name));
        for name in followed.scripts.keys() {
            let Some(script) = config.scripts.get(name) else { continue };
            let interval = Duration::from_millis(script.interval_ms.max(INTERVAL_MIN_MS).into());
            let job = job(script, config, director);
            let known = self.running.get(name);
            if known.is_some_and(|known| known.job == job && known.interval == interval) {
                continue;
            }
            let same = known.filter(|known| argv(&known.job) == argv(&job));
            let unusable = same.and_then(|same| same.unusable.clone());
            let is_rising = same.map_or(script.init_fail, |same| same.is_rising);
            let steadiness = same.map(|same| same.steadiness).unwrap_or_default();
            let last = same.map(|same| same.last.clone()).unwrap_or_default();
            let (streak, why) = match same {
                Some(same) => (same.streak, same.why.clone()),
                None if script.init_fail => {
                    (Streak::failed(), "has not succeeded yet (init_fail)".to_owned())
                }
                None => (Streak::default(), String::new()),
            };
            self.tasks += 1;
            let again = repeat(name.clone(), self.tasks, job.clone(), interval, sender.clone());
            let alive = Alive(tokio::spawn(again).abort_handle());
            let task = self.tasks;
            let running = Running {
                task,
                job,
                interval,
                streak,
                steadiness,
                last,
                is_rising,
                has_run: false,
                why,
                unusable,
                _alive: alive,
            };
            self.running.insert(name.clone(), running);
        }
    }

    pub(super) fn handle_report(&mut self, report: Report, config: &Config, now: BootNanos) {
        let Report { name, task, ended, details, took, is_shortage } = report;
        let (Some(running), Some(script)) =
            (self.running.get_mut(&name), config.scripts.get(&name))
        else {
            return;
        };
        if running.task != task {
            return;
        }
        running.has_run = true;
        let (kind, detail) = match ended {
            Ended::Exited(0) => (ResultKind::Passed, String::new()),
            Ended::NotStarted(_) | Ended::Unusable(_) => (ResultKind::Error, ended.to_string()),
            Ended::Exited(_) | Ended::Signalled(_) | Ended::TimedOut => {
                (ResultKind::Failed, format!("{ended}{details}"))
            }
        };
        running.last.record(kind, &detail, Some(took), unix_ms());
        // A shortage would follow the VIP, so it changes no result.
        if is_shortage && running.streak.is_healthy().is_some() {
            return;
        }
        if let Ended::Unusable(_) = ended {
            if running.unusable.replace(ended.to_string()) != running.unusable {
                tracing::error!(script = %name, "the script {ended}");
            }
            return;
        }
        if running.unusable.take().is_some() {
            tracing::info!(script = %name, "the script can be started again");
        }
        let good = ended == Ended::Exited(0);
        tracing::debug!(script = %name, ?ended, "a script ended");
        let timeout = Duration::from_millis(script.timeout_ms.unwrap_or(script.interval_ms).into());
        running.steadiness.handle_run(good, running.interval + timeout, now);
        if running.streak.handle_result(good, script.rise, script.fall) {
            if good {
                tracing::info!(script = %name, "the script succeeded");
            } else {
                running.why = format!("{ended}{details}");
                tracing::warn!(script = %name, "the script {}", running.why);
            }
        }
        running.is_rising &= good && running.streak.is_healthy() == Some(false);
    }

    /// Whether any script has yet to run with its current settings, or has `init_fail` and has neither
    /// failed nor reached `rise` successes.
    pub(super) fn is_any_undecided(&self) -> bool {
        let mut all = self.running.values();
        all.any(|running| !running.has_run || (running.is_rising && running.unusable.is_none()))
    }

    pub(super) fn results(&self) -> BTreeMap<String, ItemResult> {
        let result = |(name, running): (&String, &Running)| {
            let passes = running.streak.is_healthy()?;
            running.unusable.is_none().then(|| (name.clone(), running.steadiness.result(passes)))
        };
        self.running.iter().filter_map(result).collect()
    }

    pub(super) fn last_results(&self) -> impl Iterator<Item = (&String, &LastResult)> {
        self.running.iter().map(|(name, running)| (name, &running.last))
    }

    pub(super) fn write_to(&self, facts: &mut Facts) {
        facts.scripts = self.conditions();
        let rising = self.running.iter().filter(|(_, own)| own.is_rising && own.unusable.is_none());
        facts.rising_scripts = rising.map(|(name, _)| name.clone()).collect();
    }

    fn conditions(&self) -> BTreeMap<String, ItemState> {
        let condition = |running: &Running| match (&running.unusable, running.streak.is_healthy()) {
            (Some(why), _) => ItemState::Unusable(why.clone()),
            (None, None) => ItemState::Unknown,
            (None, Some(true)) => ItemState::Healthy,
            (None, Some(false)) => ItemState::Failed(running.why.clone()),
        };
        self.running.iter().map(|(name, running)| (name.clone(), condition(running))).collect()
    }
}

pub(super) fn job(
    script: &TrackScript,
    config: &Config,
    director: &str,
) -> Result<Job, WordsError> {
    let timeout = Duration::from_millis(
        script.timeout_ms.unwrap_or(script.interval_ms).max(INTERVAL_MIN_MS).into(),
    );
    Job::new(&script.at(director), &config.global.alerts, Vec::new(), timeout)
}

fn argv(job: &Result<Job, WordsError>) -> Option<&[String]> {
    job.as_ref().ok().map(|job| job.argv.as_slice())
}

/// Limits concurrent starts of tracked scripts. Notify scripts have their own semaphores, so a hung
/// start of a tracked script does not delay notify scripts.
static STARTING: Semaphore = Semaphore::const_new(64);

pub(super) async fn run_once(job: &Result<Job, WordsError>) -> RunResult {
    match job {
        Ok(job) => run_check(job.clone(), &STARTING).await,
        Err(error) => Ended::NotStarted(error.to_string()).into(),
    }
}

fn is_shortage(ended: &Ended, begun: BootNanos) -> bool {
    match ended {
        Ended::Exited(0) | Ended::Signalled(_) => false,
        Ended::NotStarted(_) | Ended::Unusable(_) => lacks_descriptors(),
        Ended::Exited(_) | Ended::TimedOut => {
            lack_of_program(begun, *ended == Ended::TimedOut).is_some()
        }
    }
}

async fn repeat(
    name: String,
    task: u64,
    job: Result<Job, WordsError>,
    interval: Duration,
    sender: mpsc::Sender<Observed>,
) -> Option<()> {
    let mut start = tokio::time::interval(interval);
    // If a run takes longer than the interval, skip the runs that were missed.
    start.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        start.tick().await;
        let begun = boot_now();
        let RunResult { ended, details, leftover: left, .. } = run_once(&job).await;
        let report = |ended: Ended, details| {
            Observed::Script(Report {
                name: name.clone(),
                task,
                is_shortage: is_shortage(&ended, begun),
                ended,
                details,
                took: boot_now().since(begun),
            })
        };
        sender.send(report(ended, details)).await.ok()?;
        // Start no new run while an unkillable run exists. Meanwhile each interval counts as a
        // failure.
        let Some(mut left) = left else { continue };
        loop {
            tokio::select! {
                () = &mut left => break,
                _ = start.tick() => sender.send(report(Ended::TimedOut, String::new())).await.ok()?,
            }
        }
    }
}
