//! Opens and validates a store.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use leasehold_raft_core::state::State;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::engine::{Engine, Meta, Op};
use super::error::{EngineError, StoreError};
use super::frame::{self, FIRST, FrameError};
use super::log::{LogCache, LogStore, Tail};
use super::machine::StateMachine;
use super::mark::Mark;
use super::redb::RedbEngine;
use super::snapshot::{Content, SnapshotFile};
use crate::{Entry, LogId, SnapshotMeta};

pub(super) const SUBDIRECTORY: &str = "raft";
/// The log of older versions that were configured to use sled.
const SLED: &str = "log.sled";
/// How many entries are checked at a time.
const CHECK: u64 = 16;

/// A store, ready for openraft.
pub struct Opened {
    pub log: LogStore,
    pub state_machine: StateMachine,
    /// The applied state. Until openraft has started, this is the state of the last snapshot.
    pub state: watch::Receiver<Arc<State>>,
}

/// Opens the store in `dir`, and creates it if there is none.
pub fn open(dir: &Path) -> Result<Opened, StoreError> {
    if !exists(dir)? {
        create(dir)?;
    }
    open_existing(dir)
}

/// Opens the store in `dir`. Fails if there is none.
pub fn open_existing(dir: &Path) -> Result<Opened, StoreError> {
    open_with(dir, |path, content, marked| {
        sync_directories(dir)?;
        let mut refused = None;
        let opened = RedbEngine::open_where(path, |copy| {
            validate(copy, path, content, marked).map(drop).map_err(|error| {
                let what = error.to_string();
                refused = Some(error.advise_reboot());
                EngineError::Corrupt(what)
            })
        });
        opened.map_err(|error| {
            refused.unwrap_or_else(|| StoreError::engine(path, "open the Raft log")(error))
        })
    })
}

/// Opens the store for inspection, without changing the log.
pub(super) fn open_read_only(dir: &Path) -> Result<Opened, StoreError> {
    open_with(dir, |path, _, _| {
        RedbEngine::open_read_only(path).map_err(StoreError::engine(path, "read the Raft log"))
    })
}

fn open_with(
    dir: &Path,
    open: impl FnOnce(&Path, Option<&Content>, Option<u64>) -> Result<RedbEngine, StoreError>,
) -> Result<Opened, StoreError> {
    if !exists(dir)? {
        return Err(StoreError::Missing { dir: dir.to_owned() });
    }
    let root = dir.join(SUBDIRECTORY);
    let path = log_path(&root);
    let (file, content) = SnapshotFile::open(&root)?;
    let (mark, marked) = Mark::open(&root).map_err(StoreError::io(&root, "open the mark file"))?;
    let engine = open(&path, content.as_ref(), marked)?;
    let known = validate(&engine, &path, content.as_ref(), marked)?;
    let log = LogStore::start(Box::new(engine), path.clone(), mark, known)
        .map_err(StoreError::io(&path, "start the log writer thread"))?;
    let (state_machine, state) = StateMachine::start(file, content);
    Ok(Opened { log, state_machine, state })
}

/// Checks the whole log, and compares it with the snapshot and the mark.
fn validate(
    engine: &RedbEngine,
    path: &Path,
    content: Option<&Content>,
    marked: Option<u64>,
) -> Result<LogCache, StoreError> {
    let known = check(engine, path, content)?;
    if let Some(marked) = marked
        && known.written < marked
    {
        let written = known.written;
        return Err(StoreError::damaged(
            path,
            format!("the log ends at write {written}, but write {marked} had been completed"),
        ));
    }
    Ok(known)
}

