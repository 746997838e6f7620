//! Writes notifications to a named pipe, one line each, in order.
//!
//! A pipe that nobody reads fills up. The newest lines that don't fit are kept in a backlog;
//! dropped lines are counted and logged. If the daemon runs the reader script, it sends all current
//! states each time it restarts the script.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::Capability;
use leasehold_model::{Alerts, Backoff, Script};
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use nix::unistd::{Gid, Uid};
use tokio::net::unix::pipe::Sender;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Sink;
use super::notification::{Category, Key, Keys, Notification, NotificationKind, is_known};
use crate::support::script::{self, Ended, Job, RunAs};
use crate::support::wake;

/// How long a new reader script waits for the previous reader script, if that script could not be
/// killed at once. A script that was still starting needs all the steps of its termination too.
const GONE_WITHIN: Duration = script::TERMINATED_WITHIN.saturating_add(Duration::from_secs(1));

/// The number of lines that are kept while the pipe is full, in addition to the pipe's own 64 KiB.
pub(super) const BACKLOG: usize = 4096;

/// The delay between two attempts to create and open the pipe.
const REOPEN_AFTER: Duration = Duration::from_secs(5);

/// The delay before a reader is restarted. The delay doubles with each restart. It is reset once a
/// reader has run for longer than the maximum delay.
const RESTART: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// Limits concurrent starts of readers. Other scripts have their own semaphores, so their hung
/// starts can't delay a pipe.
static STARTING: Semaphore = Semaphore::const_new(64);

/// The timeout of the reader script: effectively none, but a `Job` needs a value.
const FOR_EVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Identifies a pipe by the setting that configures it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PipeKind {
    /// `notify_fifo`, which gets everything.
    All,
    /// `vrrp_notify_fifo` or `lvs_notify_fifo`.
    Of(Category),
    /// `vrrp_notify_fifo` and `lvs_notify_fifo`, when both name the same path.
    Both,
}

impl PipeKind {
    pub(super) const EVERY: [Self; 4] =
        [Self::All, Self::Of(Category::Vrrp), Self::Of(Category::Lvs), Self::Both];

