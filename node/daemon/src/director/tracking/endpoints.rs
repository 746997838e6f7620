//! Probes each tracked endpoint at its interval, with the checkers that real servers have.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_dataplane::Sources;
use leasehold_dataplane::health::{CheckError, HttpError, HttpFault, Prober};
use leasehold_model::{Config, TrackEndpoint, Tracking};
use leasehold_node_core::host::tracking::{Facts, ItemState, Streak};
use leasehold_node_core::observability::last_result::{LastResult, ResultKind};
use leasehold_raft::clock::unix_ms;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};

use super::Observed;
use super::scripts::Alive;

/// The running probes and their results.
#[derive(Default)]
pub(super) struct Endpoints {
    running: BTreeMap<String, Running>,
    /// Counts the tasks that were ever started.
    tasks: u64,
    sources: Sources,
}

struct Running {
    settings: TrackEndpoint,
    task: u64,
    results: Results,
    _alive: Alive,
}

#[derive(Clone, Default)]
struct Results {
    last: LastResult,
    passes: Streak,
    responses: Streak,
    /// What the probes have shown, after `rise` and `fall`.
    finding: Finding,
}

/// What tracking knows of an endpoint.
#[derive(Clone, Debug, Default)]
pub(super) struct Finding {
    state: ItemState,
    /// The probe failed locally, or got no HTTP response.
    is_silent: bool,
    failed_status: Option<u16>,
    /// This host lacked an entry, a port or a descriptor for the probe.
    is_shortage: bool,
}

impl Finding {
    pub(super) fn silent(state: ItemState) -> Self {
        Self { state, is_silent: true, ..Self::default() }
    }

    pub(super) fn write_to(self, facts: &mut Facts, name: String) {
        facts.silent_endpoints.remove(&name);
        facts.silent_endpoints.extend(self.is_silent.then(|| name.clone()));
        facts.failed_statuses.remove(&name);
        facts.failed_statuses.extend(self.failed_status.map(|status| (name.clone(), status)));
        facts.endpoints.insert(name, self.state);
    }
}

/// The result of one probe.
#[derive(Debug)]
pub(super) struct Report {
    name: String,
    task: u64,
    took: Duration,
    failure: Option<String>,
    finding: Finding,
}

impl Endpoints {
    pub(super) fn new(sources: Sources) -> Self {
        Self { sources, ..Self::default() }
    }

    /// Reconciles the probes with the configuration. An endpoint keeps its results while its URL stays.
    pub(super) fn reconcile(
        &mut self,
        config: &Config,
        director: &str,
        tracked: &Tracking,
        sender: &mpsc::Sender<Observed>,
    ) {
        self.running.retain(|name, _| tracked.endpoints.contains_key(name));
        for (name, settings) in &config.endpoints {
            let known = self.running.get(name);
            if !tracked.endpoints.contains_key(name)
                || known.is_some_and(|known| known.settings == *settings)
            {
                continue;
            }
            let url = settings.url_of(director);
            let same = known.filter(|known| known.settings.url_of(director) == url);
            let results = same.map(|same| same.results.clone()).unwrap_or_default();
            self.tasks += 1;
            let task = self.tasks;
            let interval = Duration::from_millis(settings.interval_ms.into());
            let probe = Probe::new(settings, director, &self.sources);
            let probes = repeat(name.clone(), task, probe, interval, sender.clone());
            let _alive = Alive(tokio::spawn(probes).abort_handle());
            self.running.insert(
                name.clone(),
                Running { settings: settings.clone(), task, results, _alive },
            );
        }
    }

