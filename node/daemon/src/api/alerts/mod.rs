//! The task that raises, delivers and records [alerts](leasehold_node_core::observability::alerts).

mod formats;
mod send;
mod unrecorded;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_node_core::observability::alerts::{
    Attempt, Channel, FaultWatch, Message, Observation, Schedule, is_sender,
};
use leasehold_raft::clock::{boot_now, unix_ms};
use leasehold_raft::state::{Alert, AlertLog, MigrationPhase, State};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::paced::Paced;
use crate::support::utc::utc;
use crate::support::wake;

pub(crate) use send::AlertSender;

/// The verdict is polled, because it also changes as time passes.
const INTERVAL: Duration = Duration::from_secs(1);

/// A large cluster is polled less often: after this many times the duration of a poll.
const PAUSE_FACTOR: u32 = 100;

struct AlertTask {
    sender: AlertSender,
    stopping: watch::Receiver<bool>,
    faults: FaultWatch,
    unrecorded: watch::Sender<AlertLog>,
    schedules: BTreeMap<String, Schedule>,
    attempts: JoinSet<(String, Arc<Alert>, Attempt)>,
}

/// Runs until the member stops, or is removed.
pub(crate) async fn run(
    sender: AlertSender,
    mut changes: Paced<Arc<State>>,
    stopping: watch::Receiver<bool>,
) {
    let AlertSender { view, delivery, .. } = &sender;
    tokio::spawn(delivery.clone().keep_resolved());
    let mut task = AlertTask {
        unrecorded: unrecorded::spawn(view.raft.clone(), view.address.data_dir()),
        sender: sender.clone(),
        stopping,
        faults: FaultWatch::default(),
        schedules: BTreeMap::new(),
        attempts: JoinSet::new(),
    };
    while !*view.raft.removed().borrow() {
        let (state, began) = (changes.borrow_and_update().clone(), Instant::now());
        let settings = &state.config.global.alerts;
        if delivery.handle_settings(settings) {
            task.schedules.values_mut().for_each(Schedule::retry_now);
        }
        let mut channels = Channel::all(settings);
        // The addresses are keepalived's, and a rehearsal sends no mail.
        channels.retain(|_, _| state.migration_phase() != Some(&MigrationPhase::Rehearsal));
        if !channels.is_empty() {
            task.poll(&state, &channels).await;
        }
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, FaultWatch::LONGEST_INTERVAL);
        tokio::select! {
            changed = changes.changed(), if channels.is_empty() => if changed.is_err() { return },
            () = wake::at_next_poll(pause), if !channels.is_empty() => {}
            Some(Ok((name, alert, attempt))) = task.attempts.join_next() => {
                task.handle_attempt(&name, Arc::unwrap_or_clone(alert), attempt);
            }
        }
    }
}

impl AlertTask {
    fn log(&self) -> AlertLog {
        // In this order, an alert that is being recorded is in at least one of the two.
        let unrecorded = self.unrecorded.borrow().clone();
        self.sender.view.state().alerts.merged(&unrecorded)
    }

    fn is_sender(&self, state: &State) -> bool {
        let view = &self.sender.view;
        let leads = view.raft.leadership().borrow().is_leader;
        !*self.stopping.borrow()
            && (view.no_quorum().is_some()
                || is_sender(state, view.node, leads, &self.unrecorded.borrow()))
    }

    async fn poll(&mut self, state: &State, channels: &BTreeMap<String, Channel>) {
        let (view, is_sender) = (&self.sender.view, self.is_sender(state));
        let mut health = None;
        if is_sender {
            let preview = view.fetch_failover_preview_within(INTERVAL).await;
            health = Some(view.cluster_health(&view.presence(), preview.as_ref()));
        }
        let (mut log, now, unix_ms) = (self.log(), boot_now(), unix_ms());
        let seen = health.as_ref().map(|health| Observation {
            node: &view.name,
            state,
            log: &log,
            health,
            unix_ms,
        });
        if let Some(alert) = self.faults.handle(seen.as_ref(), now) {
            tracing::info!("raising the alert {}: {}", alert.verdict.keyword(), alert.summary);
            self.record(alert);
            log = self.log();
        }
        for (name, channel) in channels {
            let schedule = self.schedules.entry(name.clone()).or_default();
            schedule.handle_role(is_sender, view.no_quorum().is_none(), now);
            if state.silence_at(unix_ms).is_none()
                && (view.is_director || !channel.needs_director())
                && let Some(alert) = schedule.poll((name, channel), &log, now, unix_ms)
            {
                let (sender, name, channel) = (self.sender.clone(), name.clone(), channel.clone());
                let message = Message::new(&alert, &log, utc);
                self.attempts.spawn(async move {
                    let attempt = sender.send_from_any_member(&name, &channel, &message).await;
                    (name, alert, attempt)
                });
            }
        }
    }

    fn handle_attempt(&mut self, name: &str, mut alert: Alert, attempt: Attempt) {
        let log = self.log();
        let schedule = self.schedules.entry(name.to_owned()).or_default();
        let is_done = schedule.handle_attempt(&alert, attempt, &log, boot_now());
        // A dropped alert must not return as the latest.
        let is_kept = log.alerts().iter().any(|kept| kept.is_same(&alert));
        if is_done && is_kept && alert.undelivered.remove(name) {
            self.record(alert);
        }
    }

    fn record(&self, mut alert: Alert) {
        if !self.sender.view.is_director {
            alert.omit_local_channels();
        }
        self.unrecorded.send_modify(|own| own.merge(&alert));
    }
}
