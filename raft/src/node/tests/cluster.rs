//! The test cluster.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_proto::peer::lease_server::{Lease, LeaseServer};
use leasehold_proto::peer::{
    DaemonDiedRequest, DaemonDiedResponse, DeliverStatementResponse, ProposeRequest,
    ProposeResponse, RenewRequest, RenewResponse, ServingRequest, ServingResponse, SignedStatement,
    VoterRenewal, VoterReply,
};
use leasehold_raft_core::lease::{Profile, Timing};
use leasehold_raft_core::state::{Command, Outcome};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

use super::links::{Plain, Wires};
use super::renewals;
use super::store::Disk;
use crate::network::server_builder;
use crate::node::{RaftNode, RaftSettings};
use crate::types::Peer;

/// A timeout that is much longer than any step of these tests.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// The shortest election timeout of [`Cluster::with_timeouts`]. The longest is twice that.
pub(super) const ELECTION_MIN: Duration = Duration::from_millis(500);

/// A timeout that does not end during a test.
pub(super) const NEVER: Duration = TIMEOUT.saturating_mul(2);

/// How long the renewals of [`Cluster::with_timeouts`] take to show a failure.
pub(super) const TTL: Duration = Duration::from_millis(500);

pub(super) struct Node {
    pub(super) raft: RaftNode,
    pub(super) disk: Disk,
    pub(super) peer: Peer,
    server: JoinHandle<()>,
    renewals: JoinHandle<()>,
}

impl Node {
    /// Stops the node abruptly, as in a crash, without notifying its peers.
    fn kill(self) -> Disk {
        self.renewals.abort();
        self.server.abort();
        self.raft.inner.end_tasks();
        let raft = self.raft.engine().raft.clone();
        tokio::spawn(async move { raft.shutdown().await });
        self.disk
    }
}

pub(super) struct Cluster {
    pub(super) wires: Arc<Wires>,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    election_min: Duration,
    ttl: Duration,
}

impl Cluster {
    /// A cluster of `voters` nodes, numbered from 1, in which node 1 leads. The renewals show no
    /// failure and no timeout of the timing ends, so the leadership stays unless the test moves it,
    /// or openraft gives up on the leader after seconds.
    pub(super) async fn of(voters: u64) -> Self {
        Self::new(voters, NEVER, NEVER).await
    }

    /// Like [`of`](Self::of), for a test that waits for a timeout or a failure.
    pub(super) async fn with_timeouts(voters: u64) -> Self {
        Self::new(voters, ELECTION_MIN, TTL).await
    }

    /// The renewals show a failure after `ttl`.
    pub(super) async fn new(voters: u64, election_min: Duration, ttl: Duration) -> Self {
        let mut cluster = Self { wires: Arc::default(), nodes: BTreeMap::new(), election_min, ttl };
        cluster.start(1, Disk::new()).await;
        cluster.raft(1).found().await.unwrap();
        let switch = cluster.raft(1).propose(Command::RenewWithVoters).await.unwrap();
        assert!(is_done(&switch.outcome));
        for id in 2..=voters {
            cluster.join(id).await;
            cluster.raft(1).promote(NodeId(id)).await.unwrap();
        }
        cluster.applied(cluster.raft(1).status().last_log.unwrap()).await;
        for node in cluster.nodes.values() {
            let mut leadership = node.raft.leadership();
            within(leadership.wait_for(|current| current.leader == Some(NodeId(1)))).await.unwrap();
        }
        cluster
    }

    /// Starts a node and makes it a learner.
    pub(super) async fn join(&mut self, id: u64) {
        self.start(id, Disk::new()).await;
        let peer = self.nodes[&NodeId(id)].peer.clone();
        self.leader().add_learner(NodeId(id), peer).await.unwrap();
    }

    pub(super) async fn start(&mut self, id: u64, disk: Disk) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let settings = RaftSettings {
            node: NodeId(id),
            name: format!("ds{id}"),
            address: address.clone(),
            timing: Timing {
                heartbeat: Duration::from_millis(75),
                election_min: self.election_min,
                election_max: self.election_min * 2,
                ttl: self.election_min * 6,
                ..Timing::profile(Profile::Relaxed)
            },
        };
        let channels = Plain { me: NodeId(id), wires: Arc::clone(&self.wires) };
        let raft = RaftNode::start(settings, disk.open(), Arc::new(channels)).await.unwrap();
        let router = server_builder()
            .add_service(raft.raft_service(None))
            .add_service(LeaseServer::new(TestLeaseService(raft.clone())));
        let server = tokio::spawn(async move {
            router.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap();
        });
        self.wires.record_start(NodeId(id));
        let renewals = renewals::spawn(raft.clone(), Arc::clone(&self.wires), self.ttl);
        let peer = Peer { name: format!("ds{id}"), address };
        self.nodes.insert(NodeId(id), Node { raft, disk, peer, server, renewals });
    }

    pub(super) fn raft(&self, id: u64) -> &RaftNode {
        &self.nodes[&NodeId(id)].raft
    }

    /// The leader with the highest term.
    pub(super) fn leader(&self) -> &RaftNode {
        self.nodes
            .values()
            .map(|node| &node.raft)
            .filter(|raft| raft.leadership().borrow().is_leader)
            .max_by_key(|raft| raft.leadership().borrow().term)
            .expect("someone leads")
    }

    pub(super) fn kill(&mut self, id: u64) -> Disk {
        self.wires.record_death(NodeId(id));
        self.nodes.remove(&NodeId(id)).unwrap().kill()
    }

    /// Waits until a node other than `not` leads, and returns its id.
    pub(super) async fn led_by_another(&self, not: u64) -> NodeId {
        let waits = self.nodes.iter().filter(|(id, _)| id.0 != not).map(|(id, node)| {
            let mut leadership = node.raft.leadership();
            Box::pin(async move {
                leadership.wait_for(|current| current.is_leader).await.unwrap();
                *id
            })
        });
        within(futures::future::select_all(waits)).await.0
    }

    /// Waits until every node that runs has applied the log up to `index`.
    pub(super) async fn applied(&self, index: u64) {
        for node in self.nodes.values() {
            let mut state = node.raft.state();
            within(state.wait_for(|state| state.applied >= index)).await.unwrap();
        }
    }
}

pub(super) async fn within<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future).await.expect("done in time")
}

/// A command that changes the state visibly and is never refused.
pub(super) fn token(number: u64) -> Command {
    Command::AddToken {
        hash: format!("{number:016x}"),
        role: leasehold_model::Role::Director,
        expires_unix_ms: u64::MAX,
    }
}

pub(super) fn is_done(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Done)
}

/// The part of the daemon's `Lease` service that the Raft node depends on.
struct TestLeaseService(RaftNode);

#[tonic::async_trait]
impl Lease for TestLeaseService {
    async fn renew_with_voter(
        &self,
        _: Request<VoterRenewal>,
    ) -> Result<Response<VoterReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<RenewResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeResponse>, Status> {
        let command = serde_json::from_slice(&request.into_inner().command).unwrap();
        let proposed = self.0.propose_local(command).await?;
        let outcome = serde_json::to_vec(&proposed.outcome).unwrap();
        Ok(Response::new(ProposeResponse { outcome, log_index: proposed.index }))
    }

    async fn deliver_statement(
        &self,
        _: Request<SignedStatement>,
    ) -> Result<Response<DeliverStatementResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn serving(
        &self,
        _: Request<ServingRequest>,
    ) -> Result<Response<ServingResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn daemon_died(
        &self,
        _: Request<DaemonDiedRequest>,
    ) -> Result<Response<DaemonDiedResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }
}
