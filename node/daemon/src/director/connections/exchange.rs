//! Carries the copies between directors, apart from Raft's connections.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Epoch, GroupId, NodeId};
use leasehold_node_core::host::copies::{Answer, Outcome, Part, TimeWaits};
use leasehold_node_lease::calling_node;
use leasehold_proto::peer::copies_client::CopiesClient;
use leasehold_proto::peer::{CopyPart, CopyRequest, CopyResponse, CopyTimeWaits, copies_server};
use leasehold_raft::network::{Channels, Connections, Transport, tuned};
use leasehold_raft::node::RaftNode;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tonic::{Code, Request, Response, Status};

/// A call fails if its connection is silent for this long, and in any case after the second time.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Each holder has one call at a time.
const QUEUED_CALLS: usize = 8;

/// A holder's call, and where its answer goes.
pub(crate) type Call = (NodeId, Vec<Part>, oneshot::Sender<Answer>);

pub(super) struct CopySender {
    raft: RaftNode,
    connections: Connections,
    calls: JoinSet<(NodeId, Outcome)>,
}

impl CopySender {
    pub(super) fn new(raft: RaftNode, channels: Arc<dyn Channels>) -> Self {
        let connections = Connections::new(channels, |endpoint, connects_within| {
            tuned(endpoint, KEEPALIVE_TIMEOUT.max(connects_within)).connect_timeout(connects_within)
        });
        Self { raft, connections, calls: JoinSet::new() }
    }

    pub(super) fn call(&mut self, node: NodeId, parts: Vec<Part>) {
        let address = self.raft.state().borrow().members.get(&node).map(|it| it.address.clone());
        let timeout = self.raft.connection_timeout();
        let transport =
            address.and_then(|address| self.connections.to(node, &address, timeout).ok());
        self.calls.spawn(async move {
            let call =
                async { tokio::time::timeout(CALL_TIMEOUT, store(transport?, parts)).await.ok() };
            (node, call.await.unwrap_or(Outcome::Failed))
        });
    }

    /// Resolves when a call ends. `None` at once without a call.
    pub(super) async fn call_ended(&mut self) -> Option<(NodeId, Outcome)> {
        let (node, outcome) = self.calls.join_next().await?.ok()?;
        if outcome == Outcome::Failed {
            self.connections.forget(|peer| peer == node);
        }
        Some((node, outcome))
    }
}

async fn store(transport: Transport, parts: Vec<Part>) -> Outcome {
    let parts = parts.into_iter().map(|part| {
        let Part {
            group,
            epoch,
            snapshot,
            sequence,
            records,
            ends_snapshot,
            asks_for_rest,
            time_waits,
        } = part;
        let group = group.0;
        let epoch = epoch.0;
        let time_waits =
            Vec::from_iter(time_waits.into_iter().map(|it| CopyTimeWaits {
                left_ms: it.left.as_millis() as u32,
                records: it.records,
            }));
        CopyPart {
            group,
            epoch,
            snapshot,
            sequence,
            records,
            ends_snapshot,
            asks_for_rest,
            time_waits,
        }
    });
    match CopiesClient::new(transport).store(CopyRequest { parts: parts.collect() }).await {
        Ok(response) => {
            let CopyResponse { refused, rest } = response.into_inner();
            Outcome::Answered(Answer {
                refused: refused.into_iter().map(GroupId).collect(),
                rest: rest.into_iter().map(|(group, records)| (GroupId(group), records)).collect(),
            })
        }
        Err(status) if status.code() == Code::Unimplemented => Outcome::Unsupported,
        Err(error) => {
            tracing::debug!(%error, "could not send copies of connections");
            Outcome::Failed
        }
    }
}

/// Passes the holders' calls to the connections thread, which takes parts only from a group's holder.
#[derive(Clone)]
pub(crate) struct CopyReceiver(mpsc::Sender<Call>);

impl CopyReceiver {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Call>) {
        let (sender, calls) = mpsc::channel(QUEUED_CALLS);
        (Self(sender), calls)
    }
}

#[tonic::async_trait]
impl copies_server::Copies for CopyReceiver {
    async fn store(&self, request: Request<CopyRequest>) -> tonic::Result<Response<CopyResponse>> {
        let holder = calling_node(request.extensions())?;
        let parts = request.into_inner().parts.into_iter().map(|part| {
            let CopyPart {
                group,
                epoch,
                snapshot,
                sequence,
                records,
                ends_snapshot,
                asks_for_rest,
                time_waits,
            } = part;
            let group = GroupId(group);
            let epoch = Epoch(epoch);
            let time_waits = Vec::from_iter(time_waits.into_iter().map(|it| TimeWaits {
                left: Duration::from_millis(it.left_ms.into()),
                records: it.records,
            }));
            Part {
                group,
                epoch,
                snapshot,
                sequence,
                records,
                time_waits,
                ends_snapshot,
                asks_for_rest,
            }
        });
        let (sender, answer) = oneshot::channel();
        // If that fails, so does the answer.
        let _ = self.0.send((holder, parts.collect(), sender)).await;
        let Answer { refused, rest } =
            answer.await.map_err(|_| Status::unavailable("this member keeps no copies now"))?;
        Ok(Response::new(CopyResponse {
            refused: refused.into_iter().map(|group| group.0).collect(),
            rest: rest.into_iter().map(|(group, records)| (group.0, records)).collect(),
        }))
    }
}
