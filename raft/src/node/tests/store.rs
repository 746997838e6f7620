//! The real store on a simulated in-memory disk, which survives a node's restart and can be
//! stalled.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex};

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use tempfile::TempDir;

use crate::store::{self, Engine, EngineError, Meta, Op, Opened};

#[derive(Default)]
struct Content {
    log: BTreeMap<u64, Vec<u8>>,
    meta: BTreeMap<Meta, Vec<u8>>,
    is_stalled: bool,
}

#[derive(Clone)]
pub(super) struct Disk {
    content: Arc<Mutex<Content>>,
    resumed: Arc<Condvar>,
    /// Holds the snapshot.
    directory: Arc<TempDir>,
}

impl Disk {
    pub(super) fn new() -> Self {
        let directory = Arc::new(TempDir::new().unwrap());
        Self { content: Arc::default(), resumed: Arc::default(), directory }
    }

    pub(super) fn open(&self) -> Opened {
        let (opened, writer) =
            store::open_on(Box::new(self.clone()), self.directory.path()).unwrap();
        // A stalled write blocks its thread.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        std::thread::spawn(move || runtime.block_on(writer));
        opened
    }

    /// While the disk is stalled, no write completes.
    pub(super) fn stall(&self, is_stalled: bool) {
        self.content.lock().unwrap().is_stalled = is_stalled;
        self.resumed.notify_all();
    }

    pub(super) fn has_snapshot(&self) -> bool {
        self.directory.path().join("raft/snapshot").exists()
    }

    /// Returns a function that reports whether the snapshot was read since its previous call.
    pub(super) fn watch_snapshot_reads(&self) -> impl Fn() -> bool + use<> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK).unwrap();
        inotify.add_watch(&self.directory.path().join("raft"), AddWatchFlags::IN_ACCESS).unwrap();
        move || {
            let events = inotify.read_events().unwrap_or_default();
            events.iter().any(|event| event.name.as_deref() == Some("snapshot".as_ref()))
        }
    }
}

impl Engine for Disk {
    fn write(&mut self, batch: &[Op]) -> Result<(), EngineError> {
        let content = self.content.lock().unwrap();
        let mut content = self.resumed.wait_while(content, |content| content.is_stalled).unwrap();
        for op in batch.iter().cloned() {
            match op {
                Op::Append { index, record } => drop(content.log.insert(index, record)),
                Op::TruncateFrom(from) => drop(content.log.split_off(&from)),
                Op::PurgeUpTo(upto) => content.log = content.log.split_off(&(upto + 1)),
                Op::Put(key, record) => drop(content.meta.insert(key, record)),
            }
        }
        Ok(())
    }

    fn read(&self, from: u64, to: u64) -> Result<Vec<(u64, Vec<u8>)>, EngineError> {
        let content = self.content.lock().unwrap();
        Ok(content.log.range(from..to).map(|(index, record)| (*index, record.clone())).collect())
    }

    fn bounds(&self) -> Result<Option<(u64, u64)>, EngineError> {
        let log = &self.content.lock().unwrap().log;
        Ok(log.keys().next().copied().zip(log.keys().next_back().copied()))
    }

    fn meta(&self, key: Meta) -> Result<Option<Vec<u8>>, EngineError> {
        Ok(self.content.lock().unwrap().meta.get(&key).cloned())
    }
}
