//! Runs each configured health check as a task that probes in a loop and reports changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::Sources;
use leasehold_dataplane::checker::{
    CheckState, Checker, Effect, Finding, Findings, Name, Verdict, is_alpha,
};
use leasehold_dataplane::fence::boot_now;
use leasehold_model::{
    Alerts, BootNanos, Check, CheckKind, Config, RealName, RealServer, TrackFile, VirtualServer,
};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::AbortHandle;

use super::method::{self, Method, Outcome};
use crate::director::tracking::Numbers;
use crate::support::wake;

/// Checks that start together are staggered by this much.
const START_STAGGER: Duration = Duration::from_micros(200);

/// Identifies a check: the virtual server, the real server, and the index among its checks.
type CheckId = (Name, SocketAddr, usize);

/// A report from a check's task. `number` identifies the task, so that reports from a replaced task
/// can be ignored.
pub(super) struct CheckReport {
    id: CheckId,
    number: u64,
    status: CheckState,
    /// Why the probe failed, or could not be made.
    pub(super) why: Option<String>,
}

/// All settings of a check. If any of them changes, the check's task is replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CheckSettings {
    pub(super) check: Check,
    pub(super) virtualhost: Option<String>,
    alpha: bool,
    /// For `MISC_CHECK`: the default user and group of its program.
    pub(super) alerts: Option<Box<Alerts>>,
    /// For `FILE_CHECK`: the tracked file.
    pub(super) file: Option<Box<TrackFile>>,
    ha_suspend: bool,
}

struct Running {
    /// Shared, because the real servers of a pool usually have equal checks.
    settings: Arc<CheckSettings>,
    number: u64,
    status: CheckState,
    task: AbortHandle,
}

/// The virtual servers whose checks are paused.
type Suspended = BTreeSet<Name>;

pub(super) struct Checks {
    running: BTreeMap<CheckId, Running>,
    /// The number of check tasks started so far.
    started: u64,
    suspended: watch::Sender<Suspended>,
    shared: Shared,
}

/// What all check tasks share.
#[derive(Clone)]
struct Shared {
    reports: mpsc::Sender<CheckReport>,
    numbers: watch::Receiver<Numbers>,
    sources: Sources,
    sockets: Arc<Semaphore>,
}

impl Checks {
    pub(super) fn new(
        reports: mpsc::Sender<CheckReport>,
        numbers: watch::Receiver<Numbers>,
        sources: Sources,
        sockets: usize,
    ) -> Self {
        Self {
            running: BTreeMap::new(),
            started: 0,
            suspended: watch::Sender::default(),
            shared: Shared {
                reports,
                numbers,
                sources,
                sockets: Arc::new(Semaphore::new(sockets)),
            },
        }
    }

    /// Reconciles the checks of the virtual servers in `names`. `config` is an excerpt of the
    /// configuration that contains only these virtual servers.
    pub(super) fn reconcile(&mut self, names: &BTreeSet<Name>, config: &Config) {
        let wanted = wanted(config);
        let mut before: BTreeMap<(Name, SocketAddr), Vec<_>> = BTreeMap::new();
        for name in names {
            let (first, last) = RealName::all_of(name).into_inner();
            let places =
                (name.clone(), first.address, 0)..=(name.clone(), last.address, usize::MAX);
            let outdated = self.running.extract_if(places, |place, running| {
                let said = before.entry((name.clone(), place.1)).or_default();
                said.push((running.settings.clone(), running.status));
                wanted.get(place) != Some(&running.settings)
            });
            outdated.for_each(|(_, running)| running.task.abort());
        }
        let mut begin_at = boot_now();
        for (place, wanted) in wanted {
            if self.running.contains_key(&place) {
                continue;
            }
            let known = before.get(&(place.0.clone(), place.1));
            let verdict = known.and_then(|known| inherited(&wanted, known));
            self.begin(place, wanted, verdict, begin_at);
            begin_at = begin_at.after(START_STAGGER);
        }
    }

