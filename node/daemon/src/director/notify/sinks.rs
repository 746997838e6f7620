//! Routes each event to the configured scripts, pipes, mail and webhooks.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Alerts, Config, Global, SecretUrl};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::fifo::{self, Fifo, PipeKind, States, ToPipe};
use super::mail::{self, Mail, Mailed};
use super::notification::{Category, Key, Keys, Notification, NotificationKind};
use super::queue::Queue;
use super::scripts::{PARALLEL, Scripts};
use super::unstartable::FailedStarts;
use super::webhook;
use crate::member::delivery::Delivery;

/// The minimum time between two starts of real-server or quorum scripts. Thousands of real servers
/// may change state at once.
const LVS_START_INTERVAL: Duration = Duration::from_millis(5);

/// Limits concurrent script starts, separately for VRRP and LVS. An instance's scripts can then
/// start even if all real-server scripts hang on a file server.
static VRRP_STARTING: Semaphore = Semaphore::const_new(PARALLEL);
static LVS_STARTING: Semaphore = Semaphore::const_new(PARALLEL);

/// The capacity of each queue of mails or webhook posts. When it is full, the oldest is dropped.
const QUEUE_CAPACITY: usize = 256;

pub(super) struct Sinks {
    vrrp: CategorySinks,
    lvs: CategorySinks,
    states: States,
    pipes: BTreeMap<PipeKind, Pipe>,
    /// Replaced pipes that are still shutting down, by path.
    leaving: BTreeMap<String, oneshot::Receiver<Infallible>>,
    /// No new pipe is opened, because its reader would take the lines of keepalived's reader.
    pub(super) leaves_pipes: bool,
    tasks: JoinSet<()>,
}

/// The queues and state for one category of events: VRRP or LVS.
struct CategorySinks {
    scripts: Scripts,
    delivery: Delivery,
    mails: Arc<Queue<Mail>>,
    mailed: Mailed,
    /// During a silence: the latest notification for each key, to be mailed afterwards.
    held: Option<BTreeMap<Key, Arc<Notification>>>,
    webhooks: BTreeMap<SecretUrl, Arc<Queue<Arc<Notification>>>>,
}

/// A handle to the task that writes to a pipe.
struct Pipe {
    settings: fifo::Settings,
    sender: mpsc::Sender<ToPipe>,
    /// Resolves when the task and its reader script have ended.
    gone: oneshot::Receiver<Infallible>,
}

impl Sinks {
    pub(super) fn new(delivery: &Delivery, failed_starts: &FailedStarts) -> Self {
        let mut tasks = JoinSet::new();
        let mut category = |apart, starting| {
            let mut scripts = Scripts::new(apart, starting);
            scripts.failed_starts = failed_starts.clone();
            CategorySinks::new(scripts, delivery.clone(), &mut tasks)
        };
        Self {
            vrrp: category(Duration::ZERO, &VRRP_STARTING),
            lvs: category(LVS_START_INTERVAL, &LVS_STARTING),
            states: States::default(),
            pipes: BTreeMap::new(),
            leaving: BTreeMap::new(),
            leaves_pipes: false,
            tasks,
        }
    }

    /// Waits until a script or task ends, or a script is due to start. Stays pending while idle.
    pub(super) async fn poll(&mut self) {
        tokio::select! {
            () = self.vrrp.scripts.poll() => {}
            () = self.lvs.scripts.poll() => {}
            Some(_) = self.tasks.join_next() => {}
        }
    }

    pub(super) fn next_hook_retry(&self) -> Option<Instant> {
        self.vrrp.scripts.retries.poll_timeout()
    }

    pub(super) fn retry_hooks(&mut self, is_open: impl Fn(&Key) -> bool) {
        self.vrrp.scripts.retry(is_open);
    }

    pub(super) fn failed_hooks(&self) -> BTreeMap<String, String> {
        self.vrrp.scripts.retries.failures()
    }

    pub(super) fn failed_scripts(&self) -> BTreeMap<String, String> {
        self.vrrp.scripts.failures.list().chain(self.lvs.scripts.failures.list()).collect()
    }

    /// The scripts that have failed since the last call.
    pub(super) fn take_failures(&mut self) -> impl Iterator<Item = (Key, String)> {
        self.vrrp.scripts.unrecorded.drain(..).chain(self.lvs.scripts.unrecorded.drain(..))
    }

    /// See [`Scripts::killed`]. A sync group's script counts for its first instance.
    pub(super) fn killed_scripts(&self, config: &Config) -> BTreeMap<String, String> {
        let named = self.vrrp.scripts.killed().filter_map(|(key, why)| {
            let instance = match key {
                Key::Instance(name) => name,
                Key::Group(name) => config.sync_groups.get(name)?.members.first()?,
                Key::Server(..) => return None,
            };
            Some((instance.clone(), why.clone()))
        });
        named.collect()
    }

    pub(super) async fn notify(&mut self, notification: Notification, global: &Global) {
        let notification = Arc::new(notification);
        let apart = match notification.key.category() {
            Category::Vrrp => &mut self.vrrp,
            Category::Lvs => &mut self.lvs,
        };
        apart.notify(&notification, global);
        self.states.handle_notification(&notification);
        for (which, pipe) in &self.pipes {
            if which.takes(&notification.key) {
                // This does not block for long: if the pipe is full, its task keeps a backlog.
                let _ = pipe.sender.send(ToPipe::Notification(notification.clone())).await;
            }
        }
    }

