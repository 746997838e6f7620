//! The writer thread, which makes all calls to the storage engine.
//!
//! Jobs run in the order in which they were sent, which keeps vote and log writes in order. All
//! queued writes form one batch with one sync, and are acknowledged only after it.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::engine::{Engine, Meta, Op};
use super::error::EngineError;
use super::frame;
use super::log::LogCache;
use super::mark::Mark;
use crate::latency::LOG_SYNC;
use crate::{LogId, TypeConfig};

/// The capacity of the job queue. Senders wait when it is full.
pub(super) const QUEUE: usize = 256;
const BATCH_JOBS: usize = 256;
const BATCH_BYTES: usize = 4 << 20;
/// The commit index is normally stored with the next write. If no write follows within this time,
/// the index is written on its own.
const COMMIT_INDEX_DELAY: Duration = Duration::from_millis(20);

pub(super) type Records = Vec<(u64, Vec<u8>)>;

pub(super) enum Job {
    Write {
        ops: Vec<Op>,
        done: Done,
    },
    /// Wakes the writer: [`Committed`] has a new value, and no check of it is scheduled.
    Committed,
    Read {
        from: u64,
        to: u64,
        done: oneshot::Sender<io::Result<Records>>,
    },
}

/// How to report a write's result to the caller.
pub(super) enum Done {
    Callback(IOFlushed<TypeConfig>),
    Waiter(oneshot::Sender<io::Result<()>>),
}

impl Done {
    fn notify(self, result: io::Result<()>) {
        match self {
            Self::Callback(callback) => callback.io_completed(result),
            // The send fails only if the caller has stopped waiting.
            Self::Waiter(waiter) => drop(waiter.send(result)),
        }
    }
}

/// The commit index, which the writer adds to its next batch. The index only speeds up the next
/// start, so it need not be durable. A new index therefore does not wake a writer that will poll
/// anyway.
#[derive(Debug, Default)]
pub(super) struct Committed {
    latest: Mutex<Latest>,
}

#[derive(Debug, Default)]
struct Latest {
    id: Option<LogId>,
    /// Whether the writer will poll again without being woken. True is always correct; false may be
    /// wrong.
    will_poll: bool,
}

impl Committed {
    /// Stores `id`. Returns whether the writer must be woken.
    #[must_use]
    pub(super) fn put(&self, id: LogId) -> bool {
        let mut latest = self.lock();
        latest.id = Some(id);
        !std::mem::replace(&mut latest.will_poll, true)
    }

    /// Takes the commit index if the local log has that entry. A quorum may commit entries before
    /// this node has written them. Also stores `will_poll`, which `put` reads.
    fn take(&self, end: u64, will_poll: bool) -> Option<LogId> {
        let mut latest = self.lock();
        latest.will_poll = will_poll;
        latest.id.take_if(|id| id.index < end)
    }

    fn lock(&self) -> MutexGuard<'_, Latest> {
        self.latest.lock().expect("nothing that holds this lock panics")
    }
}

/// Starts the writer thread. It ends when every sender is dropped and all jobs are done.
pub(super) fn start(
    mut writer: Writer,
) -> io::Result<(mpsc::Sender<Job>, std::thread::JoinHandle<()>)> {
    let (sender, jobs) = mpsc::channel(QUEUE);
    // The runtime is needed only for its timer. Engine calls may block, because no other task runs
    // on this thread.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let thread = std::thread::Builder::new()
        .name("raft-log".to_owned())
        .spawn(move || runtime.block_on(writer.run(jobs)))?;
    Ok((sender, thread))
}

/// The writer as a task, for a simulated disk: jobs run only when the task is polled.
pub(super) fn task(mut writer: Writer) -> (mpsc::Sender<Job>, impl Future<Output = ()> + Send) {
    let (sender, jobs) = mpsc::channel(QUEUE);
    (sender, async move { writer.run(jobs).await })
}

pub(super) struct Writer {
    engine: Box<dyn Engine>,
    path: PathBuf,
    mark: Mark,
    /// The number of the last batch.
    written: u64,
    /// The first write error. After it the state on disk is unknown, so nothing more is written.
    failed: Option<(io::ErrorKind, String)>,
    /// The index after the last entry written.
    end: u64,
    committed: Arc<Committed>,
    /// When to check `committed`, unless a write comes first.
    poll_at: Option<Instant>,
}

impl Writer {
    pub(super) fn new(
        engine: Box<dyn Engine>,
        path: PathBuf,
        mark: Mark,
        known: &LogCache,
        committed: Arc<Committed>,
    ) -> Self {
        let end = known.last.map_or(0, |last| last.index + 1);
        let written = known.written;
        Self { engine, path, mark, written, failed: None, end, committed, poll_at: None }
    }

    async fn run(&mut self, mut jobs: mpsc::Receiver<Job>) {
        loop {
            let job = match self.poll_at {
                None => jobs.recv().await,
                Some(until) => match tokio::time::timeout_at(until, jobs.recv()).await {
                    Ok(job) => job,
                    Err(_) => {
                        self.poll_at = None;
                        self.commit(Batch::default(), false);
                        continue;
                    }
                },
            };
            let Some(job) = job else { break };
            if self.serve(job, &mut jobs) {
                self.poll_at = Some(Instant::now() + COMMIT_INDEX_DELAY);
            }
        }
        self.commit(Batch::default(), false);
    }

