//! The FUSE layer: an in-memory file system that can delay, fail or lose writes and syncs.
//!
//! Programs use the FUSE mount like any other file system. Files bypass the kernel's page cache, so
//! that after a power cut the cache cannot serve data that the disk has lost.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fuser::{BackgroundSession, Config, MountOption, SessionACL};
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};

use super::image::{Image, Ino};
use super::serve::FuseHandler;
use crate::{LabError, Result, until};

pub use super::image::Unsynced;

/// How long to wait for the next sync. A daemon under a constant write load syncs well within this
/// time.
const NEXT_SYNC_WITHIN: Duration = Duration::from_secs(2);

/// The outcome of syncs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Syncs {
    #[default]
    Work,
    /// The sync fails with EIO, and the next sync retries the same data.
    Fail,
    /// The sync fails with EIO. The data stays readable but is never written, as on Linux.
    FailPermanently,
}

/// The operations that are blocked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Held {
    #[default]
    Nothing,
    Syncs,
    Everything,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Write,
    Sync,
}

/// A mounted FUSE layer. Dropping it unmounts it and discards its data.
#[derive(Debug)]
pub(super) struct Layer {
    at: PathBuf,
    shared: Arc<Shared>,
    session: Option<BackgroundSession>,
}

#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) image: Image,
    pub(super) reads_fail: bool,
    syncs: Syncs,
    sync_takes: Duration,
    held: Held,
    /// The number of blocked syncs.
    waiting: usize,
    failed: u64,
    /// The number of power cuts so far. A blocked operation fails if this changes while it waits.
    power_cuts: u64,
}

impl Layer {
    pub(super) fn mount(at: &Path, capacity: u64) -> Result<Layer> {
        let state = State {
            image: Image::new(capacity),
            reads_fail: false,
            syncs: Syncs::Work,
            sync_takes: Duration::ZERO,
            held: Held::Nothing,
            waiting: 0,
            failed: 0,
            power_cuts: 0,
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() });
        let mut config = Config::default();
        let name = MountOption::FSName("leasehold-lab".to_owned());
        config.mount_options = vec![name, MountOption::NoAtime];
        // A witness does not run as root.
        config.acl = SessionACL::All;
        let session = fuser::spawn_mount(FuseHandler(Arc::clone(&shared)), at, &config);
        let session =
            session.map_err(LabError::system(format!("mounting FUSE on {}", at.display())))?;
        Ok(Layer { at: at.to_owned(), shared, session: Some(session) })
    }

    pub(super) fn stall(&self) {
        self.shared.change(|state| state.held = Held::Everything);
    }

    pub(super) fn thaw(&self) {
        self.shared.change(|state| state.held = Held::Nothing);
    }

    /// Sets the capacity in bytes; `None` shrinks it to the space in use.
    pub(super) fn limit(&self, capacity: Option<u64>) {
        self.shared.change(|state| {
            let capacity = capacity.unwrap_or_else(|| state.image.used());
            state.image.set_capacity(capacity);
        });
    }

    pub(super) fn slow_syncs(&self, take: Duration) {
        self.shared.change(|state| state.sync_takes = take);
    }

    /// Sets the outcome of syncs. Returns how many have failed so far.
    pub(super) fn fail_syncs(&self, syncs: Syncs) -> u64 {
        self.shared.change(|state| {
            state.syncs = syncs;
            state.failed
        })
    }

    pub(super) fn fail_reads(&self, fail: bool) {
        self.shared.change(|state| state.reads_fail = fail);
    }

    /// Blocks syncs. Returns once a sync is waiting and there is unsynced data.
    pub(super) fn catch_a_sync(&self) -> Result<()> {
        self.shared.change(|state| state.held = Held::Syncs);
        until("a sync with data to write", NEXT_SYNC_WITHIN, || {
            let state = self.shared.lock();
            (state.waiting > 0 && state.image.pending() > 0).then_some(())
        })
    }

    /// Drops or tears unsynced changes, and returns the number of unsynced bytes. Blocked
    /// operations fail with EIO, but their callers were killed and never see the error.
    pub(super) fn cut(&self, unsynced: Unsynced) -> usize {
        self.shared.change(|state| {
            let pending = state.image.pending();
            state.image.cut(unsynced);
            state.held = Held::Nothing;
            state.power_cuts += 1;
            pending
        })
    }

    pub(super) fn sync_all(&self) {
        self.shared.change(|state| state.image.sync_all());
    }
}

impl Drop for Layer {
    fn drop(&mut self) {
        self.cut(Unsynced::Lost);
        // Unmount lazily; the FUSE session ends by itself once no file is open.
        let _ = umount2(&self.at, MntFlags::MNT_DETACH);
        drop(self.session.take());
    }
}

impl Shared {
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let done = change(&mut self.lock());
        self.changed.notify_all();
        done
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn sync(&self, ino: Ino) -> std::result::Result<(), Errno> {
        let mut state = self.pass(Work::Sync)?;
        match state.syncs {
            Syncs::Work => state.image.sync(ino),
            Syncs::Fail => {
                state.failed += 1;
                Err(Errno::EIO)
            }
            Syncs::FailPermanently => {
                state.failed += 1;
                state.image.drop_pending(ino)?;
                Err(Errno::EIO)
            }
        }
    }

    pub(super) fn write(&self, ino: Ino, at: u64, bytes: &[u8]) -> std::result::Result<(), Errno> {
        self.pass(Work::Write)?.image.write(ino, at, bytes)
    }

    /// Waits while this kind of operation is blocked, or for the delay of a slow sync.
    fn pass(&self, work: Work) -> std::result::Result<MutexGuard<'_, State>, Errno> {
        let begun = Instant::now();
        let mut state = self.lock();
        let power_cuts = state.power_cuts;
        while state.must_wait(work) {
            let left = match state.held {
                Held::Nothing => state.sync_takes.saturating_sub(begun.elapsed()),
                Held::Syncs | Held::Everything => Duration::MAX,
            };
            if left.is_zero() {
                break;
            }
            state.waiting += usize::from(work == Work::Sync);
            let woken = self.changed.wait_timeout(state, left.min(Duration::from_secs(3600)));
            state = woken.unwrap_or_else(PoisonError::into_inner).0;
            state.waiting -= usize::from(work == Work::Sync);
        }
        if state.power_cuts == power_cuts { Ok(state) } else { Err(Errno::EIO) }
    }
}

impl State {
    pub(super) fn must_wait(&self, work: Work) -> bool {
        match (self.held, work) {
            (Held::Everything, Work::Write | Work::Sync) | (Held::Syncs, Work::Sync) => true,
            (Held::Syncs | Held::Nothing, Work::Write) => false,
            (Held::Nothing, Work::Sync) => !self.sync_takes.is_zero(),
        }
    }
}