    fn begin(
        &mut self,
        place: CheckId,
        wanted: Arc<CheckSettings>,
        verdict: Option<Verdict>,
        at: BootNanos,
    ) {
        let spread = rand::random();
        let (check, alpha) = (method::normalize(&wanted.check), wanted.alpha);
        let checker = match verdict {
            Some(verdict) => Checker::continuing(&check, alpha, verdict, spread, at),
            None => Checker::new(&check, alpha, spread, at),
        };
        let said = CheckState::from(&checker);
        self.started += 1;
        let number = self.started;
        let check_task = CheckTask {
            method: Method::new(&wanted, place.1, &self.shared.sources),
            log_all: check.log_all_failures,
            id: place.clone(),
            number,
            checker,
            cannot_probe: false,
            suspended: wanted.ha_suspend.then(|| self.suspended.subscribe()),
            shared: self.shared.clone(),
        };
        let task = tokio::spawn(Box::new(check_task).run()).abort_handle();
        self.running.insert(place, Running { settings: wanted, number, status: said, task });
    }

    /// Pauses the checks of the virtual servers that are in both `names` and `paused`. Resumes the
    /// checks of the other virtual servers in `names`.
    pub(super) fn suspend(&self, names: &BTreeSet<Name>, paused: &BTreeSet<Name>) {
        self.suspended.send_if_modified(|known| {
            let mut differs = false;
            for name in names {
                differs |= if paused.contains(name) {
                    known.insert(name.clone())
                } else {
                    known.remove(name)
                };
            }
            differs
        });
    }

    /// Records a report, and returns the real server concerned. `None` if the check was replaced.
    pub(super) fn handle_report(&mut self, report: CheckReport) -> Option<RealName> {
        let running =
            self.running.get_mut(&report.id).filter(|running| running.number == report.number)?;
        running.status = report.status;
        let ((service, protocol), address, _) = report.id;
        Some(RealName { service, protocol, address })
    }

    pub(super) fn finding(&self, server: &VirtualServer, real: &RealServer) -> Finding {
        let place = |index| (server.key(), real.address, index);
        let mine = self.running.range(place(0)..=place(usize::MAX));
        Finding::of(mine.map(|(_, running)| running.status))
    }

    pub(super) fn findings(&self, config: &Config) -> Findings {
        let servers = config.virtual_servers.iter();
        let all = servers.flat_map(|server| {
            let of = move |real| self.finding(server, real);
            server.real_servers.iter().map(move |real| ((server.key(), real.address), of(real)))
        });
        all.collect()
    }
}

/// The initial verdict of a new check, taken from the real server's previous checks. If a previous
/// check is identical, for example after the list was reordered, the new check inherits that
/// verdict. Otherwise the verdicts of all previous checks are combined.
fn inherited(
    wanted: &Arc<CheckSettings>,
    known: &[(Arc<CheckSettings>, CheckState)],
) -> Option<Verdict> {
    let same = known.iter().find(|(previous, _)| previous == wanted);
    let said = same.map_or(known, std::slice::from_ref);
    Finding::of(said.iter().map(|(_, said)| *said)).verdict
}

fn wanted(config: &Config) -> BTreeMap<CheckId, Arc<CheckSettings>> {
    let mut wanted = BTreeMap::new();
    // The previous real server's checks, by index.
    let mut previous: BTreeMap<usize, Arc<CheckSettings>> = BTreeMap::new();
    for server in &config.virtual_servers {
        for real in &server.real_servers {
            let virtualhost = real.virtualhost.as_ref().or(server.virtualhost.as_ref());
            for (index, check) in real.checks.iter().enumerate() {
                let (mut alerts, mut file) = (None, None);
                match &check.kind {
                    // Copy only the user and group: a change of other alert settings must not
                    // restart the check.
                    CheckKind::Misc(_) => {
                        let Alerts { script_user, script_group, .. } = config.global.alerts.clone();
                        alerts = Some(Box::new(Alerts {
                            script_user,
                            script_group,
                            ..Alerts::default()
                        }));
                    }
                    CheckKind::File(file_check) => {
                        file = config.files.get(&file_check.track_file).cloned().map(Box::new)
                    }
                    CheckKind::Tcp
                    | CheckKind::Http(_)
                    | CheckKind::Smtp(_)
                    | CheckKind::Dns(_)
                    | CheckKind::Udp(_)
                    | CheckKind::Ping => {}
                }
                let settings = CheckSettings {
                    check: check.clone(),
                    virtualhost: virtualhost.cloned(),
                    alpha: is_alpha(server, real, check),
                    alerts,
                    file,
                    ha_suspend: server.ha_suspend,
                };
                let equal = previous.remove(&index).filter(|known| **known == settings);
                let settings = equal.unwrap_or_else(|| Arc::new(settings));
                previous.insert(index, settings.clone());
                wanted.insert((server.key(), real.address, index), settings);
            }
        }
    }
    wanted
}

