//! Clients that read and conditionally replace the configuration through random members. The
//! configuration acts as a compare-and-set register in which every state has a revision.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_lab::LabError;
use leasehold_proto::control::{ApplyRequest, ExportRequest};
use leasehold_random::Random;
use tokio::runtime::Runtime;
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::task::JoinHandle;
use tonic::Status;

use super::client::{Ended, classify, connect};
use super::document::{ChangeQueue, Document, Layout, Values};
use crate::history::{Cas, F, HistoryFull, Process, Read, Recorder, Version, Write};

/// Timeout for a request. The timeout is longer than a member's wait for a leader election.
const ANSWER_WITHIN: Duration = Duration::from_secs(8);

/// The shortest and longest pause between two operations of one client.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// How long a client may take to finish its current operation after a stop request.
const STOP_WITHIN: Duration = Duration::from_secs(12);

/// A member's name and data directory. The control socket is in that directory.
#[derive(Clone, Debug)]
pub struct Address {
    pub name: String,
    pub data_dir: PathBuf,
}

/// The state that all clients share.
#[derive(Debug)]
pub struct Shared {
    pub members: Vec<Address>,
    pub recorder: Arc<Recorder>,
    pub values: Values,
    pub layout: Layout,
    pub orders: ChangeQueue,
    /// The members that clients call. A client holds the lock during its operation.
    called: RwLock<Vec<usize>>,
    stopping: AtomicBool,
}

impl Shared {
    #[must_use]
    pub fn new(
        members: Vec<Address>,
        recorder: Arc<Recorder>,
        values: Values,
        layout: Layout,
    ) -> Arc<Shared> {
        let (orders, stopping) = (ChangeQueue::default(), AtomicBool::new(false));
        let called = RwLock::new((0..members.len()).collect());
        Arc::new(Shared { members, recorder, values, layout, orders, called, stopping })
    }

    /// Waits for the operations in flight. Later operations go to `members`; with none, they pause.
    pub fn call_only(&self, members: &[usize]) {
        *self.called.blocking_write() = members.to_vec();
    }

    /// Waits for the operations in flight. No other begins until the result is dropped.
    pub(crate) fn pause(&self) -> RwLockWriteGuard<'_, Vec<usize>> {
        self.called.blocking_write()
    }
}

/// The running clients. Dropping this abandons their operations in flight.
#[derive(Debug)]
pub struct Clients {
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<Result<(), HistoryFull>>>,
}

impl Clients {
    #[must_use]
    pub fn start(runtime: &Runtime, shared: &Arc<Shared>, number: usize, seed: u64) -> Clients {
        let spawn_client = |nth: usize| {
            let random = Random::new(seed ^ (nth as u64 + 1).wrapping_mul(0x9e37_79b9));
            runtime.spawn(Client::new(Arc::clone(shared), random).run())
        };
        Clients { shared: Arc::clone(shared), tasks: (0..number).map(spawn_client).collect() }
    }

    /// Stops the clients, letting each finish its current operation.
    ///
    /// # Errors
    /// If a client does not stop in time, or found the history full.
    pub fn stop(self, runtime: &Runtime) -> Result<(), LabError> {
        self.shared.stopping.store(true, Ordering::Relaxed);
        runtime.block_on(async {
            for task in self.tasks {
                let ended = tokio::time::timeout(STOP_WITHIN, task).await;
                let ended = ended.map_err(|_| LabError::Timeout {
                    what: "a client to finish its operation".to_owned(),
                    limit: STOP_WITHIN,
                })?;
                let ended = ended.map_err(|error| LabError::Argument(error.to_string()))?;
                ended.map_err(|refused| LabError::Argument(refused.to_string()))?;
            }
            Ok(())
        })
    }
}

struct Client {
    shared: Arc<Shared>,
    random: Random,
    me: Process,
    /// The members that the current operation may call.
    called: Vec<usize>,
}

impl Client {
    fn new(shared: Arc<Shared>, random: Random) -> Client {
        let me = shared.recorder.fresh_process();
        Client { shared, random, me, called: Vec::new() }
    }

