//! A simulated disk for the Raft log. A power cut loses all writes that are not durable.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use leasehold_raft::store::{Engine, EngineError, Meta, Op};
use leasehold_random::Random;
use tokio::time::Sleep;

#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    log: BTreeMap<u64, Vec<u8>>,
    meta: BTreeMap<Meta, Vec<u8>>,
}

#[derive(Debug)]
struct Inner {
    written: Content,
    /// What survives a power cut.
    durable: Content,
    /// For `Plant::FsyncDropped`: up to this many batches are reported as synced but are not
    /// durable.
    skipped_syncs: Option<u64>,
    unsynced: u64,
    /// The minimum and maximum time to write one batch, in milliseconds.
    takes: (u64, u64),
    fails: bool,
    hangs: bool,
    random: Random,
}

/// Clones are handles on the same disk.
#[derive(Clone, Debug)]
pub(crate) struct Disk(Arc<Mutex<Inner>>);

/// The minimum and maximum sync time of a healthy disk, in milliseconds.
const QUICK: (u64, u64) = (0, 3);

/// Most entries have a time, so two histories go on differing after their fork.
const COMPARED: usize = 50;

impl Disk {
    pub(crate) fn new(random: Random, pretends: Option<u64>) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            written: Content::default(),
            durable: Content::default(),
            skipped_syncs: pretends,
            unsynced: 0,
            takes: QUICK,
            fails: false,
            hangs: false,
            random,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Simulates a power cut: discards all writes that are not durable.
    pub(crate) fn cut_power(&self) {
        let mut inner = self.lock();
        inner.written = inner.durable.clone();
        inner.unsynced = 0;
    }

    pub(crate) fn durable(&self) -> Content {
        self.lock().durable.clone()
    }

    pub(crate) fn replace(&self, content: Content) {
        self.lock().durable = content;
        self.cut_power();
    }

    /// Whether the two logs differ in the latest entries up to `last`.
    pub(crate) fn contradicts(&self, other: &Self, last: u64) -> bool {
        let (own, other) = (self.lock(), other.lock());
        let differs =
            |(index, record)| other.written.log.get(index).is_some_and(|theirs| theirs != record);
        own.written.log.range(..=last).rev().take(COMPARED).any(differs)
    }

    /// The index of the first entry that is not purged.
    pub(crate) fn first_index(&self) -> u64 {
        self.lock().written.log.first_key_value().map_or(0, |(index, _)| *index)
    }

    /// Sets the minimum and maximum time to write one batch, in milliseconds.
    pub(crate) fn slow(&self, takes: (u64, u64)) {
        self.lock().takes = takes;
    }

    /// Blocks all writes until the disk is healed.
    pub(crate) fn hang(&self) {
        self.lock().hangs = true;
    }

    /// Makes the next batch fail. An unknown part of that batch is still written.
    pub(crate) fn fail(&self) {
        self.lock().fails = true;
    }

    pub(crate) fn heal(&self) {
        let mut inner = self.lock();
        inner.takes = QUICK;
        inner.hangs = false;
        inner.fails = false;
    }

    fn delay(&self) -> Duration {
        let mut inner = self.lock();
        let (low, high) = inner.takes;
        Duration::from_millis(inner.random.in_range(low, high + 1))
    }
}

impl Content {
    /// A copy of `engine`, whose log is empty.
    pub(crate) fn without_entries(engine: &impl Engine) -> Result<Self, EngineError> {
        let mut content = Self::default();
        for key in [Meta::Format, Meta::Vote, Meta::Committed, Meta::Purged] {
            content.meta.extend(engine.meta(key)?.map(|record| (key, record)));
        }
        Ok(content)
    }

    /// The batch that gives an empty engine this content.
    pub(crate) fn as_batch(&self) -> Vec<Op> {
        let Self { log, meta } = self.clone();
        let entries = log.into_iter().map(|(index, record)| Op::Append { index, record });
        entries.chain(meta.into_iter().map(|(key, record)| Op::Put(key, record))).collect()
    }

    fn apply(&mut self, batch: &[Op]) {
        for op in batch {
            match op {
                Op::Append { index, record } => drop(self.log.insert(*index, record.clone())),
                Op::TruncateFrom(from) => drop(self.log.split_off(from)),
                Op::PurgeUpTo(upto) => self.log = self.log.split_off(&(upto + 1)),
                Op::Put(key, record) => drop(self.meta.insert(*key, record.clone())),
            }
        }
    }
}

impl Inner {
    fn sync(&mut self, batch: &[Op]) {
        self.unsynced += 1;
        match self.skipped_syncs {
            None => self.durable.apply(batch),
            Some(batches) if self.unsynced > batches => {
                self.durable = self.written.clone();
                self.unsynced = 0;
            }
            Some(_) => {}
        }
    }
}

impl Engine for Disk {
    fn write(&mut self, batch: &[Op]) -> Result<(), EngineError> {
        let mut inner = self.lock();
        if inner.fails {
            inner.fails = false;
            if inner.random.one_in(2) {
                inner.written.apply(batch);
                inner.sync(batch);
            }
            return Err(std::io::Error::other("simulated: the disk failed").into());
        }
        inner.written.apply(batch);
        inner.sync(batch);
        Ok(())
    }

    fn read(&self, from: u64, to: u64) -> Result<Vec<(u64, Vec<u8>)>, EngineError> {
        let inner = self.lock();
        Ok(inner
            .written
            .log
            .range(from..to)
            .map(|(index, record)| (*index, record.clone()))
            .collect())
    }

    fn bounds(&self) -> Result<Option<(u64, u64)>, EngineError> {
        let inner = self.lock();
        let first = inner.written.log.first_key_value().map(|(index, _)| *index);
        let last = inner.written.log.last_key_value().map(|(index, _)| *index);
        Ok(first.zip(last))
    }

    fn meta(&self, key: Meta) -> Result<Option<Vec<u8>>, EngineError> {
        Ok(self.lock().written.meta.get(&key).cloned())
    }
}

/// Wraps the store's writer task, and waits for the disk's delay before each poll. This delays
/// writes and their acknowledgements like a real disk.
pub(crate) struct Paced<F> {
    writer: Pin<Box<F>>,
    disk: Disk,
    busy: Option<Pin<Box<Sleep>>>,
}

impl<F> Paced<F> {
    pub(crate) fn new(writer: F, disk: Disk) -> Self {
        Self { writer: Box::pin(writer), disk, busy: None }
    }
}

impl<F: Future<Output = ()>> Future for Paced<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.busy.is_none() {
            let delay = self.disk.delay();
            self.busy = Some(Box::pin(tokio::time::sleep(delay)));
        }
        if let Some(busy) = &mut self.busy
            && busy.as_mut().poll(context).is_pending()
        {
            return Poll::Pending;
        }
        if self.disk.lock().hangs {
            self.busy = Some(Box::pin(tokio::time::sleep(Duration::from_millis(20))));
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.busy = None;
        self.writer.as_mut().poll(context)
    }
}
