//! Reports the notify scripts that can't start, where possible before a failover needs them.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Config, Notify, Script};
use leasehold_node_core::lease::report::Fact;
use leasehold_raft::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::sleep;

use super::Inputs;
use crate::support::script::{self, Ended, Job, RunAs};

/// The shortest time between two checks. They repeat only while a script can't start.
const INTERVAL: Duration = Duration::from_secs(2);

/// Bounds the size of the report.
const REPORTED_MAX: usize = 10;

type Program = (String, RunAs);

/// The reason, and the time by the wall clock.
type Failures = BTreeMap<Program, (String, u64)>;

/// The programs whose last start failed. Some causes, such as a missing interpreter, show only then.
#[derive(Clone, Default)]
pub(super) struct FailedStarts(watch::Sender<Failures>);

impl FailedStarts {
    pub(super) fn handle_end(&self, job: &Job, ended: &Ended) {
        self.0.send_if_modified(|all| {
            let Ended::Unusable(why) = ended else { return all.remove(&program(job)).is_some() };
            all.insert(program(job), (why.clone(), unix_ms()));
            true
        });
    }
}

pub(super) fn spawn(inputs: &Inputs) -> FailedStarts {
    let name = inputs.name.clone();
    let mut state = inputs.state.clone();
    let report = inputs.report.clone();
    let failed_starts = FailedStarts::default();
    let mut failures = failed_starts.0.subscribe();
    tokio::spawn(async move {
        loop {
            let config = state.borrow_and_update().config.clone();
            let checked = config.clone();
            let name = name.clone();
            let failed = failures.borrow_and_update().clone();
            let found = tokio::task::spawn_blocking(move || check(&checked, &name, &failed)).await;
            let found = found.unwrap_or_default();
            report.send(Fact::UnstartableScripts(found.clone()));
            sleep(INTERVAL).await;
            while found.is_empty() && Arc::ptr_eq(&config, &state.borrow_and_update().config) {
                tokio::select! {
                    changed = state.changed() => if changed.is_err() { return },
                    Ok(()) = failures.changed() => break,
                }
            }
        }
    });
    failed_starts
}

/// This may block.
fn check(config: &Config, director: &str, failures: &Failures) -> BTreeMap<String, String> {
    let job = |script| Job::new(&script, &config.global.alerts, Vec::new(), Duration::ZERO).ok();
    let jobs = scripts(config, director).into_iter().filter_map(job);
    let jobs: BTreeMap<_, _> = jobs.map(|job| (program(&job), job)).collect();
    let found = jobs.into_iter().filter_map(|(program, job)| {
        let why =
            if let Err(Ended::Unusable(why)) = script::check_startable(&job).map_err(Ended::from) {
                why
            } else {
                let (why, failed_at) = failures.get(&program)?;
                let file = script::find(&program.0).ok()?.metadata().ok()?;
                let changed_at = file.ctime() * 1000 + file.ctime_nsec() / 1_000_000;
                (changed_at <= failed_at.cast_signed()).then(|| why.clone())?
            };
        Some((program.0, format!("a notify script cannot start: {why}")))
    });
    found.take(REPORTED_MAX).collect()
}

fn program(job: &Job) -> Program {
    (job.argv.first().cloned().unwrap_or_default(), job.run_as.clone())
}

/// The notify scripts that `director` may have to run.
fn scripts(config: &Config, director: &str) -> Vec<Script> {
    let mut all = Vec::from_iter(config.global.alerts.alert_script.clone());
    let mut add =
        |mut notify: Notify| all.extend(notify.scripts_mut().into_iter().filter_map(Option::take));
    for unit in config.units().iter().filter(|unit| !unit.excludes(director)) {
        unit.members.iter().for_each(|(_, instance)| add(instance.notify_at(director)));
        unit.sync_group.iter().for_each(|group| add(group.notify_at(director)));
    }
    let never_served = config.never_served_by(director);
    for server in
        config.virtual_servers.iter().filter(|server| !never_served.contains(&server.key()))
    {
        let of_reals =
            server.real_servers.iter().flat_map(|real| [&real.notify_up, &real.notify_down]);
        let own = of_reals.chain([&server.quorum_up, &server.quorum_down]);
        all.extend(own.filter_map(|script| script.as_deref().cloned()));
    }
    all
}
