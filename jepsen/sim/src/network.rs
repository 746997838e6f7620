//! The simulated network, which delays, loses, duplicates and reorders messages between hosts.
//!
//! A call carries the gRPC request from Leasehold's real client to its real service. Sockets,
//! HTTP/2 and TLS are left out. Messages are lost and duplicated individually, which is harsher
//! than TCP.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use http_body_util::{BodyExt, Full};
use leasehold_model::NodeId;
use leasehold_raft::network::{ChannelError, Channels, Transport};
use leasehold_random::Random;
use prost::Message;
use prost::bytes::{BufMut, Bytes, BytesMut};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::Service;

use crate::daemon::joining::ENROL;
use crate::world::Shared;

/// A message size in bytes that fits heartbeats, votes and renewals, but not a configuration.
const SMALL: usize = 600;

/// The faults and the delay in one direction between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) cut: bool,
    /// Drops requests and datagrams but passes replies, like a firewall that blocks incoming connections.
    pub(crate) shut: bool,
    /// Messages of more than [`SMALL`] bytes are lost.
    pub(crate) small_packets: bool,
    /// The minimum and maximum delay, in microseconds.
    pub(crate) delay: (u64, u64),
    /// The probability that a message is lost, in parts per million.
    pub(crate) lost: u64,
    pub(crate) doubled: u64,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            cut: false,
            shut: false,
            small_packets: false,
            delay: (200, 1_500),
            lost: 0,
            doubled: 0,
        }
    }
}

/// One run of a host's daemon: the host's index and the daemon's incarnation.
pub(crate) type DaemonRun = (usize, u64);

#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) from: DaemonRun,
    pub(crate) to: usize,
    /// The node that the caller expects there, as TLS would verify it.
    pub(crate) callee: Option<NodeId>,
    pub(crate) id: u64,
    pub(crate) path: String,
    pub(crate) body: Bytes,
}

/// A reply's headers, body and trailers. The gRPC status is in the headers or the trailers.
pub(crate) type Answer = (http::HeaderMap, Bytes, Option<http::HeaderMap>);

#[derive(Clone, Debug)]
pub(crate) enum Packet {
    Call(Call),
    Answer { from: usize, to: DaemonRun, id: u64, answer: Answer },
    Datagram { from: usize, to: usize, bytes: Bytes },
}

struct Inner {
    links: BTreeMap<(usize, usize), Link>,
    /// The packets in flight, ordered by arrival time and then by send order.
    in_flight: BTreeMap<(u64, u64), Packet>,
    /// The pending calls: caller, called host, and where the reply goes.
    waiting: BTreeMap<u64, (DaemonRun, usize, oneshot::Sender<Answer>)>,
    next: u64,
    random: Random,
    world: Shared,
}

#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<Inner>>);

impl Network {
    pub(crate) fn new(random: Random, world: Shared) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            links: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            waiting: BTreeMap::new(),
            next: 0,
            random,
            world,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn change(&self, from: usize, to: usize, change: impl FnOnce(&mut Link)) {
        change(self.lock().links.entry((from, to)).or_default());
    }

    pub(crate) fn heal(&self) {
        self.lock().links.clear();
    }

    /// Whether neither direction between two hosts has a fault.
    pub(crate) fn is_sound(&self, first: usize, second: usize) -> bool {
        let inner = self.lock();
        let is_sound = |ends| inner.links.get(&ends).is_none_or(|link| *link == Link::default());
        is_sound((first, second)) && is_sound((second, first))
    }

    /// Sends a call and ignores its reply.
    pub(crate) fn notify(&self, from: DaemonRun, to: usize, path: &str, body: Bytes) {
        drop(self.call(from, (to, None), path.to_owned(), body));
    }

    pub(crate) fn call(
        &self,
        from: DaemonRun,
        (to, callee): (usize, Option<NodeId>),
        path: String,
        body: Bytes,
    ) -> oneshot::Receiver<Answer> {
        let (answer, answered) = oneshot::channel();
        let mut inner = self.lock();
        let id = inner.next;
        inner.waiting.insert(id, (from, to, answer));
        inner.send(Packet::Call(Call { from, to, callee, id, path, body }));
        answered
    }

    pub(crate) fn answer(&self, from: usize, to: DaemonRun, id: u64, answer: Answer) {
        self.lock().send(Packet::Answer { from, to, id, answer });
    }

    pub(crate) fn datagram(&self, from: usize, to: usize, bytes: &[u8]) {
        self.lock().send(Packet::Datagram { from, to, bytes: Bytes::copy_from_slice(bytes) });
    }

    /// Removes and returns the packets that have arrived by `now`, in order.
    pub(crate) fn arrived(&self, now: u64) -> Vec<Packet> {
        let mut inner = self.lock();
        let later = inner.in_flight.split_off(&(now + 1, 0));
        std::mem::replace(&mut inner.in_flight, later).into_values().collect()
    }

