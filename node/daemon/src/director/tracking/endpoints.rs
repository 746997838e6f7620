//! Probes each tracked endpoint at its interval, with the checkers that real servers have.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_dataplane::Sources;
use leasehold_dataplane::health::{CheckError, HttpError, HttpFault, Prober};
use leasehold_model::{Config, TrackEndpoint, Tracking};
use leasehold_node_core::last_result::{LastResult, ResultKind};
use leasehold_node_core::tracking::{ItemState, Streak};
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
    state: ItemState,
    responses: Streak,
    is_silent: bool,
}

/// The result of one probe.
#[derive(Debug)]
pub(super) struct Report {
    name: String,
    task: u64,
    took: Duration,
    failure: Option<String>,
    /// The probe failed locally, or got no HTTP response.
    is_silent: bool,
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
            let (task, interval) = (self.tasks, Duration::from_millis(settings.interval_ms.into()));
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
        Report { name, task, took, failure, is_silent }: Report,
    ) -> bool {
        let Some(running) = self.running.get_mut(&name).filter(|running| running.task == task)
        else {
            return false;
        };
        let (results, TrackEndpoint { rise, fall, .. }) = (&mut running.results, &running.settings);
        let kind = if failure.is_some() { ResultKind::Failed } else { ResultKind::Passed };
        results.last.record(kind, failure.as_deref().unwrap_or_default(), Some(took), unix_ms());
        let has_new_state = results.passes.handle_result(failure.is_none(), *rise, *fall);
        let has_new_reason = results.responses.handle_result(!is_silent, 1, *fall);
        if has_new_reason {
            results.is_silent = is_silent;
        }
        if !(has_new_state || (has_new_reason && failure.is_some())) {
            return has_new_reason;
        }
        match &failure {
            None => tracing::info!(endpoint = %name, "the endpoint is up"),
            Some(why) => tracing::warn!(endpoint = %name, "the endpoint failed: {why}"),
        }
        results.state = state_after(failure);
        true
    }

    pub(super) fn states(&self) -> BTreeMap<String, ItemState> {
        self.running
            .iter()
            .map(|(name, running)| (name.clone(), running.results.state.clone()))
            .collect()
    }

    pub(super) fn last_results(&self) -> impl Iterator<Item = (&String, &LastResult)> {
        self.running.iter().map(|(name, running)| (name, &running.results.last))
    }

    pub(super) fn silent(&self) -> BTreeSet<String> {
        let silent = self.running.iter().filter(|(_, running)| running.results.is_silent);
        silent.map(|(name, _)| name.clone()).collect()
    }
}

pub(super) fn state_after(failure: Option<String>) -> ItemState {
    failure.map_or(ItemState::Healthy, |why| ItemState::Failed(format!("failed: {why}")))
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

    /// Returns the failure, and whether the endpoint is silent. A local error counts as a failure
    /// too: the director can't show that its service works.
    pub(super) async fn run(&self) -> (Option<String>, bool) {
        let Some(prober) = &self.prober else {
            return (Some("its URL is invalid".to_owned()), true);
        };
        let Err(error) = prober.probe().await else { return (None, false) };
        let is_silent = if self.is_http { !has_response(&error) } else { !error.is_verdict() };
        (Some(error.to_string()), is_silent)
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
        let (failure, is_silent) = probe.run().await;
        let took = begun.elapsed();
        sender
            .send(Observed::Endpoint(Report { name: name.clone(), task, took, failure, is_silent }))
            .await
            .ok()?;
    }
}

fn has_response(error: &CheckError) -> bool {
    use HttpFault::{Match, NoMatch, Status};
    matches!(error, CheckError::Http(HttpError { fault: Status(_) | Match | NoMatch, .. }))
}
