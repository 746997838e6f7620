//! One persistent connection to each peer for each kind of traffic.
//!
//! Heartbeats and votes never queue behind log entries or a snapshot. On a single TCP connection, a
//! lost segment of a large snapshot would delay heartbeats and could trigger an election.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_model::NodeId;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use super::{ChunkedUpload, Pace};
use crate::histories::Histories;
use crate::identity::Identity;
use crate::node::RaftSettings;

/// A transport for requests to one peer. It is boxed, so that a whole cluster can run in one
/// process without sockets.
pub type Transport = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>;

/// Provides the endpoint of a peer: its address, and the credentials for mutual authentication.
pub trait Channels: Send + Sync + 'static {
    /// The endpoint for `node` at `address` (host:port). It must verify that the peer is `node`.
    fn endpoint(&self, node: NodeId, address: &str) -> Result<Endpoint, ChannelError>;

    /// This node's credentials. A simulated network has none.
    fn identity(&self) -> Option<&Identity> {
        None
    }

    /// The current address of `node`. `address` is the address in Raft's membership.
    fn peer_address(&self, _node: NodeId, address: &str) -> String {
        address.to_owned()
    }

    /// Makes a transport that connects on first use, and again after a failure.
    fn connect(&self, _node: NodeId, endpoint: Endpoint) -> Transport {
        into_transport(endpoint.connect_lazy())
    }
}

/// Wraps a tonic channel as a `Transport`.
#[must_use]
pub fn into_transport(channel: Channel) -> Transport {
    Transport::new(channel.map_err(|error| Status::from_error(Box::new(error))))
}

/// A channel to a peer could not be set up.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot reach member {node} at {address}: {reason}")]
pub struct ChannelError {
    pub node: NodeId,
    pub address: String,
    pub reason: String,
}

/// One connection to each peer. A connection is made on first use, and replaced when the peer's
/// address, the timing or this node's certificate changes.
pub struct Connections {
    channels: Arc<dyn Channels>,
    tune: fn(Endpoint, Duration) -> Endpoint,
    open: Mutex<BTreeMap<NodeId, (ConnectionSettings, Transport)>>,
}

#[derive(PartialEq)]
struct ConnectionSettings {
    address: String,
    timeout: Duration,
    certificate_renewals: Option<u32>,
}

impl Connections {
    /// `tune` sets the limits of each new connection; see [`tuned`].
    pub fn new(channels: Arc<dyn Channels>, tune: fn(Endpoint, Duration) -> Endpoint) -> Self {
        Self { channels, tune, open: Mutex::default() }
    }

    /// The connection to `node`. A new connection runs on the caller's runtime, and is tuned with
    /// `timeout`.
    pub fn to(
        &self,
        node: NodeId,
        address: &str,
        timeout: Duration,
    ) -> Result<Transport, ChannelError> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let address = self.channels.peer_address(node, address);
        let certificate_renewals = self.channels.identity().map(Identity::renewals);
        let wanted = ConnectionSettings { address, timeout, certificate_renewals };
        if let Some((settings, transport)) = open.get(&node)
            && *settings == wanted
        {
            return Ok(transport.clone());
        }
        let endpoint = (self.tune)(self.channels.endpoint(node, &wanted.address)?, timeout);
        let transport = self.channels.connect(node, endpoint);
        open.insert(node, (wanted, transport.clone()));
        Ok(transport)
    }

    /// Drops the connections to the peers for which `which` is true. Calls in progress continue.
    pub fn forget(&self, which: impl Fn(NodeId) -> bool) {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).retain(|node, _| !which(*node));
    }
}

/// The kind of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Heartbeats and votes.
    Urgent,
    Log,
    /// Snapshots, and configurations that are uploaded to the leader.
    Snapshot,
    /// Proposals and queries.
    Lease,
}

/// Raft's connections to its peers.
pub(crate) struct Peers {
    /// The connections run on Raft's runtime, whichever thread opens them.
    runtime: Handle,
    /// Indexed by [`Lane`].
    lanes: [Connections; 4],
    settings: watch::Receiver<RaftSettings>,
    pub(crate) histories: Arc<Histories>,
}

impl Peers {
    pub(crate) fn new(
        channels: Arc<dyn Channels>,
        settings: watch::Receiver<RaftSettings>,
        histories: Arc<Histories>,
    ) -> Arc<Self> {
        let lane = |_| Connections::new(channels.clone(), tuned);
        let lanes = std::array::from_fn(lane);
        Arc::new(Self { runtime: Handle::current(), lanes, settings, histories })
    }

    pub(crate) fn pace(&self) -> Pace {
        Pace::new(self.settings.borrow().timing.heartbeat)
    }

    /// See [`RaftNode::upload`](crate::node::RaftNode::upload).
    pub(crate) async fn upload(
        &self,
        to: NodeId,
        address: &str,
        message: Vec<u8>,
    ) -> Result<u64, Status> {
        let limit = self.settings.borrow().propose_limit();
        let transport = self.channel(to, address, Lane::Snapshot);
        let transport = transport.map_err(|error| Status::unavailable(error.to_string()))?;
        let chunked = ChunkedUpload::of(message, rand::random()).await?;
        chunked.upload(transport, self.pace(), limit).await
    }

    pub(crate) fn channel(
        &self,
        node: NodeId,
        address: &str,
        lane: Lane,
    ) -> Result<Transport, ChannelError> {
        let _entered = self.runtime.enter();
        let timeout = self.settings.borrow().connection_timeout();
        self.lanes[lane as usize].to(node, address, timeout)
    }

    /// Drops the connections to a node that has left the cluster.
    pub(crate) fn forget(&self, node: NodeId) {
        self.lanes.iter().for_each(|lane| lane.forget(|peer| peer == node));
    }
}

/// Configures a connection between nodes: a connect timeout, keepalive pings while a call is
/// pending, and `TCP_NODELAY`. An idle connection is pinged when it is next used.
#[must_use]
pub fn tuned(endpoint: Endpoint, timeout: Duration) -> Endpoint {
    endpoint
        .connect_timeout(timeout)
        // A connection that carries frequent heartbeats needs no pings.
        .http2_keep_alive_interval(timeout * 3 / 4)
        .keep_alive_timeout(timeout)
        .tcp_nodelay(true)
        .tcp_keepalive(Some(Duration::from_secs(10)))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
}
