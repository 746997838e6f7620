//! Calls to the leader: over the network, or within this process if this node leads.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Epoch, GroupId, NodeId};
use leasehold_node_core::lease::leader::{Leases, ReportMessage};
use leasehold_proto::peer::lease_client::LeaseClient;
use leasehold_proto::peer::{LeaseName, ProposeRequest, RenewRequest};
use leasehold_raft::network::{Channels, Connections, Transport, tuned};
use leasehold_raft::node::{Leadership, RaftNode};
use leasehold_raft::state::{Cause, Command};
use tokio::sync::watch;
use tonic::transport::Endpoint;

use crate::governor::Handle;

/// A client for the current leader. Its calls and connections run on the runtime that made it.
#[derive(Clone)]
pub struct ToLeader {
    node: NodeId,
    governor: Handle,
    connections: Arc<Connections>,
    leadership: watch::Receiver<Leadership>,
    raft: RaftNode,
    pub(crate) runtime: tokio::runtime::Handle,
}

impl ToLeader {
    pub fn new(governor: Handle, raft: &RaftNode, channels: Arc<dyn Channels>) -> Self {
        Self {
            node: raft.node(),
            governor,
            connections: Arc::new(Connections::new(channels, tuned_for_reports)),
            leadership: raft.leadership(),
            raft: raft.clone(),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// Sends a report. Returns whether a leader has received it in time.
    pub(crate) async fn report(self, report: ReportMessage) -> bool {
        let answer = tokio::time::timeout(self.limit(), self.send_report(report)).await;
        if answer.is_err() {
            // The connection may be hung. Drop it, so that the next report reconnects.
            self.connections.forget(|_| true);
        }
        answer == Ok(Some(()))
    }

    async fn send_report(&self, report: ReportMessage) -> Option<()> {
        let leader = self.leadership.borrow().clone();
        if leader.is_leader {
            return self.governor.report(self.node, report).await.then_some(());
        }
        let ReportMessage { sent, leases, programmed, mut content } = report;
        content.silent_peers = self.raft.unreachable_peers();
        content.avoids_leading = self.raft.avoids_leading();
        let hears = self.raft.asked_for_leader();
        let request = RenewRequest {
            node: self.node.0,
            sent: sent.0,
            leases: leases.into_iter().map(lease_name).collect(),
            programmed_index: programmed,
            eligibility: serde_json::to_vec(&content).ok()?,
            hears: hears.into_iter().map(|node| node.0).collect(),
            history: Some(self.raft.histories().own_position()),
            stalls: Some(self.raft.recent_stalls()),
        };
        LeaseClient::new(self.channel(&leader)?).renew(request).await.ok()?;
        self.raft.record_leader_reply();
        Some(())
    }

    /// Notifies the leader that this node has stopped serving these leases.
    pub(crate) async fn release(self, leases: Leases, cause: Cause) {
        // Ignore a failure: the holder repeats a release until it is committed.
        let _ = tokio::time::timeout(self.limit(), self.send_release(leases, cause)).await;
    }

    async fn send_release(&self, leases: Leases, cause: Cause) -> Option<()> {
        let leader = self.leadership.borrow().clone();
        if leader.is_leader {
            self.governor.release(self.node, leases, cause).await;
            return Some(());
        }
        let release = |(group, epoch)| Command::Release { group, epoch, next: None, cause };
        let command = Command::batch(leases.into_iter().map(release).collect());
        let history = Some(self.raft.histories().own_position());
        let request = ProposeRequest { command: serde_json::to_vec(&command).ok()?, history };
        LeaseClient::new(self.channel(&leader)?).propose(request).await.ok()?;
        Some(())
    }

    /// The timeout of a call. A later reply is useless, because another report was sent meanwhile.
    fn limit(&self) -> Duration {
        self.raft.timing().ttl
    }

    fn channel(&self, leader: &Leadership) -> Option<Transport> {
        let node = leader.leader?;
        let address = leader.leader_address.as_ref()?;
        self.connections.forget(|peer| peer != node);
        self.connections.to(node, address, self.raft.connection_timeout()).ok()
    }
}

/// Like [`tuned`], but sends the first ping later. Detecting a hung connection takes the same total
/// time. Without this delay, a member that has no leases would send one ping with each of its
/// frequent calls in the default profile.
pub(crate) fn tuned_for_reports(endpoint: Endpoint, idle: Duration) -> Endpoint {
    let ping_after = idle * 9 / 8;
    let answer_within = idle * 5 / 8;
    tuned(endpoint, idle).http2_keep_alive_interval(ping_after).keep_alive_timeout(answer_within)
}

/// Converts a lease's group and epoch to the protobuf form.
#[must_use]
pub fn lease_name((group, epoch): (GroupId, Epoch)) -> LeaseName {
    LeaseName { group: group.0, epoch: epoch.0 }
}
