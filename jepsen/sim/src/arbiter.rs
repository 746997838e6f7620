//! The store that awards a pair's spare vote, and its faults.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_node_core::quorum::spare_vote::Record;
use leasehold_node_lease::spare_vote::{Arbiter, Call};
use leasehold_random::Random;
use serde_json::json;
use tokio::sync::oneshot;

use crate::world::{Shared, World};

/// How long a request or a reply travels, in milliseconds. The latest request outlasts every caller.
const QUICK: (u64, u64) = (2, 65);
const SLOW: (u64, u64) = (100, 2_000);
const LATE: (u64, u64) = (500, 18_000);

/// What happens to the calls of one director.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArbiterFault {
    Slow,
    /// The request arrives after seconds. Half of the calls fail before that.
    Late,
    Refused,
    RequestLost,
    /// Only the last reply of a call is lost.
    ReplyLost,
    /// Every reply is lost. A claim then has no effect, since it begins with a read.
    Deaf,
}

impl ArbiterFault {
    pub(crate) const ALL: [Self; 6] =
        [Self::Slow, Self::Late, Self::Refused, Self::RequestLost, Self::ReplyLost, Self::Deaf];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Open,
    Claim(NodeId),
    Read,
    Delete,
}

struct Request {
    host: usize,
    verb: Verb,
    spare: NodeId,
    arrives_at: u64,
    reply: oneshot::Sender<Record>,
}

pub(crate) struct Store {
    random: Random,
    /// By host.
    pub(crate) faults: BTreeMap<usize, ArbiterFault>,
    pub(crate) records: BTreeMap<NodeId, Record>,
    in_flight: Vec<Request>,
    /// For `Plant::TwoWinners`.
    ignores_condition: bool,
}

impl Store {
    pub(crate) fn new(random: Random, ignores_condition: bool) -> Self {
        let (faults, records, in_flight) = Default::default();
        Self { random, faults, records, in_flight, ignores_condition }
    }

    /// Whether the record is open, and no request that is under way will change that.
    pub(crate) fn stays_open(&self, spare: NodeId) -> bool {
        let writes = |request: &Request| request.spare == spare && request.verb != Verb::Read;
        self.read(spare) == Record::Open && !self.in_flight.iter().any(writes)
    }

    pub(crate) fn would_name(&self, spare: NodeId, node: NodeId) -> bool {
        [Record::Open, Record::WonBy(node)].contains(&self.read(spare))
    }

    fn read(&self, spare: NodeId) -> Record {
        self.records.get(&spare).copied().unwrap_or(Record::Missing)
    }

    fn execute(&mut self, verb: Verb, spare: NodeId) -> Record {
        match verb {
            Verb::Open => self.records.insert(spare, Record::Open),
            Verb::Claim(node) if self.ignores_condition || self.would_name(spare, node) => {
                self.records.insert(spare, Record::WonBy(node))
            }
            Verb::Delete => self.records.remove(&spare),
            Verb::Claim(_) | Verb::Read => None,
        };
        self.read(spare)
    }
}

impl World {
    pub(crate) fn store(&mut self) -> &mut Store {
        self.arbiter.as_mut().expect("the run has an arbiter")
    }

    /// Executes the requests that have arrived, whether or not their callers still wait.
    pub(crate) fn step_arbiter(&mut self) {
        let (Some(store), now) = (&mut self.arbiter, self.now) else { return };
        let arrived = Vec::from_iter(store.in_flight.extract_if(.., |sent| sent.arrives_at <= now));
        for Request { host, verb, spare, reply, .. } in arrived {
            let before = self.store().read(spare);
            let record = self.store().execute(verb, spare);
            let is_late = reply.send(record).is_err() && record != before;
            let event = if is_late { "late_write" } else { "arbiter_call" };
            self.note(host, event, &json!(format!("{verb:?} {spare} {record:?}")));
        }
    }
}

/// A director's connection to the store.
pub(crate) struct Client {
    pub(crate) host: usize,
    pub(crate) world: Shared,
}

impl Client {
    fn call(&self, verb: Verb, spare: NodeId) -> Call<'static, Record> {
        let (host, mut world) = (self.host, self.world.lock());
        let (now, store) = (world.now, world.store());
        let fault = store.faults.get(&host).copied();
        let is_cut_short = fault == Some(ArbiterFault::Deaf) && matches!(verb, Verb::Claim(_));
        let verb = if is_cut_short { Verb::Read } else { verb };
        let ways = match fault {
            Some(ArbiterFault::Slow) => [SLOW, SLOW],
            Some(ArbiterFault::Late) => [LATE, QUICK],
            Some(_) | None => [QUICK, QUICK],
        };
        let [there, back] = ways.map(|(least, most)| store.random.in_range(least, most));
        let (reply, replied) = oneshot::channel();
        if !matches!(fault, Some(ArbiterFault::Refused | ArbiterFault::RequestLost)) {
            let arrives_at = now + there * 1_000_000;
            store.in_flight.push(Request { host, verb, spare, arrives_at, reply });
        }
        if matches!(
            fault,
            Some(ArbiterFault::RequestLost | ArbiterFault::ReplyLost | ArbiterFault::Deaf)
        ) {
            return Box::pin(std::future::pending());
        }
        let breaks = fault == Some(ArbiterFault::Late) && store.random.one_in(2);
        Box::pin(async move {
            let record = if breaks { None } else { replied.await.ok() };
            tokio::time::sleep(Duration::from_millis(back)).await;
            record.ok_or_else(|| "the connection failed".to_owned())
        })
    }
}

impl Arbiter for Client {
    fn open(&self, spare: NodeId) -> Call<'_, ()> {
        Box::pin(async move { self.call(Verb::Open, spare).await.map(drop) })
    }

    fn claim(&self, spare: NodeId, node: NodeId) -> Call<'_, Record> {
        self.call(Verb::Claim(node), spare)
    }

    fn read(&self, spare: NodeId) -> Call<'_, Record> {
        self.call(Verb::Read, spare)
    }

    fn delete(&self, spare: NodeId) -> Call<'_, ()> {
        Box::pin(async move { self.call(Verb::Delete, spare).await.map(drop) })
    }
}
