//! Tests of adding, promoting, demoting and removing members.

use leasehold_model::NodeId;

use super::cluster::{Cluster, ELECTION_MIN, token, within};
use crate::node::MembershipError;

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_can_be_promoted_demoted_and_removed() {
    let mut cluster = Cluster::of(3).await;
    cluster.join(4).await;
    let members = cluster.raft(1).members();
    assert!(members.learners.contains_key(&NodeId(4)));
    within(cluster.raft(1).promote(NodeId(4))).await.unwrap();
    let members = cluster.raft(1).members();
    assert_eq!(members.voters.len(), 4);
    assert_eq!(members.voter_sets.len(), 1);
    within(cluster.raft(1).demote(NodeId(4))).await.unwrap();
    assert!(cluster.raft(1).members().learners.contains_key(&NodeId(4)));
    within(cluster.raft(1).remove(NodeId(4))).await.unwrap();
    let members = cluster.raft(1).members();
    assert!(members.learners.is_empty());
    assert_eq!(members.voters.len(), 3);
    within(cluster.raft(1).propose(token(1))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_changes_members_and_never_takes_itself_out() {
    let cluster = Cluster::of(3).await;
    let refused = within(cluster.raft(2).demote(NodeId(3))).await.unwrap_err();
    assert_eq!(refused, MembershipError::NotLeader { leader: Some(NodeId(1)) });
    let refused = within(cluster.raft(1).remove(NodeId(1))).await.unwrap_err();
    assert_eq!(refused, MembershipError::Leads(NodeId(1)));
}

/// Commits enough entries on node 1 for a snapshot to replace the first ones. Returns the last
/// index.
pub(super) async fn outgrow_the_log(cluster: &Cluster) -> u64 {
    let mut last = 0;
    for batch in 0..50 {
        let some = (0..100).map(|number| cluster.raft(1).propose(token(batch * 100 + number)));
        for proposed in within(futures::future::join_all(some)).await {
            last = last.max(proposed.unwrap().index);
        }
    }
    last
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_gets_a_snapshot_of_purged_entries() {
    let mut cluster = Cluster::of(1).await;
    let last = outgrow_the_log(&cluster).await;
    cluster.join(2).await;
    cluster.applied(last).await;
    assert_eq!(cluster.raft(2).state().borrow().tokens.len(), 5000);
    assert!(cluster.nodes[&NodeId(2)].disk.has_snapshot());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_snapshot_is_not_read_again_and_again_for_a_member_that_is_away() {
    let mut cluster = Cluster::with_timeouts(1).await;
    cluster.join(2).await;
    cluster.wires.isolate(NodeId(2), [NodeId(1)]);
    let was_read = cluster.nodes[&NodeId(1)].disk.watch_snapshot_reads();
    let last = outgrow_the_log(&cluster).await;
    within(async {
        while !was_read() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    // Sleeps long enough for several attempts to send the snapshot to fail.
    tokio::time::sleep(ELECTION_MIN * 10).await;
    assert!(!was_read());
    cluster.wires.heal();
    cluster.applied(last).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_was_interrupted_can_be_finished() {
    let mut cluster = Cluster::with_timeouts(3).await;
    cluster.join(4).await;
    // Released versions take two entries for every change, and this version for a swap of voters.
    // Abort after the first entry has been appended.
    let alone =
        |id| cluster.wires.isolate(NodeId(id), (1..=4).filter(|peer| *peer != id).map(NodeId));
    alone(2);
    alone(3);
    let raft = cluster.raft(1).engine().raft.clone();
    let swap = openraft::ChangeMembers::ReplaceAllVoters([1, 2, 4].into());
    let swapping = tokio::spawn(async move { raft.change_membership(swap, true).await });
    within(async {
        while cluster.raft(1).voter_sets().len() < 2 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    swapping.abort();
    // Keep node 3 isolated, so that only a node with node 1's new entry can win an election.
    cluster.wires.heal();
    alone(3);
    within(async {
        loop {
            let leader = cluster.raft(cluster.led_by_another(0).await.0);
            assert_eq!(leader.voter_sets().len(), 2, "nobody went on");
            if leader.finish_membership_change().await.is_ok() {
                let members = leader.members();
                assert_eq!(members.voter_sets, [[1, 2, 4].map(NodeId).into()]);
                return;
            }
        }
    })
    .await;
}
