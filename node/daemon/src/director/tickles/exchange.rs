//! Carries the lists of connections between directors, apart from Raft's connections.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::connections::tickle::{ClientConnection, decode, encode};
use leasehold_model::{NodeId, Role};
use leasehold_node_core::host::tickles::{ByVip, Tickles, Version, recipients};
use leasehold_node_lease::calling_node;
use leasehold_proto::peer::tickles_client::TicklesClient;
use leasehold_proto::peer::{ConnectionList, ConnectionLists, StoreResponse, tickles_server};
use leasehold_raft::network::{Channels, Connections, Transport, tuned};
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tonic::{Request, Response, Status};

/// A call fails if its connection is silent for this long.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a daemon that stops, or its guard, waits for its last lists to arrive.
const LAST_CALL_TIMEOUT: Duration = Duration::from_millis(500);

/// Sends each other director the lists that it lacks, with one call at a time.
pub(super) struct ListSender {
    raft: RaftNode,
    connections: Connections,
    /// What each director has, and which of its incarnations has it.
    delivered: BTreeMap<NodeId, (u64, Version)>,
    /// The same for the calls that have not ended.
    in_flight: BTreeMap<NodeId, (u64, Version)>,
    calls: JoinSet<(NodeId, bool)>,
}

impl ListSender {
    pub(super) fn new(raft: RaftNode, channels: Arc<dyn Channels>) -> Self {
        let connections = Connections::new(channels, |endpoint, connects_within| {
            tuned(endpoint, KEEPALIVE_TIMEOUT.max(connects_within)).connect_timeout(connects_within)
        });
        let (delivered, in_flight, calls) = Default::default();
        Self { raft, connections, delivered, in_flight, calls }
    }

    pub(super) fn send_changes(&mut self, tickles: &Tickles) {
        let state = self.raft.state().borrow().clone();
        for (node, member) in recipients(&state, self.raft.node()) {
            if self.in_flight.contains_key(&node) {
                continue;
            }
            let known = match self.delivered.get(&node) {
                Some((incarnation, version)) if *incarnation == member.incarnation => *version,
                Some(_) | None => Version::default(),
            };
            let message = message(tickles.own_lists(known));
            if !message.lists.is_empty()
                && let Ok(transport) =
                    self.connections.to(node, &member.address, self.raft.connection_timeout())
            {
                self.in_flight.insert(node, (member.incarnation, tickles.version()));
                let call = store(transport, message);
                self.calls.spawn(async move { (node, call.await) });
            }
        }
    }

    /// Resolves when a call ends, and tells whether its lists have arrived. `None` without a call.
    pub(super) async fn call_ended(&mut self) -> Option<bool> {
        let (node, has_arrived) = self.calls.join_next().await?.ok()?;
        let sent = self.in_flight.remove(&node)?;
        if has_arrived {
            self.delivered.insert(node, sent);
        } else {
            self.connections.forget(|peer| peer == node);
        }
        Some(has_arrived)
    }

    /// Sends what is left, for a limited time.
    pub(super) async fn flush(&mut self, tickles: &Tickles) {
        self.send_changes(tickles);
        let all = async {
            while let Some(has_arrived) = self.call_ended().await {
                if has_arrived {
                    self.send_changes(tickles);
                }
            }
        };
        let _ = tokio::time::timeout(LAST_CALL_TIMEOUT, all).await;
    }
}

/// For the guard. If this fails, the other directors have the lists of the last scan.
pub(crate) async fn send_once(transport: Transport, lists: &ByVip) {
    let message = message(lists.iter().map(|(vip, connections)| (*vip, connections.as_slice())));
    if !message.lists.is_empty() {
        let _ = tokio::time::timeout(LAST_CALL_TIMEOUT, store(transport, message)).await;
    }
}

fn message<'a>(lists: impl Iterator<Item = (IpAddr, &'a [ClientConnection])>) -> ConnectionLists {
    let lists = lists.map(|(vip, connections)| ConnectionList {
        vip: vip.to_string(),
        connections: encode(connections),
    });
    ConnectionLists { lists: lists.collect() }
}

async fn store(transport: Transport, message: ConnectionLists) -> bool {
    let stored = TicklesClient::new(transport).store(message).await;
    stored
        .inspect_err(|error| tracing::debug!(%error, "could not send lists of connections"))
        .is_ok()
}

/// Passes the other directors' lists to the tickles thread.
#[derive(Clone)]
pub(crate) struct ListReceiver {
    state: watch::Receiver<Arc<State>>,
    queue: mpsc::Sender<(NodeId, ByVip)>,
}

pub(crate) type ReceivedLists = mpsc::Receiver<(NodeId, ByVip)>;

impl ListReceiver {
    pub(crate) fn new(state: watch::Receiver<Arc<State>>) -> (Self, ReceivedLists) {
        let (queue, received) = mpsc::channel(super::QUEUED_LISTS);
        (Self { state, queue }, received)
    }
}

#[tonic::async_trait]
impl tickles_server::Tickles for ListReceiver {
    async fn store(
        &self,
        request: Request<ConnectionLists>,
    ) -> tonic::Result<Response<StoreResponse>> {
        let owner = calling_node(request.extensions())?;
        let role = self.state.borrow().members.get(&owner).map(|member| member.role);
        if role != Some(Role::Director) {
            return Err(Status::permission_denied("only directors may send lists of connections"));
        }
        let mut lists = ByVip::new();
        for ConnectionList { vip, connections } in request.into_inner().lists {
            let vip =
                vip.parse().map_err(|_| Status::invalid_argument("a VIP is not an address"))?;
            lists.insert(vip, decode(vip, &connections).collect());
        }
        let queued = self.queue.try_send((owner, lists));
        queued.map_err(|_| Status::unavailable("this member takes no lists now"))?;
        Ok(Response::new(StoreResponse {}))
    }
}
