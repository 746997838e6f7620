//! Shared test helpers: scripts, events, and pipes to read from.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Alerts, Epoch, Notify, Script};
use leasehold_node_core::host::notify::{Kind, State, Transition};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe::{OpenOptions, Receiver};
use tokio::time::timeout;

use crate::director::notify::notification::Notification;
use crate::director::notify::transition::Change;
use crate::support::script::fixtures::script_user;

/// A generous timeout for anything that is expected to happen.
pub(super) const LONG: Duration = Duration::from_secs(20);

pub(super) fn shell(text: &str) -> Script {
    Script {
        command: format!("/bin/sh -c '{text}' word"),
        user: Some(script_user().name),
        group: None,
    }
}

pub(super) fn notification(
    name: &str,
    state: State,
    epoch: u64,
    notify: &Notify,
) -> Arc<Notification> {
    Arc::new(change(name, state, epoch, notify).notification(&Alerts::default()))
}

pub(super) fn change(name: &str, state: State, epoch: u64, notify: &Notify) -> Change {
    Change {
        is_retried: false,
        transition: Transition {
            kind: Kind::Instance,
            name: name.to_owned(),
            state,
            priority: 100,
            epoch: Epoch(epoch),
            cause: "moved by an operator".to_owned(),
        },
        cluster: "c1".to_owned(),
        node: "ds1".to_owned(),
        vips: vec!["192.168.1.100".parse().unwrap(), "2001:db8::1".parse().unwrap()],
        unix_ms: 1_700_000_000_123,
        notify: notify.clone(),
        gone: false,
    }
}

/// A named pipe that scripts write lines to, and the test reads.
pub(super) struct Sink {
    path: PathBuf,
    lines: Lines<BufReader<Receiver>>,
}

impl Sink {
    pub(super) fn new(folder: &Path) -> Self {
        let path = folder.join("sink");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::from_bits_truncate(0o600)).unwrap();
        nix::unistd::chown(&path, Some(script_user().uid), Some(script_user().gid)).unwrap();
        Self { lines: lines_of(&path), path }
    }

    pub(super) fn path(&self) -> std::path::Display<'_> {
        self.path.display()
    }

    pub(super) async fn next(&mut self) -> String {
        next(&mut self.lines).await
    }
}

/// Opens a pipe for reading lines. It is opened for writing too, so it never reaches end of file.
pub(super) fn lines_of(path: &Path) -> Lines<BufReader<Receiver>> {
    let pipe = OpenOptions::new().read_write(true).open_receiver(path).unwrap();
    BufReader::new(pipe).lines()
}

pub(super) async fn next(lines: &mut Lines<BufReader<Receiver>>) -> String {
    let line = timeout(LONG, lines.next_line()).await.expect("no line was written");
    line.unwrap().expect("a pipe opened for writing too never ends")
}
