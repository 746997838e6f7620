//! Tracks whether the log in the page cache is also on the disk.
//!
//! After a failed sync, Linux marks the unwritten pages clean: reads return them, later syncs
//! succeed, and a power cut loses them. A process that opens the file cannot detect this.
//!
//! So before any write, a marker file beside the log durably marks the log as in use. The marker is
//! cleared only when the log is closed and every sync has succeeded. If the marker is still set at
//! startup, the whole log is rewritten first. After a reboot, the rewrite is unnecessary but
//! harmless. It cannot be skipped, because a container restart looks like a reboot but keeps the
//! page cache.
//!
//! The marker file is locked for as long as the log is open.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::ops::Bound;
use std::os::unix::fs::{FileExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use redb::StorageBackend;
use redb::backends::{FileBackend, InMemoryBackend};

use super::disk_reserve;
use super::error::EngineError;
use super::open::remove;

const NAME: &str = "synced";
/// The two marker texts have the same length, so that each overwrites the other completely.
const YES: &str = "yes\n";
const NO: &str = "no!\n";

/// A log that is locked against other processes.
#[derive(Debug)]
pub(super) struct LockedLog {
    path: PathBuf,
    marker: File,
}

impl LockedLog {
    pub(super) fn new(path: &Path) -> Result<LockedLog, EngineError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let note = options.open(path.with_file_name(NAME))?;
        lock(&note)?;
        Ok(LockedLog { path: path.to_owned(), marker: note })
    }

    /// Whether the log may have been left without a clean close.
    pub(super) fn is_in_doubt(&self) -> bool {
        !std::fs::read_to_string(self.path.with_file_name(NAME)).is_ok_and(|text| text == YES)
    }

    /// The log's contents, as the page cache has them.
    pub(super) fn bytes(&self) -> Result<Vec<u8>, EngineError> {
        // Read the bytes instead of copying the file. `copy_file_range` might just share the blocks
        // on disk, and write nothing.
        std::fs::read(&self.path).map_err(EngineError::from)
    }

    /// Replaces the log with a durable copy of `bytes`.
    pub(super) fn rewrite(&self, bytes: &[u8]) -> Result<(), EngineError> {
        let path = self.path.display();
        tracing::info!(
            "{path}: rewriting the Raft log, because it was not closed cleanly and may not be \
             completely on disk"
        );
        let unfinished = self.path.with_added_extension("new");
        let renewed = self.replace(&unfinished, bytes);
        if renewed.is_err() {
            // Free the partial file's space if possible, and report the original error.
            let _ = remove(&unfinished);
        }
        renewed
    }

    fn replace(&self, unfinished: &Path, bytes: &[u8]) -> Result<(), EngineError> {
        let from = OpenOptions::new().read(true).write(true).open(&self.path)?;
        // Lock the log too, because older versions do not lock the marker file.
        lock(&from)?;
        let allocated = disk_reserve::allocated(&from);
        disk_reserve::release(&from)?;
        let mut to = File::create(unfinished)?;
        let owner = from.metadata()?;
        fchown(&to, Some(owner.uid()), Some(owner.gid()))?;
        to.set_permissions(owner.permissions())?;
        to.write_all(bytes)?;
        to.sync_all()?;
        std::fs::rename(unfinished, &self.path)?;
        drop(from);
        disk_reserve::reclaim(&to, allocated);
        sync_directory(&self.path).map_err(EngineError::from)
    }

    /// Opens the log for writing.
    pub(super) fn open(self) -> Result<TrackedFile, EngineError> {
        remove(&self.path.with_added_extension("new"))?;
        self.write_marker(NO)?;
        let file = OpenOptions::new().read(true).write(true).open(&self.path)?;
        TrackedFile::new(file, self)
    }

    /// Creates the log and opens it for writing.
    pub(super) fn create(self) -> Result<TrackedFile, EngineError> {
        self.write_marker(NO)?;
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create_new(true).open(&self.path)?;
        TrackedFile::new(file, self)
    }

    fn write_marker(&self, text: &str) -> io::Result<()> {
        self.marker.write_all_at(text.as_bytes(), 0)?;
        self.marker.set_len(text.len() as u64)?;
        self.marker.sync_all()?;
        // The marker file may be new, so sync its directory entry too.
        sync_directory(&self.path)
    }
}

/// Reads the log for inspection: nothing is created or changed on the disk.
pub(super) fn read_log(path: &Path) -> Result<Vec<u8>, EngineError> {
    let note = match File::open(path.with_file_name(NAME)) {
        Ok(note) => Some(note),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error.into()),
    };
    note.as_ref().map_or(Ok(()), lock)?;
    std::fs::read(path).map_err(EngineError::from)
}

/// An in-memory redb backend with a copy of `bytes`.
pub(super) fn in_memory(bytes: &[u8]) -> Result<InMemoryBackend, EngineError> {
    let copy = InMemoryBackend::new();
    copy.set_len(bytes.len() as u64)?;
    copy.write(0, bytes)?;
    Ok(copy)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path.parent().ok_or(io::ErrorKind::InvalidInput)?)?.sync_all()
}

fn lock(file: &File) -> Result<(), EngineError> {
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => EngineError::InUse,
        TryLockError::Error(error) => error.into(),
    })
}

/// A redb backend for the log file. It records whether any write or sync has failed.
#[derive(Debug)]
pub(super) struct TrackedFile {
    file: FileBackend,
    /// A second handle on the file, for reserving space.
    reserved: File,
    locked: LockedLog,
    failed: AtomicBool,
}

impl TrackedFile {
    fn new(file: File, held: LockedLog) -> Result<TrackedFile, EngineError> {
        let reserved = file.try_clone()?;
        Ok(TrackedFile {
            file: FileBackend::new(file)?,
            reserved,
            locked: held,
            failed: false.into(),
        })
    }

    fn track<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if result.is_err() {
            self.failed.store(true, Ordering::SeqCst);
        }
        result
    }

    /// Marks the log as closed cleanly if no write or sync failed. If the marking itself fails, the
    /// log stays marked as in use, and the next start rewrites the log.
    fn mark_clean(&self) -> io::Result<()> {
        if self.failed.load(Ordering::SeqCst) {
            return Ok(());
        }
        self.track(self.file.sync_data())?;
        self.locked.write_marker(YES)
    }
}

impl StorageBackend for TrackedFile {
    fn set_len(&self, len: u64) -> io::Result<()> {
        let allocated = disk_reserve::allocated(&self.reserved);
        self.track(self.file.set_len(len))?;
        disk_reserve::reclaim(&self.reserved, allocated);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.track(self.file.write(offset, data))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.track(self.file.sync_data())
    }

    /// redb calls this once, after all other calls.
    fn close(&self) -> io::Result<()> {
        let settled = self.mark_clean();
        self.file.close().and(settled)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read(offset, out)
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Lock<bool> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Lock<bool> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Lock<()> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Lock<()> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Lock<()> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Lock<bool> {
        self.file.query_lock_range(start, end)
    }
}

type Lock<T> = Result<T, redb::BackendError>;
