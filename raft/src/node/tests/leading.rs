//! Tests of elections, leadership confirmation and leadership transfer.

use std::time::{Duration, Instant};

use leasehold_model::NodeId;
use leasehold_proto::peer::RaftMessage;
use leasehold_proto::peer::raft_client::RaftClient;
use leasehold_raft_core::state::Command;
use tonic::Code;

use super::cluster::{Cluster, ELECTION_MIN, NEVER, TTL, is_done, token, within};
use crate::leadership::Reason;
use crate::node::settings::STORE_LIMIT;
use crate::node::{ElectionError, NotLeader, ProposeError};

fn nodes(ids: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
    ids.into_iter().map(NodeId).collect()
}

impl crate::node::RaftNode {
    pub(super) async fn transfer_leadership(&self, to: NodeId) -> Result<(), ElectionError> {
        let term = self.leadership().borrow().term;
        self.begin_transfer(to).await?;
        self.elected_after(term, self.limits().transfer()).await
    }
}

/// Commits an entry and kills the leader. Returns the time until which the voters refuse any
/// election that a timeout starts.
async fn kill_leader(cluster: &mut Cluster) -> Instant {
    let refused_until = Instant::now() + STORE_LIMIT;
    cluster.applied(within(cluster.raft(1).propose(token(0))).await.unwrap().index).await;
    cluster.kill(1);
    refused_until
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_can_propose() {
    let cluster = Cluster::of(3).await;
    let mut last = 0;
    for id in 1..=3 {
        let proposed = within(cluster.raft(id).propose(token(id))).await.unwrap();
        assert!(is_done(&proposed.outcome));
        last = proposed.index;
    }
    cluster.applied(last).await;
    let states: Vec<_> = (1..=3).map(|id| cluster.raft(id).state().borrow().clone()).collect();
    assert_eq!(states[0].tokens.len(), 3);
    assert_eq!(states[0], states[1]);
    assert_eq!(states[0], states[2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_leader_is_replaced_as_soon_as_its_renewals_are_missed() {
    let mut cluster = Cluster::new(3, NEVER, TTL).await;
    let timeout = kill_leader(&mut cluster).await;
    assert_eq!(cluster.led_by_another(1).await, NodeId(2));
    assert!(Instant::now() < timeout, "a timeout may have started the election");
    let proposed = within(cluster.raft(2).propose(token(1))).await.unwrap();
    cluster.applied(proposed.index).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_dead_leader_is_replaced_after_a_timeout_if_the_renewals_show_no_failure() {
    let mut cluster = Cluster::new(3, ELECTION_MIN, NEVER).await;
    let timeout = kill_leader(&mut cluster).await;
    let next = cluster.led_by_another(1).await;
    assert!(Instant::now() >= timeout, "the voters did not wait for their leader");
    // Allows for the pause between pre-votes, and for a split vote on a busy machine.
    assert!(timeout.elapsed() < ELECTION_MIN * 10, "took {:?} more", timeout.elapsed());
    let proposed = within(cluster.raft(next.0).propose(token(1))).await.unwrap();
    cluster.applied(proposed.index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_leader_does_not_resume_its_leadership() {
    let mut cluster = Cluster::with_timeouts(3).await;
    let disk = cluster.kill(1);
    let next = cluster.led_by_another(1).await;
    within(cluster.raft(next.0).propose(token(1))).await.unwrap();
    cluster.start(1, disk).await;
    // The node restarted on a new port, so its peers cannot reach it. It must not resume its old
    // leadership.
    assert!(!cluster.raft(1).leadership().borrow().is_leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_can_confirm_leadership() {
    let cluster = Cluster::of(3).await;
    within(cluster.raft(1).confirm()).await.unwrap();
    let mut follows = cluster.raft(2).leadership();
    within(follows.wait_for(|current| current.leader == Some(NodeId(1)))).await.unwrap();
    let refusal = within(cluster.raft(2).confirm()).await.unwrap_err();
    assert_eq!(refusal, NotLeader::Follows { leader: Some(NodeId(1)) });
}

#[tokio::test(flavor = "multi_thread")]
async fn many_concurrent_confirmations_all_succeed() {
    let cluster = Cluster::of(3).await;
    let raft = cluster.raft(1);
    let proofs = (0..500).map(|_| raft.confirm());
    for proof in within(futures::future::join_all(proofs)).await {
        proof.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_cannot_confirm_and_is_replaced() {
    let cluster = Cluster::with_timeouts(3).await;
    within(cluster.raft(1).confirm()).await.unwrap();
    cluster.wires.isolate(NodeId(1), nodes([2, 3]));
    within(cluster.raft(1).confirm()).await.unwrap_err();
    let next = cluster.led_by_another(1).await;
    within(cluster.raft(next.0).confirm()).await.unwrap();
    within(cluster.raft(1).confirm()).await.unwrap_err();
    let proposed = within(cluster.raft(next.0).propose(token(1))).await.unwrap();
    cluster.wires.heal();
    cluster.applied(proposed.index).await;
    assert!(!cluster.raft(1).leadership().borrow().is_leader);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_proposal_without_a_quorum_has_an_unknown_outcome() {
    let cluster = Cluster::with_timeouts(3).await;
    cluster.wires.isolate(NodeId(1), nodes([2, 3]));
    let error = within(cluster.raft(1).propose_local(token(1))).await.unwrap_err();
    assert!(matches!(error, ProposeError::Unknown(_)), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_requested_election_does_not_wait_for_a_timeout() {
    let mut cluster = Cluster::of(3).await;
    let timeout = kill_leader(&mut cluster).await;
    within(cluster.raft(2).change_leader(Reason::LeaderFailed)).await.unwrap();
    assert!(cluster.raft(2).leadership().borrow().is_leader);
    assert!(Instant::now() < timeout, "a timeout may have started the election");
    within(cluster.raft(3).propose(token(2))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_transferred_to_the_named_voter() {
    let cluster = Cluster::of(3).await;
    within(cluster.raft(1).transfer_leadership(NodeId(3))).await.unwrap();
    assert_eq!(cluster.raft(1).leadership().borrow().leader, Some(NodeId(3)));
    within(cluster.raft(1).confirm()).await.unwrap_err();
    assert_eq!(cluster.led_by_another(1).await, NodeId(3));
    within(cluster.raft(3).confirm()).await.unwrap();
    let refused = cluster.raft(1).transfer_leadership(NodeId(2)).await.unwrap_err();
    assert_eq!(refused, ElectionError::NotLeader);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_nobody_reaches_learns_who_leads() {
    let cluster = Cluster::with_timeouts(3).await;
    cluster.wires.shut(NodeId(1), nodes([2, 3]));
    let firewalled = cluster.raft(1);
    // The new leader's heartbeats do not arrive.
    let moved = firewalled.transfer_leadership(NodeId(3));
    let mut leadership = firewalled.leadership();
    let follows = leadership.wait_for(|now| now.leader == Some(NodeId(3)));
    let (_, follows) = within(async { tokio::join!(moved, follows) }).await;
    let term = follows.unwrap().term;
    // Node 1 can learn of the new leader before that leader's first heartbeat has reached node 2.
    let has_heartbeat = || cluster.raft(2).leader_sent_within(term, Duration::from_secs(60));
    within(async {
        while !(firewalled.has_leader() && has_heartbeat()) {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(!firewalled.leader_sent_within(term, Duration::from_secs(60)));
    assert!(!cluster.raft(3).reaches(NodeId(1), Duration::from_secs(60)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_with_a_stalled_disk_gives_up() {
    let cluster = Cluster::with_timeouts(3).await;
    within(cluster.raft(1).confirm()).await.unwrap();
    cluster.nodes[&NodeId(1)].disk.stall(true);
    let raft = cluster.raft(1).clone();
    let proposal = tokio::spawn(async move { raft.propose_local(token(1)).await });
    let next = cluster.led_by_another(1).await;
    within(cluster.raft(1).confirm()).await.unwrap_err();
    within(cluster.raft(next.0).confirm()).await.unwrap();
    cluster.nodes[&NodeId(1)].disk.stall(false);
    // Whatever the outcome of the stalled proposal, the cluster must keep working.
    let _ = within(proposal).await.unwrap();
    let proposed = within(cluster.raft(next.0).propose(token(2))).await.unwrap();
    cluster.applied(proposed.index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_for_another_node_is_refused() {
    let cluster = Cluster::of(1).await;
    let address = &cluster.nodes[&NodeId(1)].peer.address;
    let mut client = RaftClient::connect(format!("http://{address}")).await.unwrap();
    let status = client.vote(RaftMessage { to: 7, ..RaftMessage::default() }).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    let status = client.vote(RaftMessage { to: 1, ..RaftMessage::default() }).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
}

/// A lease that had expired in the earlier term may since have been renewed by another leader.
#[tokio::test(flavor = "multi_thread")]
async fn a_decision_of_an_earlier_term_is_refused_though_the_same_node_leads_again() {
    let cluster = Cluster::of(3).await;
    let raft = cluster.raft(1);
    let earlier = raft.leadership().borrow().term;
    for (from, to) in [(1, 3), (3, 1)] {
        within(cluster.raft(from).transfer_leadership(NodeId(to))).await.unwrap();
        within(cluster.raft(to).leadership().wait_for(|current| current.is_leader)).await.unwrap();
    }
    // Until a quorum has acknowledged it, a new leader refuses proposals of any term.
    within(raft.confirm()).await.unwrap();
    let refusal = within(raft.propose_in(earlier, token(1))).await.unwrap_err();
    assert!(matches!(refusal, ProposeError::NotLeader { .. }), "{refusal}");
    let current = raft.leadership().borrow().term;
    let proposed = within(raft.propose_in(current, token(2))).await.unwrap();
    cluster.applied(proposed.index).await;
    assert_eq!(raft.state().borrow().tokens.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_send_large_entries_to_members_that_have_them() {
    let cluster = Cluster::of(3).await;
    for _ in 0..16 {
        // Random data, so that compression does not shrink the entries.
        let hash = (0..3000).map(|_| rand::random::<u64>().to_string()).collect();
        let role = leasehold_model::Role::Director;
        let large = Command::AddToken { hash, role, expires_unix_ms: u64::MAX };
        let proposed = within(cluster.raft(1).propose(large)).await.unwrap();
        cluster.applied(proposed.index).await;
    }
    let before = cluster.wires.sent();
    within(cluster.raft(1).transfer_leadership(NodeId(2))).await.unwrap();
    let leader = cluster.led_by_another(1).await;
    let proposed = within(cluster.raft(leader.0).propose(token(1))).await.unwrap();
    cluster.applied(proposed.index).await;
    let sent = cluster.wires.sent() - before;
    assert!(sent < before / 5, "{sent} bytes after the election, and {before} before it");
}
