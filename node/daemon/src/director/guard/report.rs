//! Notifies the peers that this node's daemon is dead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use leasehold_model::NodeId;
use leasehold_node_lease::lease_name;
use leasehold_proto::peer::DaemonDiedRequest;
use leasehold_proto::peer::lease_client::LeaseClient;
use leasehold_raft::Peer;
use leasehold_raft::identity::Identity;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::lists::LastLists;
use super::message::Cleanup;
use crate::member::dial::{Dialer, read_sources};

/// The time limit for notifying the peers. By then the cluster has detected the failure anyway.
const LIMIT: Duration = Duration::from_secs(5);

/// The time limit for connecting to a peer. It grows with the ttl, since a long ttl allows a slow network.
fn handshake_limit(hung_after: Duration) -> Duration {
    (hung_after / 5).clamp(Duration::from_millis(200), LIMIT / 2)
}

/// The result of the call to each peer, by name.
pub(super) type PeerResults = Vec<(String, anyhow::Result<()>)>;

/// Calls all peers in parallel. If the daemon was the leader, the first peer reached is asked to
/// stand for election at once, which saves the election timeout. The directors then get the `lists`.
pub(super) async fn notify_peers(
    identity: Identity,
    cleanup: &Cleanup,
    lists: &LastLists,
) -> PeerResults {
    // Don't use a VIP as the source address: the VIPs are still bound, but the fence drops their
    // traffic.
    let sources = read_sources(|bound| cleanup.vips.contains(&bound.address));
    let handshake = handshake_limit(cleanup.hung_after);
    let sources = tokio::time::timeout(handshake, sources).await.unwrap_or_default();
    let dialer = Arc::new(Dialer { identity: Arc::new(identity), sources });
    let mut calls = JoinSet::new();
    // True once a peer was asked to stand for election, or if no election is needed.
    let asked = Arc::new(AtomicBool::new(!cleanup.cluster.leading));
    for (node, Peer { name, address }) in cleanup.cluster.peers.iter().cloned() {
        let request = DaemonDiedRequest {
            node: dialer.identity.node().0,
            released: cleanup.held.clone().into_iter().map(lease_name).collect(),
            was_leader: cleanup.cluster.leading,
            stand_for_election: false,
        };
        let call = notify_peer(dialer.clone(), node, address, handshake, request, asked.clone());
        let lists = lists.clone();
        calls.spawn(async move {
            let notified = call.await;
            if let Ok(channel) = &notified {
                lists.send_to(node, channel).await;
            }
            (name, notified.map(drop))
        });
    }
    let mut results = PeerResults::new();
    let all = async {
        while let Some(done) = calls.join_next().await {
            results.extend(done.ok());
        }
    };
    let _ = tokio::time::timeout(LIMIT, all).await;
    for (_, peer) in &cleanup.cluster.peers {
        let timed_out = || Err(anyhow!("no reply within {LIMIT:?}"));
        if !results.iter().any(|(name, _)| *name == peer.name) {
            results.push((peer.name.clone(), timed_out()));
        }
    }
    results
}

async fn notify_peer(
    dialer: Arc<Dialer>,
    peer: NodeId,
    address: String,
    handshake: Duration,
    mut request: DaemonDiedRequest,
    asked: Arc<AtomicBool>,
) -> anyhow::Result<Channel> {
    let channel = dialer.open(peer, &address, handshake / 2);
    let channel = tokio::time::timeout(handshake, channel).await??;
    // Only the first peer to connect stands for election.
    request.stand_for_election = !asked.swap(true, Ordering::Relaxed);
    LeaseClient::new(channel.clone()).daemon_died(request).await?;
    Ok(channel)
}

#[cfg(test)]
mod tests {
    use leasehold_raft::lease::{Profile, Timing};

    use super::*;
    use crate::director::guard::hung_after;

    #[test]
    fn a_slow_profile_has_more_time_for_the_handshake() {
        let limit = |profile| handshake_limit(hung_after(&Timing::profile(profile))).as_millis();
        assert_eq!([Profile::Fastest, Profile::Default, Profile::Wan].map(limit), [200, 200, 1200]);
        assert!(handshake_limit(Duration::from_secs(600)) < LIMIT);
    }
}
