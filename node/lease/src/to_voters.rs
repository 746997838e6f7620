//! Carries renewals and promises between members: as datagrams, or else over TLS.
//!
//! There is no separate handshake. Without a valid key no datagram gets a reply, so the renewal
//! takes the TLS connection, and the reply to that call brings the key.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use leasehold_model::NodeId;
use leasehold_node_core::renewals::{Path, PathStatus, PeerPaths};
use leasehold_proto::peer::lease_client::LeaseClient;
use leasehold_proto::peer::{VoterRenewal, VoterReply};
use leasehold_raft::clock::boot_now;
use leasehold_raft::lease::{Promise, Renewal, RenewalId};
use leasehold_raft::network::{Channels, Connections};
use leasehold_raft::node::RaftNode;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::datagram::{DATAGRAM_MAX, Datagram, Key, Message, Secret};
use crate::to_leader::tuned_for_reports;
use crate::wire::{decode_promise, decode_renewal, encode_promise, encode_renewal};

/// The most calls in flight to one voter.
const CALLS_MAX: usize = 4;

/// The capacity of the queue of renewals that arrived over TLS.
const QUEUE: usize = 64;

/// A member's datagram sockets. No method may block.
pub trait Datagrams {
    /// The paths to `node`, the preferred one first.
    fn paths(&self, node: NodeId) -> Vec<Path>;

    /// Sends a datagram. An error counts as a lost datagram.
    fn send(&mut self, path: Path, bytes: &[u8]);

    /// Waits for a datagram, and returns the path back to its sender and its length. Dropping the
    /// future loses no datagram.
    fn receive(&mut self, buffer: &mut [u8]) -> impl Future<Output = io::Result<(Path, usize)>>;
}

pub(crate) enum Incoming {
    Renewal { from: NodeId, renewal: Renewal, reply_to: ReplyTo },
    Promise { from: NodeId, promise: Promise },
}

pub(crate) enum ReplyTo {
    Datagram { path: Path, path_id: u32, key: Box<Key> },
    Call(oneshot::Sender<Promise>),
}

/// Passes the renewals that arrive over TLS to the lease loop.
#[derive(Clone)]
pub struct VoterCalls {
    secret: Secret,
    queue: mpsc::Sender<Incoming>,
}

impl VoterCalls {
    pub(crate) async fn reply(&self, from: NodeId, renewal: VoterRenewal) -> VoterReply {
        let (reply, promise) = oneshot::channel();
        let (renewal, reply_to) = (decode_renewal(renewal), ReplyTo::Call(reply));
        // If the queue is full, the reply has no promise.
        drop(self.queue.try_send(Incoming::Renewal { from, renewal, reply_to }));
        let promise = promise.await.ok().map(encode_promise);
        VoterReply { promise, datagram_key: self.secret.key_of(from).into() }
    }
}

/// The lease loop's connection to the other members. Use it on one runtime only.
pub struct ToVoters<D> {
    raft: RaftNode,
    datagrams: D,
    secret: Secret,
    /// The id of the last renewal that was sent.
    last_sent: RenewalId,
    voters: BTreeMap<NodeId, Peer>,
    connections: Arc<Connections>,
    /// Each call returns its voter, its path id and the reply.
    calls: JoinSet<(NodeId, u32, Option<VoterReply>)>,
    called: mpsc::Receiver<Incoming>,
    status: watch::Sender<Vec<PathStatus>>,
}

#[derive(Default)]
struct Peer {
    key: Option<Key>,
    paths: PeerPaths,
    calls: usize,
}

impl<D: Datagrams> ToVoters<D> {
    /// Publishes the state of every path in `status`.
    pub fn new(
        raft: RaftNode,
        channels: Arc<dyn Channels>,
        datagrams: D,
        status: watch::Sender<Vec<PathStatus>>,
    ) -> (Self, VoterCalls) {
        let (secret, (queue, called)) = (Secret::draw(), mpsc::channel(QUEUE));
        let handle = VoterCalls { secret: secret.clone(), queue };
        let connections = Arc::new(Connections::new(channels, tuned_for_reports));
        let (last_sent, voters, calls) = Default::default();
        (
            Self { raft, datagrams, secret, last_sent, voters, connections, calls, called, status },
            handle,
        )
    }

