//! Probes each tracked endpoint at its interval, with the checkers that real servers have.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_dataplane::Sources;
use leasehold_dataplane::health::{CheckError, HttpError, HttpFault, Prober};
use leasehold_model::{Config, SecretUrl, TrackEndpoint, Tracking};
use leasehold_node_core::tracking::{ItemState, Streak};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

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
            let probes = repeat(
                name.clone(),
                task,
                self.prober(settings, url),
                url.reveal().starts_with("http"),
                interval,
                sender.clone(),
            );
            let _alive = Alive(tokio::spawn(probes).abort_handle());
            self.running.insert(
                name.clone(),
                Running { settings: settings.clone(), task, results, _alive },
            );
        }
    }

    fn prober(&self, settings: &TrackEndpoint, url: &SecretUrl) -> Option<Prober> {
        let (address, check) = settings.check(url).ok()?;
        Some(Prober::new(&check, address, None).ok()?.with_sources(&self.sources))
    }

    /// Returns whether the endpoint's state changed.
    pub(super) fn handle_report(
        &mut self,
        Report { name, task, failure, is_silent }: Report,
    ) -> bool {
        let Some(running) = self.running.get_mut(&name).filter(|running| running.task == task)
        else {
            return false;
        };
        let (results, TrackEndpoint { rise, fall, .. }) = (&mut running.results, &running.settings);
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
        results.state =
            failure.map_or(ItemState::Healthy, |why| ItemState::Failed(format!("failed: {why}")));
        true
    }

    pub(super) fn states(&self) -> BTreeMap<String, ItemState> {
        self.running
            .iter()
            .map(|(name, running)| (name.clone(), running.results.state.clone()))
            .collect()
    }

    pub(super) fn silent(&self) -> BTreeSet<String> {
        let silent = self.running.iter().filter(|(_, running)| running.results.is_silent);
        silent.map(|(name, _)| name.clone()).collect()
    }
}

/// A local error counts as a failure too: the director can't show that its service works.
async fn repeat(
    name: String,
    task: u64,
    prober: Option<Prober>,
    is_http: bool,
    interval: Duration,
    sender: mpsc::Sender<Observed>,
) -> Option<()> {
    let mut start = tokio::time::interval(interval);
    start.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        start.tick().await;
        let (failure, is_silent) = match &prober {
            Some(prober) => match prober.probe().await {
                Ok(()) => (None, false),
                Err(error) => (
                    Some(error.to_string()),
                    if is_http { !has_response(&error) } else { !error.is_verdict() },
                ),
            },
            None => (Some("its URL is invalid".to_owned()), true),
        };
        sender
            .send(Observed::Endpoint(Report { name: name.clone(), task, failure, is_silent }))
            .await
            .ok()?;
    }
}

fn has_response(error: &CheckError) -> bool {
    use HttpFault::{Match, NoMatch, Status};
    matches!(error, CheckError::Http(HttpError { fault: Status(_) | Match | NoMatch, .. }))
}
