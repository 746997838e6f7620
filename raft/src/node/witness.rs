//! What Raft does differently because a witness can't sign entries or snapshots.

use std::sync::Weak;
use std::time::Duration;

use leasehold_model::{NodeId, Role};
use leasehold_proto::peer::CopySnapshotRequest;
use leasehold_proto::peer::raft_client::RaftClient;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::mpsc;

use super::{Inner, RaftNode};
use crate::leadership::Reason;
use crate::network::Lane;
use crate::store::CopyRequest;

/// Enough for the largest snapshot on a slow link.
const COPY_LIMIT: Duration = Duration::from_secs(600);

/// Fetches a witness's snapshots from the directors, which would refuse any that it built itself.
pub(super) async fn copy_snapshots(
    inner: Weak<Inner>,
    mut requests: mpsc::Receiver<CopyRequest>,
) -> Option<()> {
    loop {
        let (range, reply) = requests.recv().await?;
        let request = CopySnapshotRequest { min_index: *range.start(), max_index: *range.end() };
        let node = RaftNode { inner: inner.upgrade()? };
        let state = node.inner.state.borrow().clone();
        for (id, member) in state.members.iter().filter(|(_, member)| member.role == Role::Director)
        {
            if let Some(snapshot) = node.copy_snapshot(*id, &member.address, request).await {
                drop(reply.send(snapshot));
                break;
            }
        }
    }
}

impl RaftNode {
    /// Call this before an operator's change is sent to `leader`. A witness can't commit the change,
    /// and could lie about it. So if this node is a director and `leader` a witness, this tries to take
    /// the leadership, and returns the reason to look for the leader again.
    pub async fn replace_witness(&self, leader: NodeId) -> Option<String> {
        let state = self.inner.state.borrow().clone();
        if state.role_of(self.node()) != Some(Role::Director) || !state.leads_as_last_resort(leader)
        {
            return None;
        }
        // An election that this node would lose only interrupts the witness's replication. Once an entry
        // of the witness's term is applied here, this node has all that the witness inherited.
        let applied = self.engine().raft.data_metrics().borrow_watched().last_applied;
        if self.has_leader()
            && applied.is_some_and(|id| id.leader_id.term == self.status().term)
            && !self.lacks_committed_entries().await
            && let Err(error) = self.change_leader(Reason::WitnessLeads).await
        {
            tracing::debug!(%error, "could not take the leadership from the witness");
        }
        Some(format!(
            "the witness {} leads, and no director has taken over yet",
            state.name_of(leader)
        ))
    }

    async fn copy_snapshot(
        &self,
        director: NodeId,
        address: &str,
        request: CopySnapshotRequest,
    ) -> Option<Vec<u8>> {
        let mut client =
            RaftClient::new(self.engine().peers.channel(director, address, Lane::Snapshot).ok()?);
        let reply = tokio::time::timeout(COPY_LIMIT, client.copy_snapshot(request)).await.ok()?;
        self.collect(reply.ok()?.into_inner().parcel?).await.ok()
    }
}
