//! Reads the numbers in tracked files whenever inotify reports a change.
//!
//! The watches are on directories, because a file may be missing or be replaced by a rename. All
//! watches are added again every second, which is cheap if a watch already exists. This catches
//! directories that were created or removed, and changed symbolic links.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use leasehold_model::TrackFile;
use leasehold_node_core::host::tracking::{content_warning, number};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, WatchDescriptor};
use tokio::sync::mpsc;

use super::Observed;

/// How often the watches are added again, in milliseconds.
const REWATCH: u16 = 1000;

/// How many bytes of a file keepalived reads.
const BYTES_MAX: u64 = 127;

/// By file: its number, and a warning if its content is not a clean number.
pub(super) type Readings = BTreeMap<String, (i64, Option<String>)>;

/// Reads `files` and sends their numbers, at once and on every change. Before the first read, each
/// file named in `first` gets its `init_file` value, if it has such a value.
///
/// Each round runs on a blocking thread. If a file server hangs, nothing else waits, and the files
/// keep their last numbers.
pub(super) async fn watch(
    task: u64,
    files: BTreeMap<String, TrackFile>,
    first: BTreeSet<String>,
    sender: mpsc::Sender<Observed>,
) {
    let begin = tokio::task::spawn_blocking(move || {
        let named = first.iter().filter_map(|name| files.get_key_value(name));
        named.for_each(initialise);
        let mut watches = Watches::open();
        watches.set(files.values());
        let values = read_all(&files, &Readings::new());
        (files, watches, values)
    });
    let Ok((mut files, mut watches, mut known)) = begin.await else { return };
    loop {
        let readings = known.clone();
        if sender.send(Observed::Files { task, readings }).await.is_err() {
            return;
        }
        let mut values = known.clone();
        while values == known {
            let round = tokio::task::spawn_blocking(move || {
                let named = watches.wait();
                let changed = watches.set(files.values()) || named;
                let values = if changed { read_all(&files, &values) } else { values };
                (files, watches, values)
            });
            let Ok(done) = round.await else { return };
            (files, watches, values) = done;
        }
        known = values;
    }
}

struct Watches {
    /// `None` if inotify is not available: files are then read once a second.
    inotify: Option<Inotify>,
    set: BTreeSet<WatchDescriptor>,
    /// The base names of the tracked files, for matching inotify events.
    names: BTreeSet<OsString>,
}

impl Watches {
    fn open() -> Self {
        let inotify =
            Inotify::init(InitFlags::IN_CLOEXEC | InitFlags::IN_NONBLOCK).inspect_err(|error| {
                tracing::warn!(
                    %error,
                    "inotify is unavailable, so tracked files are read once a second; raise \
                     fs.inotify.max_user_instances"
                );
            });
        Self { inotify: inotify.ok(), set: BTreeSet::new(), names: BTreeSet::new() }
    }

    /// Watches the files' current directories. Returns true if an event may have been missed,
    /// because the directories have changed or a watch could not be added.
    fn set<'a>(&mut self, files: impl Iterator<Item = &'a TrackFile>) -> bool {
        let Some(inotify) = &self.inotify else { return true };
        let mask = AddWatchFlags::IN_CLOSE_WRITE
            | AddWatchFlags::IN_CREATE
            | AddWatchFlags::IN_DELETE
            | AddWatchFlags::IN_MOVE
            | AddWatchFlags::IN_ONLYDIR;
        let mut set = BTreeSet::new();
        let mut missing = false;
        self.names.clear();
        for file in files {
            let written = PathBuf::from(&file.file);
            for path in [written.canonicalize().ok(), Some(written)].into_iter().flatten() {
                self.names.extend(path.file_name().map(ToOwned::to_owned));
                match path.parent().map(|folder| inotify.add_watch(folder, mask)) {
                    Some(Ok(watch)) => {
                        set.insert(watch);
                    }
                    // A missing directory has no file to read. If a watch fails for another reason,
                    // such as the inotify limit, the files are read in every round.
                    Some(Err(Errno::ENOENT | Errno::ENOTDIR)) | None => {}
                    Some(Err(_)) => missing = true,
                }
            }
        }
        for gone in self.set.difference(&set) {
            // Fails if the directory was deleted, which removes its watch too.
            let _ = inotify.rm_watch(*gone);
        }
        let has_changed = set != self.set;
        self.set = set;
        has_changed || missing
    }

    /// Waits up to a second for events. True if any may concern a tracked file.
    fn wait(&self) -> bool {
        let watched =
            self.inotify.as_ref().map(|inotify| PollFd::new(inotify.as_fd(), PollFlags::POLLIN));
        let mut watched: Vec<_> = watched.into_iter().collect();
        // An interruption only makes the round shorter.
        let _ = poll(&mut watched, REWATCH);
        let events = self.inotify.as_ref().and_then(|inotify| inotify.read_events().ok());
        events.iter().flatten().any(|event| match &event.name {
            Some(name) => self.names.contains(name),
            // The event queue overflowed, or a watched directory is gone.
            None => true,
        })
    }
}

/// Writes a file's initial value, like keepalived's `init_file`. Called once per file.
fn initialise((name, file): (&String, &TrackFile)) {
    let Some(value) = file.init else { return };
    let mut options = OpenOptions::new();
    options.write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).mode(0o644);
    let opened = if file.overwrite {
        options.create(true).truncate(true).open(&file.file)
    } else {
        options.create_new(true).open(&file.file)
    };
    match opened.and_then(|mut open| writeln!(open, "{value}")) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => {
            tracing::warn!(
                file = %name,
                path = %file.file,
                %error,
                "can't write the init_file value to a tracked file"
            );
        }
    }
}

/// A file that can't be read, or has no usable number, keeps its last number.
pub(super) fn read_all(files: &BTreeMap<String, TrackFile>, last: &Readings) -> Readings {
    let reading = |(name, file): (&String, &TrackFile)| {
        let last = last.get(name).cloned().unwrap_or_default();
        let now = read(Path::new(&file.file));
        let now = now.map(|text| (number(&text).unwrap_or(last.0), content_warning(&text)));
        (name.clone(), now.unwrap_or(last))
    };
    files.iter().map(reading).collect()
}

/// A missing file reads as empty. `None` on any other error.
fn read(path: &Path) -> Option<String> {
    let opened = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path);
    let mut text = Vec::new();
    match opened.and_then(|file| file.take(BYTES_MAX).read_to_end(&mut text)) {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::debug!(
                path = %path.display(),
                %error,
                "can't read a tracked file; keeping its last value"
            );
            return None;
        }
    }
    Some(String::from_utf8_lossy(&text).into_owned())
}