    fn name(self) -> &'static str {
        match self {
            Self::All => "notify_fifo",
            Self::Of(Category::Vrrp) => "vrrp_notify_fifo",
            Self::Of(Category::Lvs) => "lvs_notify_fifo",
            Self::Both => "vrrp_notify_fifo and lvs_notify_fifo",
        }
    }

    pub(super) fn takes(self, key: &Key) -> bool {
        match self {
            Self::All | Self::Both => true,
            Self::Of(field) => field == key.category(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    kind: PipeKind,
    path: String,
    script: Option<Script>,
    /// See [`Alerts::of_scripts`].
    defaults: Box<Alerts>,
}

impl Settings {
    /// Returns `None` if this pipe is not configured.
    pub(super) fn new(which: PipeKind, alerts: &Alerts) -> Option<Self> {
        let vrrp = &alerts.vrrp_notify_fifo;
        let lvs = &alerts.lvs_notify_fifo;
        let is_same_path = vrrp.is_some() && vrrp == lvs;
        let (path, script) = match which {
            PipeKind::All => (&alerts.notify_fifo, &alerts.notify_fifo_script),
            PipeKind::Of(_) if is_same_path => return None,
            PipeKind::Of(Category::Vrrp) => (vrrp, &alerts.vrrp_notify_fifo_script),
            PipeKind::Of(Category::Lvs) => (lvs, &alerts.lvs_notify_fifo_script),
            PipeKind::Both if !is_same_path => return None,
            PipeKind::Both if alerts.vrrp_notify_fifo_script.is_some() => {
                (vrrp, &alerts.vrrp_notify_fifo_script)
            }
            PipeKind::Both => (lvs, &alerts.lvs_notify_fifo_script),
        };
        Some(Self {
            kind: which,
            path: path.clone()?,
            script: script.clone(),
            defaults: Box::new(alerts.of_scripts()),
        })
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// Whether the open pipe can be kept under the new settings, without sending all states again.
    /// True if there is no reader script, and only the scripts' defaults differ.
    pub(super) fn can_keep_pipe_for(&self, new: &Self) -> bool {
        let owned = Self { defaults: new.defaults.clone(), ..self.clone() };
        owned == *new && self.script.is_none()
    }

    fn reader(&self) -> Option<Job> {
        match Job::new(self.script.as_ref()?, &self.defaults, Vec::new(), FOR_EVER) {
            Ok(mut job) => {
                job.is_patient = true;
                job.argv.push(self.path.clone());
                Some(job)
            }
            Err(error) => {
                tracing::error!("{}_script: {error}", self.kind.name());
                None
            }
        }
    }
}

/// The current states: the last state line for each key.
#[derive(Clone, Debug, Default)]
pub(super) struct States {
    lines: BTreeMap<Key, String>,
    /// The keys whose state is remembered. `None` means all.
    keys: Option<Arc<Keys>>,
}

impl States {
    pub(super) fn handle_notification(&mut self, notification: &Notification) {
        match notification.kind {
            NotificationKind::State if is_known(self.keys.as_deref(), &notification.key) => {
                self.lines.insert(notification.key.clone(), notification.line.clone());
            }
            NotificationKind::Transient => {}
            NotificationKind::State | NotificationKind::Removed => {
                drop(self.lines.remove(&notification.key))
            }
        }
    }

    /// Forgets the states of instances, groups and servers that were removed from the
    /// configuration.
    pub(super) fn retain(&mut self, keys: &Arc<Keys>) {
        for key in &keys.gone {
            self.lines.remove(key);
        }
        self.keys = Some(keys.clone());
    }

    /// The states that the pipe `which` receives.
    pub(super) fn of(&self, which: PipeKind) -> Self {
        let mine = self.lines.iter().filter(|(key, _)| which.takes(key));
        let lines = mine.map(|(key, line)| (key.clone(), line.clone())).collect();
        Self { lines, keys: self.keys.clone() }
    }

    pub(super) fn lines(&self) -> VecDeque<String> {
        self.lines.values().map(|line| format!("{line}\n")).collect()
    }
}

/// Messages to a pipe's task.
pub(super) enum ToPipe {
    Notification(Arc<Notification>),
    /// The configuration changed. Carries the configured instances, groups and servers.
    Keys(Arc<Keys>),
    /// Only the scripts' defaults changed. Sent only to a pipe without a reader script.
    Settings(Settings),
    /// The pipe is being replaced: its reader is killed and its backlog discarded.
    Shutdown,
}

pub(super) struct Fifo {
    settings: Settings,
    states: States,
    backlog: VecDeque<String>,
    dropped: u64,
    pipe: Option<Sender>,
    open_at: Instant,
    opening: JoinSet<io::Result<OwnedFd>>,
    /// Resolves when the previous `Fifo` at this path has shut down. Until then, its reader script
    /// would consume the lines meant for the new reader.
    before: Option<oneshot::Receiver<Infallible>>,
    /// Dropping this sender lets the next `Fifo` at the same path start.
    _gone: oneshot::Sender<Infallible>,
    /// Dropping this kills the reader.
    leave: Option<oneshot::Sender<Infallible>>,
    reader: JoinSet<Ended>,
    read_from: Option<Instant>,
    started: Instant,
    restarts: u32,
}

impl Fifo {
    /// The new pipe waits until `before` resolves, and then starts by writing all current states.
    pub(super) fn new(
        settings: Settings,
        states: States,
        before: Option<oneshot::Receiver<Infallible>>,
        gone: oneshot::Sender<Infallible>,
    ) -> Self {
        Self {
            before,
            _gone: gone,
            leave: None,
            settings,
            backlog: states.lines(),
            states,
            dropped: 0,
            pipe: None,
            open_at: Instant::now(),
            opening: JoinSet::new(),
            reader: JoinSet::new(),
            read_from: None,
            started: Instant::now(),
            restarts: 0,
        }
    }

    /// Runs until the channel is closed, the backlog is written, and the reader script has exited.
    pub(super) async fn run(mut self, mut messages: mpsc::Receiver<ToPipe>) {
        let mut ended = false;
        loop {
            self.write();
            // A pipe that still waits for the previous reader will be opened later, so keep its
            // backlog.
            let nobody = self.pipe.is_none() && self.before.is_none();
            if ended && (self.backlog.is_empty() || nobody) {
                break;
            }
            tokio::select! {
                message = messages.recv(), if !ended => match message {
                    Some(ToPipe::Notification(notification)) => {
                        self.states.handle_notification(&notification);
                        self.keep(format!("{}\n", notification.line));
                    }
                    Some(ToPipe::Keys(keys)) => self.states.retain(&keys),
                    Some(ToPipe::Settings(settings)) => self.settings = settings,
                    Some(ToPipe::Shutdown) => return self.leave().await,
                    None => ended = true,
                },
                () = gone(&mut self.before) => {}
                () = writable(self.pipe.as_ref(), &self.backlog) => {}
                () = tokio::time::sleep_until(self.open_at), if self.is_closed() => self.open(),
                Some(opened) = self.opening.join_next() => {
                    let opened = opened.unwrap_or_else(|error| Err(io::Error::other(error)));
                    self.handle_opened(opened);
                }
                () = wake::at(self.read_from) => self.start_reader(),
                Some(end) = self.reader.join_next() => self.handle_reader_end(end.ok()),
            }
        }
        if !self.backlog.is_empty() {
            tracing::warn!(
                "{}: the pipe was closed with unwritten notifications ({} lost)",
                self.settings.path,
                self.backlog.len()
            );
        }
        // Close the pipe, so that the reader script reaches the end of the file and exits.
        self.pipe = None;
        while self.reader.join_next().await.is_some() {}
    }

    fn is_closed(&self) -> bool {
        self.pipe.is_none() && self.opening.is_empty() && self.before.is_none()
    }

    /// Kills the reader script, and waits until it and any previous reader have exited.
    async fn leave(mut self) {
        self.leave = None;
        if let Some(before) = self.before.take() {
            drop(before.await);
        }
        while self.reader.join_next().await.is_some() {}
    }

    fn keep(&mut self, line: String) {
        self.backlog.push_back(line);
        // Write before checking the limit, so that a burst drops no lines that fit into the pipe.
        self.write();
        // Raise the limit if there are many states, so that they can all be sent.
        if self.backlog.len() > BACKLOG.max(2 * self.states.lines.len()) {
            self.backlog.pop_front();
            self.dropped += 1;
            Sink::Queue.failed();
            // Log at growing intervals, or a pipe without a reader would flood the log.
            if self.dropped.is_power_of_two() {
                tracing::warn!(
                    dropped = self.dropped,
                    "{}: the pipe is not being read, so the oldest notifications are dropped",
                    self.settings.path
                );
            }
        }
    }

    /// Writes lines until the pipe is full. A line is shorter than `PIPE_BUF`, so it is written
    /// completely or not at all (pipe(7)).
    fn write(&mut self) {
        let Some(pipe) = &self.pipe else { return };
        while let Some(line) = self.backlog.front() {
            match pipe.try_write(line.as_bytes()) {
                Ok(_) => drop(self.backlog.pop_front()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) => {
                    Sink::Fifo.failed();
                    tracing::error!(
                        "can't write to {}: {error}; reopening the pipe",
                        self.settings.path
                    );
                    self.pipe = None;
                    self.open_at = Instant::now() + REOPEN_AFTER;
                    return;
                }
            }
        }
    }

    /// Opens the pipe on a background thread, since the file system may hang.
    fn open(&mut self) {
        let path = self.settings.path.clone();
        let Alerts { script_user, script_group, .. } = &*self.settings.defaults;
        let owner = RunAs { user: script_user.clone(), group: script_group.clone() };
        self.opening.spawn_blocking(move || open(Path::new(&path), &owner));
    }

    fn handle_opened(&mut self, opened: io::Result<OwnedFd>) {
        match opened.and_then(|pipe| Sender::from_file(File::from(pipe))) {
            Ok(pipe) => {
                self.pipe = Some(pipe);
                if self.reader.is_empty() && self.settings.script.is_some() {
                    self.read_from = Some(Instant::now());
                }
            }
            Err(error) => {
                Sink::Fifo.failed();
                tracing::error!(
                    "can't open {} {}: {error}",
                    self.settings.kind.name(),
                    self.settings.path
                );
                self.open_at = Instant::now() + REOPEN_AFTER;
            }
        }
    }

    fn start_reader(&mut self) {
        self.read_from = None;
        self.started = Instant::now();
        if let Some(job) = self.settings.reader() {
            let (leave, left) = oneshot::channel();
            self.leave = Some(leave);
            self.reader.spawn(async move {
                // Nothing is ever sent on this channel: it resolves when the sender is dropped.
                let over = async { drop(left.await) };
                let result = script::run_until(job, &STARTING, over).await;
                // If the reader was still starting, wait until it is gone. Otherwise it could
                // consume the next reader's lines.
                if let Some(left) = result.leftover {
                    let _ = tokio::time::timeout(GONE_WITHIN, left).await;
                }
                result.ended
            });
        }
    }

    fn handle_reader_end(&mut self, ended: Option<Ended>) {
        if self.started.elapsed() > RESTART.longest {
            self.restarts = 0;
        }
        let pause = RESTART.delay(self.restarts);
        let ended = ended.map_or_else(|| "ended".to_owned(), |ended| ended.to_string());
        tracing::warn!(
            "{}_script {ended}; restarting it in {:?}",
            self.settings.kind.name(),
            pause
        );
        self.read_from = Some(Instant::now() + pause);
        self.restarts += 1;
        // A restarted reader has lost its state, so replace the backlog with all current states.
        self.backlog = self.states.lines();
    }
}

/// Resolves when the previous `Fifo` has shut down, and clears `before`.
async fn gone(before: &mut Option<oneshot::Receiver<Infallible>>) {
    match before {
        Some(left) => drop(left.await),
        None => std::future::pending().await,
    }
    *before = None;
}

async fn writable(pipe: Option<&Sender>, backlog: &VecDeque<String>) {
    match pipe {
        // Ignore errors here: the next write reports them.
        Some(pipe) if !backlog.is_empty() => drop(pipe.writable().await),
        Some(_) | None => std::future::pending().await,
    }
}

/// Opens the pipe. A missing pipe is created first, and belongs to the scripts' user. The pipe is
/// opened for reading too, so that writes succeed even without a reader.
fn open(path: &Path, owner: &RunAs) -> io::Result<OwnedFd> {
    match nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR) {
        Ok(()) => {
            let (user, group): (Uid, Gid) =
                script::ids(owner).map_err(|error| io::Error::other(error.to_string()))?;
            if user != Uid::effective()
                && let Err(missing) =
                    Capability::require(&[Capability::CHOWN, Capability::DAC_OVERRIDE])
            {
                std::fs::remove_file(path)?;
                return Err(io::Error::other(missing));
            }
            nix::unistd::fchownat(
                nix::fcntl::AT_FDCWD,
                path,
                Some(user),
                Some(group),
                nix::fcntl::AtFlags::AT_SYMLINK_NOFOLLOW,
            )?;
        }
        Err(nix::Error::EEXIST) => {}
        Err(error) => return Err(error.into()),
    }
    let flags = OFlag::O_RDWR | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW;
    let pipe = nix::fcntl::open(path, flags, Mode::empty())?;
    let file = File::from(pipe);
    let found = file.metadata()?;
    if !found.file_type().is_fifo() {
        return Err(io::Error::other(
            "the path exists but is not a named pipe; remove it or choose another path",
        ));
    }
    let user = script::ids(owner).map_or(Uid::from_raw(0), |(user, _)| user);
    let is_foreign = found.uid() != 0 && found.uid() != user.as_raw();
    if is_foreign || found.mode() & 0o022 != 0 {
        return Err(io::Error::other(
            "the pipe exists and other users can write to it; remove it or choose a path in a \
             directory owned by root",
        ));
    }
    Ok(file.into())
}