    /// The caller that waits for this reply, if the caller's daemon is still in the same run.
    pub(crate) fn waiter(&self, to: DaemonRun, id: u64) -> Option<oneshot::Sender<Answer>> {
        let mut inner = self.lock();
        let (of, ..) = inner.waiting.get(&id)?;
        if *of != to {
            return None;
        }
        inner.waiting.remove(&id).map(|(.., waiter)| waiter)
    }

    /// Drops the pending calls of a daemon run that has ended.
    pub(crate) fn forget(&self, life: DaemonRun) {
        self.lock().waiting.retain(|_, (of, ..)| *of != life);
    }

    /// Fails the pending calls to `host`, as TCP resets and keepalive pings do after its restart.
    pub(crate) fn reset_calls_to(&self, host: usize) {
        self.lock().waiting.retain(|_, (_, to, _)| *to != host);
    }

    /// Removes the pending calls whose callers have stopped waiting.
    pub(crate) fn sweep(&self) {
        self.lock().waiting.retain(|_, (.., waiter)| !waiter.is_closed());
    }
}

impl Inner {
    fn send(&mut self, packet: Packet) {
        let (ends, bytes) = match &packet {
            Packet::Call(call) => ((call.from.0, call.to), call.body.clone()),
            Packet::Answer { from, to, answer, .. } => ((*from, to.0), answer.1.clone()),
            Packet::Datagram { from, to, bytes } => ((*from, *to), bytes.clone()),
        };
        let now = {
            let mut world = self.world.lock();
            let now = world.now;
            world.trace.message(now, ends, &bytes);
            now
        };
        let link = self.links.get(&ends).copied().unwrap_or_default();
        let shut = link.shut && !matches!(packet, Packet::Answer { .. });
        let too_large = link.small_packets && bytes.len() > SMALL;
        if link.cut || shut || too_large || self.random.in_range(0, 1_000_000) < link.lost {
            self.next += 1;
            return;
        }
        // TCP delivers an enrolment once. A second one would replace the member that the first made.
        let may_double = !matches!(&packet, Packet::Call(call) if call.path == ENROL);
        let copies =
            if may_double && self.random.in_range(0, 1_000_000) < link.doubled { 2 } else { 1 };
        for _ in 0..copies {
            let late = self.random.in_range(link.delay.0, link.delay.1 + 1) * 1_000;
            self.in_flight.insert((now + late, self.next), packet.clone());
            self.next += 1;
        }
    }
}

/// The outgoing transport of one run of a daemon.
pub(crate) struct Wires {
    pub(crate) life: DaemonRun,
    pub(crate) network: Network,
    pub(crate) moved: Moved,
}

/// The new addresses that `recover --address` has saved: each of the first hosts, this many, is now
/// that many hosts further on.
#[derive(Clone, Copy, Default)]
pub(crate) struct Moved(pub(crate) usize);

impl Moved {
    pub(crate) fn host_of(self, address: &str) -> Option<usize> {
        host_of(address).map(|host| if host < self.0 { host + self.0 } else { host })
    }
}

/// The host at an address of the form `http://host-3:7400`.
pub(crate) fn host_of(address: &str) -> Option<usize> {
    address.split("host-").nth(1)?.split(':').next()?.parse().ok()
}

pub(crate) fn address_of(host: usize) -> String {
    format!("host-{host}:7400")
}

impl Channels for Wires {
    fn endpoint(&self, node: NodeId, address: &str) -> Result<Endpoint, ChannelError> {
        Endpoint::from_shared(format!("http://{address}")).map_err(|error| ChannelError {
            node,
            address: address.to_owned(),
            reason: error.to_string(),
        })
    }

    fn connect(&self, node: NodeId, endpoint: Endpoint) -> Transport {
        let to = self.moved.host_of(&endpoint.uri().to_string());
        Transport::new(Wire { life: self.life, to, node, network: self.network.clone() })
    }
}

#[derive(Clone)]
struct Wire {
    life: DaemonRun,
    to: Option<usize>,
    node: NodeId,
    network: Network,
}

impl Service<http::Request<Body>> for Wire {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let to = this.to.ok_or_else(|| Status::unavailable("no host has this address"))?;
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let answered = this.network.call(
                this.life,
                (to, Some(this.node)),
                head.uri.path().to_owned(),
                body,
            );
            let (headers, body, trailers) =
                answered.await.map_err(|_| Status::unavailable("the connection was closed"))?;
            let mut response = http::Response::new(Body::new(
                Full::new(body).with_trailers(std::future::ready(trailers.map(Ok))),
            ));
            *response.headers_mut() = headers;
            Ok(response)
        })
    }
}

/// Encodes `message` as a gRPC frame: an "uncompressed" flag, the length, and the message.
pub(crate) fn framed(message: &impl Message) -> Bytes {
    let mut body = BytesMut::with_capacity(message.encoded_len() + 5);
    body.put_u8(0);
    body.put_u32(u32::try_from(message.encoded_len()).unwrap_or(u32::MAX));
    body.put_slice(&message.encode_to_vec());
    body.freeze()
}