/// Opens a store on a simulated disk. The log is on `engine`, and the other files are in `dir`. The
/// log is written only while the returned task is polled. A new engine gives an empty store.
pub fn open_on(
    mut engine: Box<dyn Engine>,
    dir: &Path,
) -> Result<(Opened, impl Future<Output = ()> + Send + use<>), StoreError> {
    let root = dir.join(SUBDIRECTORY);
    fs::create_dir_all(&root).map_err(StoreError::io(&root, "create the store"))?;
    let path = log_path(&root);
    let fresh = engine.meta(Meta::Format).and_then(|format| match format {
        Some(_) => Ok(()),
        None => {
            let format = frame::encode(&FIRST).map_err(io::Error::from)?;
            engine.write(&[Op::Put(Meta::Format, format)])
        }
    });
    fresh.map_err(StoreError::engine(&path, "create the store"))?;
    let (file, content) = SnapshotFile::open(&root)?;
    let known = check(engine.as_ref(), &path, content.as_ref())?;
    let (mark, _) = Mark::open(&root).map_err(StoreError::io(&root, "open the mark file"))?;
    let (log, task) = LogStore::with_task(engine, path, mark, known);
    let (state_machine, state) = StateMachine::start(file, content);
    Ok((Opened { log, state_machine, state }, task))
}

/// Whether this data directory has a store. Fails if it has a sled log, or a snapshot without a
/// log.
pub fn exists(dir: &Path) -> Result<bool, StoreError> {
    let root = dir.join(SUBDIRECTORY);
    let is_there =
        |path: &Path| path.try_exists().map_err(StoreError::io(path, "check for the Raft log"));
    // Refuse even if a redb log exists too, because it is unknown which log is newer.
    let sled = root.join(SLED);
    if is_there(&sled)? {
        return Err(StoreError::Sled { path: sled });
    }
    let found = is_there(&log_path(&root))?;
    if !found && is_there(&SnapshotFile::path_in(&root))? {
        return Err(StoreError::damaged(&root, "a snapshot exists, but the log is missing"));
    }
    Ok(found)
}

pub(super) fn log_path(root: &Path) -> PathBuf {
    root.join("log.redb")
}

/// Creates an empty store and returns its directory. The log is built under a temporary name and
/// then renamed, so that a crash leaves nothing that looks damaged.
pub(super) fn create(dir: &Path) -> Result<PathBuf, StoreError> {
    let root = dir.join(SUBDIRECTORY);
    let path = log_path(&root);
    let unfinished = path.with_added_extension("new");
    let io = |path: &Path| StoreError::io(path, "create the store");
    DirBuilder::new().recursive(true).mode(0o700).create(&root).map_err(io(&root))?;
    remove(&unfinished).map_err(io(&unfinished))?;
    let made = RedbEngine::create(&unfinished).and_then(|mut engine| {
        let format = frame::encode(&FIRST).map_err(io::Error::from)?;
        engine.write(&[Op::Put(Meta::Format, format)])
    });
    made.map_err(StoreError::engine(&unfinished, "create the store"))?;
    fs::rename(&unfinished, &path).map_err(io(&path))?;
    sync_directories(dir)?;
    Ok(root)
}

/// Syncs the store's directory, the data directory and the data directory's parent. If a power cut
/// lost a new directory entry, the node would forget its vote. Runs at every start, because the
/// process that created the store may have died before syncing.
fn sync_directories(dir: &Path) -> Result<(), StoreError> {
    let io = |path: &Path| StoreError::io(path, "sync the directory");
    let whole = dir.canonicalize().map_err(io(dir))?;
    let device = |path: &Path| fs::metadata(path).map(|meta| meta.dev()).map_err(io(path));
    let parent = match whole.parent() {
        // Skip the parent of a mount point, whose directory entry cannot be new.
        Some(parent) if device(parent)? == device(&whole)? => Some(parent),
        Some(_) | None => None,
    };
    for dir in [dir.join(SUBDIRECTORY).as_path(), dir].into_iter().chain(parent) {
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(io(dir))?;
    }
    Ok(())
}

pub(super) fn remove(unfinished: &Path) -> io::Result<()> {
    fs::remove_file(unfinished).or_else(|error| match error.kind() == io::ErrorKind::NotFound {
        true => Ok(()),
        false => Err(error),
    })
}

/// Opens the engine of an existing store.
pub(super) fn open_engine(path: &Path) -> Result<RedbEngine, StoreError> {
    RedbEngine::open(path).map_err(StoreError::engine(path, "open the Raft log"))
}

