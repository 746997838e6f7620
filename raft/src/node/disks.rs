//! Checks whether the members' disks could commit an entry promptly.
//!
//! Renewals need no disk, so VIPs survive stalled disks as long as the log is idle. But after a new
//! entry, a member replies to no heartbeat until it has stored that entry, and the leader steps
//! down. So a member probes the disks before it proposes an entry that is not urgent.

use std::collections::BTreeSet;

use leasehold_model::NodeId;
use leasehold_proto::peer::ProbeDiskRequest;
use leasehold_proto::peer::lease_client::LeaseClient;
use tokio::task::JoinSet;

use super::RaftNode;
use super::members::is_quorum;
use crate::network::Lane;
use crate::store::Probe;

impl RaftNode {
    /// Whether the leader and a majority of the voters can each sync a write within half of
    /// `election_max`. The log counts as stalled after a whole `election_max`. `own` probes this
    /// node's disk.
    pub async fn disks_are_responsive(&self, own: &Probe) -> bool {
        let Some(leader) = self.leadership().borrow().leader else { return false };
        let members = self.members();
        let mut probes = JoinSet::new();
        for (node, peer) in members.voters {
            let (raft, own) = (self.clone(), own.clone());
            probes.spawn(async move { raft.probe(node, &peer.address, &own).await.map(|()| node) });
        }
        let enough = async {
            let mut quick = BTreeSet::new();
            while let Some(probed) = probes.join_next().await {
                quick.extend(probed.ok().flatten());
                let is_quick = |node| quick.contains(&node);
                if is_quick(leader) && is_quorum(&members.voter_sets, is_quick) {
                    return true;
                }
            }
            false
        };
        tokio::time::timeout(self.timing().election_max / 2, enough).await.unwrap_or(false)
    }

    async fn probe(&self, node: NodeId, address: &str, own: &Probe) -> Option<()> {
        if node == self.node() {
            return own.sync().await.ok();
        }
        let channel = self.engine().peers.channel(node, address, Lane::Lease).ok()?;
        LeaseClient::new(channel).probe_disk(ProbeDiskRequest {}).await.ok().map(drop)
    }
}