/// The task of one health check. Runs until it is aborted.
struct CheckTask {
    method: Method,
    log_all: bool,
    id: CheckId,
    number: u64,
    checker: Checker,
    /// The last probe could not run because of a local problem.
    cannot_probe: bool,
    /// The set of paused virtual servers. Present only with `ha_suspend`.
    suspended: Option<watch::Receiver<Suspended>>,
    shared: Shared,
}

impl CheckTask {
    /// Probes in a loop, and reports the first result and every change.
    async fn run(mut self: Box<Self>) {
        loop {
            if self.is_suspended() {
                self.checker.handle_suspend();
            } else {
                self.checker.handle_resume(boot_now());
            }
            tokio::select! {
                () = wake::at_boot(self.checker.poll_timeout()) => {}
                changed = self.shared.numbers.changed(), if self.method.is_file() => {
                    if changed.is_err() { return }
                }
                () = changed(&mut self.suspended) => continue,
            }
            // Boxed, so that a check has the memory for a probe only while it probes.
            let Some(outcome) = Box::pin(self.probe()).await else { return };
            let first = !self.checker.has_probed();
            let changed = self.checker.handle_result(outcome.answer(), boot_now());
            self.log(&outcome, changed);
            let hindered = self.note_local_failure(&outcome);
            if !changed && !hindered && !first {
                continue;
            }
            let said = CheckState::from(&self.checker);
            let why = match outcome {
                Outcome::Failed(why) | Outcome::Unknown(why) => Some(why),
                Outcome::Passed(_) => None,
            };
            let report =
                CheckReport { id: self.id.clone(), number: self.number, status: said, why };
            if Box::pin(self.shared.reports.send(report)).await.is_err() {
                return;
            }
        }
    }

    /// Logs when probes stop running because of a local problem, and when they run again. Returns
    /// true for the first probe that could not run. The check keeps its verdict meanwhile.
    fn note_local_failure(&mut self, outcome: &Outcome) -> bool {
        let ((service, _), real, _) = &self.id;
        match (outcome, self.cannot_probe) {
            (Outcome::Unknown(why), false) => {
                tracing::warn!("can't run a health check of {real} for {service}: {why}");
                self.cannot_probe = true;
                true
            }
            (Outcome::Passed(_) | Outcome::Failed(_), true) => {
                tracing::info!("the health check of {real} for {service} is running again");
                self.cannot_probe = false;
                false
            }
            (Outcome::Unknown(_), true) | (Outcome::Passed(_) | Outcome::Failed(_), false) => false,
        }
    }

    fn is_suspended(&mut self) -> bool {
        let name = &self.id.0;
        self.suspended.as_mut().is_some_and(|all| all.borrow_and_update().contains(name))
    }

    /// Probes once. `None` if the thread is ending.
    async fn probe(&mut self) -> Option<Outcome> {
        let socket = match self.method.has_socket() {
            true => Some(self.shared.sockets.acquire().await.ok()?),
            false => None,
        };
        let numbers = self.shared.numbers.borrow_and_update().clone();
        let outcome = self.method.probe(&numbers).await;
        drop(socket);
        Some(outcome)
    }

    fn log(&self, outcome: &Outcome, changed: bool) {
        let ((service, _), real, _) = &self.id;
        match outcome {
            Outcome::Passed(Effect::None) if changed => tracing::info!("{real} of {service} is up"),
            Outcome::Passed(Effect::Set(weight)) if changed => {
                tracing::info!("{real} of {service} is up, with weight {weight}");
            }
            Outcome::Passed(Effect::Add(delta)) if changed => {
                tracing::info!("{real} of {service} is up, with its weight adjusted by {delta:+}");
            }
            Outcome::Failed(why) if changed => {
                tracing::warn!("{real} of {service} is down: {why}");
            }
            Outcome::Failed(why) if self.log_all => {
                tracing::warn!("a health check of {real} for {service} failed: {why}");
            }
            Outcome::Failed(why) | Outcome::Unknown(why) => {
                tracing::debug!("health check of {real} for {service}: {why}");
            }
            Outcome::Passed(_) => {}
        }
    }
}

/// Resolves when the set of suspended virtual servers changes. Never resolves without `ha_suspend`.
async fn changed(suspended: &mut Option<watch::Receiver<Suspended>>) {
    match suspended {
        // An error means that the health thread is ending, which also ends this task.
        Some(all) => drop(all.changed().await),
        None => std::future::pending().await,
    }
}