/// Reads and checks the whole log, so that damage is found at startup and not during an election.
fn check(
    engine: &dyn Engine,
    path: &Path,
    content: Option<&Content>,
) -> Result<LogCache, StoreError> {
    let checked = LogValidator { engine, path };
    let Some(_) = checked.meta::<u8>(Meta::Format)? else {
        return Err(StoreError::damaged(path, "the format record is missing"));
    };
    let purged = checked.meta(Meta::Purged)?;
    let mut sizes = BTreeMap::new();
    let known = LogCache {
        vote: checked.meta(Meta::Vote)?,
        committed: checked.meta::<Option<LogId>>(Meta::Committed)?.flatten(),
        purged,
        last: checked.log(purged, &mut sizes)?,
        sizes,
        written: checked.meta(Meta::Batch)?.unwrap_or(0),
        tail: Tail::default(),
    };
    let snapshot = content.and_then(|content| content.meta.last_log_id);
    if known.purged > snapshot {
        return Err(StoreError::damaged(
            path,
            format!(
                "the log begins after {}, but the snapshot ends at {}",
                show(known.purged),
                show(snapshot)
            ),
        ));
    }
    if known.committed > known.last.max(snapshot) {
        return Err(StoreError::damaged(
            path,
            format!(
                "the log ends at {}, but the last committed entry is {}",
                show(known.last),
                show(known.committed)
            ),
        ));
    }
    if let Some(content) = content
        && content.state.applied != applied(&content.meta)
    {
        return Err(StoreError::damaged(
            path,
            "the snapshot's state does not match its last log index",
        ));
    }
    Ok(known)
}

fn applied(meta: &SnapshotMeta) -> u64 {
    meta.last_log_id.map_or(0, |last| last.index)
}

fn show(id: Option<LogId>) -> String {
    id.map_or_else(
        || "(no entry)".to_owned(),
        |id| format!("entry {} of term {}", id.index, id.leader_id.term),
    )
}

struct LogValidator<'a> {
    engine: &'a dyn Engine,
    path: &'a Path,
}

impl LogValidator<'_> {
    fn meta<T: DeserializeOwned>(&self, key: Meta) -> Result<Option<T>, StoreError> {
        let record =
            self.engine.meta(key).map_err(StoreError::engine(self.path, "read the Raft log"))?;
        let name = key.name();
        record.map(|record| self.decode(&record, || format!("the {name} record"))).transpose()
    }

    /// Checks that the log has no gaps or damaged entries, and fills in `sizes`. Returns the last
    /// entry's id.
    fn log(
        &self,
        purged: Option<LogId>,
        sizes: &mut BTreeMap<u64, usize>,
    ) -> Result<Option<LogId>, StoreError> {
        let action = "read the Raft log";
        let engine = |error| StoreError::engine(self.path, action)(error);
        let mut last = purged;
        let Some((first, end)) = self.engine.bounds().map_err(engine)? else {
            return Ok(last);
        };
        let mut from = first;
        while from <= end {
            let to = end.saturating_add(1).min(from.saturating_add(CHECK));
            for (index, record) in self.engine.read(from, to).map_err(engine)? {
                let expected = last.map_or(0, |last| last.index + 1);
                if index != expected {
                    return Err(self.damaged(format!(
                        "the log has a gap: expected entry {expected}, found entry {index}"
                    )));
                }
                let entry: Entry = self.decode(&record, || format!("entry {index}"))?;
                if entry.log_id.index != index || Some(entry.log_id) < last {
                    let id = show(Some(entry.log_id));
                    return Err(self.damaged(format!("the record at index {index} contains {id}")));
                }
                sizes.insert(index, record.len());
                last = Some(entry.log_id);
            }
            from = to;
        }
        if last.is_none_or(|last| last.index != end) {
            return Err(self.damaged(format!("the log's last entry, {end}, is missing")));
        }
        Ok(last)
    }

    fn decode<T: DeserializeOwned>(
        &self,
        record: &[u8],
        name: impl Fn() -> String,
    ) -> Result<T, StoreError> {
        frame::decode(record).map_err(|broken| match broken {
            FrameError::Version(_) => {
                StoreError::newer(self.path, format!("{} has {broken}", name()))
            }
            FrameError::Damaged(what) => self.damaged(format!("{}: {what}", name())),
        })
    }

    fn damaged(&self, what: String) -> StoreError {
        StoreError::damaged(self.path, what)
    }
}