    /// Runs the queued jobs. Returns whether a new commit index is pending or expected soon.
    fn serve(&mut self, first: Job, jobs: &mut mpsc::Receiver<Job>) -> bool {
        let mut must_poll = false;
        let mut batch = Batch::default();
        let mut next = Some(first);
        while let Some(job) = next {
            match job {
                Job::Write { ops, done } => batch.add(ops, done),
                Job::Committed => must_poll = true,
                Job::Read { from, to, done } => {
                    // The read was queued after these writes, so it must see them.
                    if !batch.waiting.is_empty() {
                        self.commit(std::mem::take(&mut batch), true);
                        must_poll = true;
                    }
                    drop(done.send(self.read(from, to)));
                }
            }
            next = if batch.is_full() { None } else { jobs.try_recv().ok() };
        }
        if !batch.waiting.is_empty() {
            // These entries will be committed soon, so check the commit index again.
            self.commit(batch, true);
            must_poll = true;
        }
        must_poll
    }

    fn commit(&mut self, mut batch: Batch, will_poll: bool) {
        self.end = batch.ops.iter().fold(self.end, Op::end_after);
        let committed = self.committed.take(self.end, will_poll);
        if (!batch.ops.is_empty() || committed.is_some())
            && self.failed.is_none()
            && let Err(error) = LOG_SYNC.measure(|| self.write(&mut batch.ops, committed))
        {
            let error = error.into_io(&self.path, "write the Raft log");
            tracing::error!("{error}");
            self.failed = Some((error.kind(), error.to_string()));
        }
        for done in batch.waiting {
            done.notify(self.check());
        }
    }

    fn write(&mut self, ops: &mut Vec<Op>, committed: Option<LogId>) -> Result<(), EngineError> {
        if committed.is_some() {
            let record = frame::encode(&committed).map_err(io::Error::from)?;
            ops.push(Op::Put(Meta::Committed, record));
        }
        let number = self.written + 1;
        ops.push(Op::Put(Meta::Batch, frame::encode(&number).map_err(io::Error::from)?));
        self.engine.write(ops)?;
        self.written = number;
        // A failure is only logged, because durability does not depend on the mark.
        if let Err(error) = self.mark.advance(number) {
            tracing::warn!("{}: cannot update the mark file: {error}", self.path.display());
        }
        Ok(())
    }

    fn read(&self, from: u64, to: u64) -> io::Result<Records> {
        self.check()?;
        self.engine.read(from, to).map_err(|error| error.into_io(&self.path, "read the Raft log"))
    }

    fn check(&self) -> io::Result<()> {
        match &self.failed {
            None => Ok(()),
            Some((kind, error)) => Err(io::Error::new(*kind, error.clone())),
        }
    }
}

#[derive(Default)]
struct Batch {
    ops: Vec<Op>,
    waiting: Vec<Done>,
    bytes: usize,
}

impl Batch {
    fn add(&mut self, ops: Vec<Op>, done: Done) {
        self.bytes += ops.iter().map(Op::size).sum::<usize>();
        self.ops.extend(ops);
        self.waiting.push(done);
    }

    fn is_full(&self) -> bool {
        self.waiting.len() >= BATCH_JOBS || self.bytes >= BATCH_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CommittedLeaderId;
    use crate::store::tests::Writing;

    fn id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId { term: 1 }, index)
    }

    #[test]
    fn the_commit_index_is_not_taken_before_its_entry_is_written() {
        let committed = Committed::default();
        assert!(committed.put(id(5)), "no poll is scheduled yet");
        assert_eq!(committed.take(5, true), None, "the log ends with entry 4");
        assert_eq!(committed.take(6, false), Some(id(5)));
        assert_eq!(committed.take(6, false), None, "once");
    }

    #[test]
    fn a_writer_that_will_poll_is_not_woken() {
        let committed = Committed::default();
        assert!(committed.put(id(1)));
        assert!(!committed.put(id(2)), "the writer was already woken");
        assert_eq!(committed.take(9, true), Some(id(2)));
        assert!(!committed.put(id(3)), "the writer will poll");
        assert_eq!(committed.take(9, false), Some(id(3)));
        assert!(committed.put(id(4)));
    }

    /// When a read forces the preceding writes out, the writer must still poll the commit index
    /// afterwards.
    #[test]
    fn a_write_before_a_read_is_followed_by_a_poll() {
        let dir = tempfile::tempdir().unwrap();
        let (mark, _) = Mark::open(dir.path()).unwrap();
        let committed = Arc::<Committed>::default();
        let engine = Box::new(Writing(|_: &[Op]| Ok(())));
        let (path, known) = (dir.path().join("log"), LogCache::default());
        let mut writer = Writer::new(engine, path, mark, &known, Arc::clone(&committed));
        let (sender, mut jobs) = mpsc::channel(QUEUE);
        let (done, _) = oneshot::channel();
        sender.try_send(Job::Read { from: 0, to: 1, done }).ok().unwrap();
        let (done, _) = oneshot::channel();
        let ops = vec![Op::Append { index: 0, record: Vec::new() }];
        assert!(writer.serve(Job::Write { ops, done: Done::Waiter(done) }, &mut jobs));
        assert!(!committed.put(id(0)), "the writer will poll");
        let (done, _) = oneshot::channel();
        assert!(
            !writer.serve(Job::Read { from: 0, to: 1, done }, &mut jobs),
            "nothing was written"
        );
    }
}