    pub(crate) fn renew(&mut self, renewal: &Renewal, voters: &BTreeSet<NodeId>) {
        let (from, now) = (self.raft.node(), renewal.id.sent);
        self.last_sent = renewal.id;
        self.voters.retain(|voter, _| voters.contains(voter));
        self.connections.forget(|voter| !voters.contains(&voter));
        for &voter in voters {
            let peer = self.voters.entry(voter).or_default();
            for (path_id, path) in peer.paths.choose(&self.datagrams.paths(voter), now) {
                if path == Path::Tls && peer.calls < CALLS_MAX {
                    peer.calls += 1;
                    let reply = call(&self.raft, &self.connections, voter, renewal);
                    self.calls.spawn(async move { (voter, path_id, reply.await) });
                } else if let Some(key) = peer.key.as_ref().filter(|_| path != Path::Tls) {
                    let message = Message::Renewal(renewal.clone());
                    self.datagrams.send(path, &Datagram { from, path_id, message }.seal(key));
                }
            }
        }
        let status = self.voters.iter().flat_map(|(voter, peer)| peer.paths.status(*voter, now));
        let status: Vec<_> = status.collect();
        if *self.status.borrow() != status {
            self.status.send_replace(status);
        }
    }

    pub(crate) fn reply(&mut self, to: ReplyTo, promise: Promise) {
        match to {
            ReplyTo::Datagram { path, path_id, key } => {
                let (from, message) = (self.raft.node(), Message::Promise(promise));
                self.datagrams.send(path, &Datagram { from, path_id, message }.seal(&key));
            }
            // The caller may have given up.
            ReplyTo::Call(reply) => _ = reply.send(promise),
        }
    }

    /// Waits for the next message. `None` for an invalid datagram or a failed call. Dropping the
    /// future loses no message.
    pub(crate) async fn receive(&mut self) -> Option<Incoming> {
        let mut buffer = [0; DATAGRAM_MAX];
        // Datagrams come last, so that a flood of them can't hold up the TLS path.
        tokio::select! {
            biased;
            Some(called) = self.called.recv() => Some(called),
            Some(Ok((voter, path_id, reply))) = self.calls.join_next() => {
                let peer = self.voters.get_mut(&voter)?;
                peer.calls = peer.calls.saturating_sub(1);
                let VoterReply { promise, datagram_key } = reply?;
                peer.key = Some(Key::new(&datagram_key));
                self.handle_promise(voter, path_id, decode_promise(promise?))
            }
            received = self.datagrams.receive(&mut buffer) => {
                let (path, length) = received.ok()?;
                self.open(path, &buffer[..length])
            }
        }
    }

    fn open(&mut self, path: Path, bytes: &[u8]) -> Option<Incoming> {
        let key_from = |voter| self.voters.get(&voter)?.key.clone();
        let (Datagram { from, path_id, message }, key) =
            Datagram::open(bytes, &self.secret, key_from)?;
        match message {
            Message::Renewal(renewal) => {
                let reply_to = ReplyTo::Datagram { path, path_id, key: Box::new(key) };
                Some(Incoming::Renewal { from, renewal, reply_to })
            }
            Message::Promise(promise) => self.handle_promise(from, path_id, promise),
        }
    }

    fn handle_promise(&mut self, from: NodeId, path_id: u32, promise: Promise) -> Option<Incoming> {
        if promise.renewal.incarnation != self.last_sent.incarnation {
            return None;
        }
        self.voters.get_mut(&from)?.paths.handle_reply(path_id, promise.renewal.sent, boot_now());
        Some(Incoming::Promise { from, promise })
    }
}

/// Sends a renewal over TLS.
fn call(
    raft: &RaftNode,
    connections: &Arc<Connections>,
    voter: NodeId,
    renewal: &Renewal,
) -> impl Future<Output = Option<VoterReply>> + use<> {
    let (raft, connections, request) = (raft.clone(), connections.clone(), encode_renewal(renewal));
    async move {
        let mut members = raft.members();
        let peer = members.voters.remove(&voter).or_else(|| members.learners.remove(&voter))?;
        let channel = connections.to(voter, &peer.address, raft.connection_timeout()).ok()?;
        let mut client = LeaseClient::new(channel);
        let reply = tokio::time::timeout(raft.timing().ttl, client.renew_with_voter(request)).await;
        if reply.is_err() {
            // The connection may be hung. Drop it, so that the next call reconnects.
            connections.forget(|node| node == voter);
        }
        Some(reply.ok()?.ok()?.into_inner())
    }
}