    /// Starts or ends a silence, which holds back only mail. Scripts, pipes and webhooks continue,
    /// since they may move addresses or fence a machine.
    pub(super) fn set_silenced(&mut self, is_silenced: bool, global: &Global) {
        for apart in [&mut self.vrrp, &mut self.lvs] {
            if is_silenced {
                apart.held.get_or_insert_default();
            } else if let Some(held) = apart.held.take() {
                held.values().for_each(|notification| apart.mail(notification, global));
            }
        }
    }

    /// Reconciles the sinks with the configuration, and forgets removed instances, groups and
    /// servers.
    pub(super) async fn reconcile(&mut self, config: &Arc<Config>, before: &Config) {
        let alerts = &config.global.alerts;
        let keys = Arc::new(Keys::new(config, before));
        self.states.retain(&keys);
        self.vrrp.reconcile(alerts, &keys, &mut self.tasks);
        self.lvs.reconcile(alerts, &keys, &mut self.tasks);
        self.reconcile_pipes(alerts).await;
        for pipe in self.pipes.values() {
            let _ = pipe.sender.send(ToPipe::Keys(keys.clone())).await;
        }
    }

    pub(super) async fn reconcile_pipes(&mut self, alerts: &Alerts) {
        // A path must never have two readers, even if the path moves from one FIFO setting to
        // another. So a new pipe waits until the old pipe at the same path has shut down.
        self.leaving.retain(|_, gone| gone.try_recv() == Err(TryRecvError::Empty));
        for (which, mut pipe) in std::mem::take(&mut self.pipes) {
            let settings = fifo::Settings::new(which, alerts);
            match settings {
                Some(settings) if settings == pipe.settings => {}
                Some(settings) if pipe.settings.can_keep_pipe_for(&settings) => {
                    pipe.settings = settings.clone();
                    let _ = pipe.sender.send(ToPipe::Settings(settings)).await;
                }
                Some(_) | None => {
                    let _ = pipe.sender.send(ToPipe::Shutdown).await;
                    self.leaving.insert(pipe.settings.path().to_owned(), pipe.gone);
                    continue;
                }
            }
            self.pipes.insert(which, pipe);
        }
        for which in PipeKind::EVERY {
            let Some(settings) = fifo::Settings::new(which, alerts) else { continue };
            if self.leaves_pipes || self.pipes.contains_key(&which) {
                continue;
            }
            let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
            let (going, gone) = oneshot::channel();
            let before = self.leaving.remove(settings.path());
            let fifo = Fifo::new(settings.clone(), self.states.of(which), before, going);
            self.tasks.spawn(fifo.run(receiver));
            self.pipes.insert(which, Pipe { settings, sender, gone });
        }
    }

    /// Waits until all notifications are delivered.
    pub(super) async fn finish(&mut self) {
        self.pipes.clear();
        self.vrrp.close();
        self.lvs.close();
        tokio::join!(self.vrrp.scripts.finish(), self.lvs.scripts.finish());
        while self.tasks.join_next().await.is_some() {}
    }
}

impl CategorySinks {
    fn new(scripts: Scripts, delivery: Delivery, tasks: &mut JoinSet<()>) -> Self {
        let mails = Queue::new("mail", QUEUE_CAPACITY);
        tasks.spawn(mail::run(mails.clone(), delivery.clone()));
        Self {
            scripts,
            delivery,
            mails,
            mailed: Mailed::default(),
            held: None,
            webhooks: BTreeMap::new(),
        }
    }

    fn notify(&mut self, notification: &Arc<Notification>, global: &Global) {
        self.scripts.handle_notification(notification, &global.alerts);
        let mut post = notification.clone();
        match &mut self.held {
            None => self.mail(notification, global),
            Some(held) => {
                hold(held, notification);
                if !self.webhooks.is_empty() {
                    post = Arc::new(notification.silenced());
                }
            }
        }
        for queue in self.webhooks.values() {
            queue.push(post.clone());
        }
    }

    fn mail(&mut self, notification: &Notification, global: &Global) {
        if let Some(mail) = self.mailed.compose(notification, global) {
            self.mails.push(mail);
        }
    }

    fn reconcile(&mut self, alerts: &Alerts, keys: &Arc<Keys>, tasks: &mut JoinSet<()>) {
        self.mailed.retain(keys);
        let removed = self.webhooks.extract_if(.., |url, _| !alerts.webhook.contains(url));
        removed.for_each(|(_, queue)| queue.close());
        for url in &alerts.webhook {
            if self.webhooks.contains_key(url) {
                continue;
            }
            let queue = Queue::new("webhook", QUEUE_CAPACITY);
            tasks.spawn(webhook::run(url.clone(), queue.clone(), self.delivery.clone()));
            self.webhooks.insert(url.clone(), queue);
        }
    }

    fn close(&mut self) {
        self.mails.close();
        for queue in self.webhooks.values() {
            queue.close();
        }
    }
}

/// Keeps a notification for mailing after the silence, if it will still be relevant then.
fn hold(held: &mut BTreeMap<Key, Arc<Notification>>, notification: &Arc<Notification>) {
    if notification.kind == NotificationKind::Transient {
        return;
    }
    let earlier = held.remove(&notification.key);
    // A real server has only two states, so a second change undoes the first.
    let is_undone = notification.key.category() == Category::Lvs
        && earlier.is_some_and(|earlier| earlier.state != notification.state);
    if notification.kind == NotificationKind::State && !is_undone {
        held.insert(notification.key.clone(), notification.clone());
    }
}