    async fn run(mut self) -> Result<(), HistoryFull> {
        while !self.shared.stopping.load(Ordering::Relaxed) {
            let shared = Arc::clone(&self.shared);
            let called = shared.called.read().await;
            self.called.clone_from(&called);
            match self.random.below(20) {
                _ if called.is_empty() => {}
                0..=2 => self.read(true).await.map(drop)?,
                3..=7 => self.read(false).await.map(drop)?,
                8 => self.write().await?,
                _ => self.replace().await?,
            }
            drop(called);
            let pause = self.random.between(PAUSE.0, PAUSE.1);
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    fn member(&mut self) -> Address {
        let nth = self.random.pick(&self.called);
        self.shared.members[nth].clone()
    }

    /// Reads the cluster's configuration. With `local`, reads a member's applied configuration.
    async fn read(&mut self, local: bool) -> Result<Option<(u64, Document)>, HistoryFull> {
        let member = self.member();
        let name = local.then(|| member.name.clone());
        let f = |found| F::Read(Read { local: name.clone(), found });
        self.shared.recorder.invoke(self.me, f(None))?;
        let asked = async {
            let mut client = connect(&member.data_dir).await?;
            let request = ExportRequest { local, ..ExportRequest::default() };
            answered(client.export(request)).await
        };
        let read = match asked.await {
            Ok(answer) => answer,
            // A read changes nothing, so an unanswered read is recorded as failed, not as in doubt.
            Err(Ended::Failed(why) | Ended::InDoubt(why)) => {
                self.shared.recorder.fail(self.me, f(None), &why)?;
                return Ok(None);
            }
        };
        match Document::parse(&read.toml) {
            Ok(document) => {
                let version = Version { revision: read.revision, value: document.value() };
                self.shared.recorder.ok(self.me, f(Some(version)))?;
                Ok(Some((read.revision, document)))
            }
            Err(error) => {
                self.shared.recorder.fail(self.me, f(None), &error.to_string())?;
                Ok(None)
            }
        }
    }

    /// Reads the configuration, and replaces it with a compare-and-set on the revision that was
    /// read.
    async fn replace(&mut self) -> Result<(), HistoryFull> {
        let Some((revision, document)) = self.read(false).await? else { return Ok(()) };
        let order = self.shared.orders.take();
        let document = match &order {
            Some(order) => document.with(&order.change, &self.shared.layout),
            None => document,
        };
        let value = self.shared.values.fresh();
        let f = |made| F::Cas(Cas { if_revision: revision, value, revision: made });
        let done = self.apply(document.with_value(value), Some(revision), value, f).await?;
        match order {
            Some(order) if done => self.shared.orders.done(&order),
            Some(order) => self.shared.orders.put_back(order),
            None => {}
        }
        Ok(())
    }

    /// Reads, then writes unconditionally, overwriting any change made meanwhile.
    async fn write(&mut self) -> Result<(), HistoryFull> {
        let Some((_, document)) = self.read(false).await? else { return Ok(()) };
        let value = self.shared.values.fresh();
        let f = |revision| F::Write(Write { value, revision });
        self.apply(document.with_value(value), None, value, f).await.map(drop)
    }

    /// Applies `document` through a random member. Returns true if the write was acknowledged.
    async fn apply(
        &mut self,
        document: Document,
        if_revision: Option<u64>,
        value: u64,
        f: impl Fn(Option<u64>) -> F,
    ) -> Result<bool, HistoryFull> {
        let member = self.member();
        self.shared.recorder.invoke(self.me, f(None))?;
        let asked = async {
            let mut client = connect(&member.data_dir).await?;
            let (toml, message) = (document.text(), value.to_string());
            let request = ApplyRequest { toml, if_revision, message, ..ApplyRequest::default() };
            answered(client.apply(request)).await
        };
        match asked.await {
            Ok(answer) => {
                self.shared.recorder.ok(self.me, f(Some(answer.revision)))?;
                Ok(true)
            }
            Err(Ended::Failed(why)) => {
                let why = format!("{}: {why}", member.name);
                self.shared.recorder.fail(self.me, f(None), &why)?;
                Ok(false)
            }
            Err(Ended::InDoubt(why)) => {
                let why = format!("{}: {why}", member.name);
                self.shared.recorder.info(self.me, f(None), &why)?;
                self.me = self.shared.recorder.fresh_process();
                Ok(false)
            }
        }
    }
}

/// Awaits the reply to `call`. A timeout leaves the call in doubt.
async fn answered<T>(
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Ended> {
    match tokio::time::timeout(ANSWER_WITHIN, call).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(classify(&status)),
        Err(_) => Err(Ended::InDoubt("no answer in time".to_owned())),
    }
}