    /// Returns whether the endpoint's state changed.
    pub(super) fn handle_report(
        &mut self,
        Report { name, task, took, failure, finding }: Report,
    ) -> bool {
        let Some(running) = self.running.get_mut(&name).filter(|running| running.task == task)
        else {
            return false;
        };
        let results = &mut running.results;
        let TrackEndpoint { rise, fall, .. } = &running.settings;
        // A shortage would follow the VIP, so it changes no result.
        if finding.is_shortage && results.passes.is_healthy().is_some() {
            let why = failure.unwrap_or_default();
            results.last.record(ResultKind::Error, &why, Some(took), unix_ms());
            return false;
        }
        let kind = if failure.is_some() { ResultKind::Failed } else { ResultKind::Passed };
        results.last.record(kind, failure.as_deref().unwrap_or_default(), Some(took), unix_ms());
        let has_new_state = results.passes.handle_result(failure.is_none(), *rise, *fall);
        let has_new_reason = results.responses.handle_result(!finding.is_silent, 1, *fall);
        if has_new_reason {
            results.finding.is_silent = finding.is_silent;
        }
        if !(has_new_state || (has_new_reason && failure.is_some())) {
            return has_new_reason;
        }
        match &failure {
            None => tracing::info!(endpoint = %name, "the endpoint is up"),
            Some(why) => tracing::warn!(endpoint = %name, "the endpoint failed: {why}"),
        }
        results.finding = Finding { is_silent: results.finding.is_silent, ..finding };
        true
    }

    pub(super) fn write_to(&self, facts: &mut Facts) {
        (facts.endpoints, facts.silent_endpoints, facts.failed_statuses) = Default::default();
        for (name, running) in &self.running {
            running.results.finding.clone().write_to(facts, name.clone());
        }
    }

    pub(super) fn last_results(&self) -> impl Iterator<Item = (&String, &LastResult)> {
        self.running.iter().map(|(name, running)| (name, &running.results.last))
    }
}

/// How one director probes an endpoint.
pub(super) struct Probe {
    /// `None` if the URL is invalid.
    prober: Option<Prober>,
    is_http: bool,
}

impl Probe {
    pub(super) fn new(settings: &TrackEndpoint, director: &str, sources: &Sources) -> Self {
        let url = settings.url_of(director);
        let prober = settings.check(url).ok().and_then(|(address, check)| {
            Some(Prober::new(&check, address, None).ok()?.with_sources(sources))
        });
        Self { prober, is_http: url.reveal().starts_with("http") }
    }

    /// Returns the failure, and what it means for tracking. A local error counts as a failure
    /// too: the director can't show that its service works.
    pub(super) async fn run(&self) -> (Option<String>, Finding) {
        let failed = |why: String, is_silent, failed_status| {
            let state = ItemState::Failed(format!("failed: {why}"));
            (Some(why), Finding { state, is_silent, failed_status, is_shortage: false })
        };
        let Some(prober) = &self.prober else {
            return failed("its URL is invalid".to_owned(), true, None);
        };
        match &prober.probe().await {
            Ok(()) => (None, Finding { state: ItemState::Healthy, ..Finding::default() }),
            Err(error @ CheckError::Http(HttpError { fault: HttpFault::Status(status), .. })) => {
                failed(error.to_string(), false, Some(*status))
            }
            Err(error) => {
                let is_silent =
                    if self.is_http { !is_wrong_body(error) } else { !error.is_verdict() };
                let (why, finding) = failed(error.to_string(), is_silent, None);
                (why, Finding { is_shortage: error.is_shortage(), ..finding })
            }
        }
    }
}

async fn repeat(
    name: String,
    task: u64,
    probe: Probe,
    interval: Duration,
    sender: mpsc::Sender<Observed>,
) -> Option<()> {
    let mut start = tokio::time::interval(interval);
    start.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        start.tick().await;
        let begun = Instant::now();
        let (failure, finding) = probe.run().await;
        let took = begun.elapsed();
        sender
            .send(Observed::Endpoint(Report { name: name.clone(), task, took, failure, finding }))
            .await
            .ok()?;
    }
}

fn is_wrong_body(error: &CheckError) -> bool {
    use HttpFault::{Match, NoMatch};
    matches!(error, CheckError::Http(HttpError { fault: Match | NoMatch, .. }))
}
