//! openraft elects and commits with a stand-in, and only with the spare that was won.

use std::collections::BTreeSet;

use leasehold_model::NodeId;

use super::cluster::{Cluster, ELECTION_MIN, token, within};
use super::membership::outgrow_the_log;
use crate::node::{MembershipError, RaftNode};

const SPARE: NodeId = NodeId::spare(7);

fn armed() -> BTreeSet<NodeId> {
    [NodeId(1), NodeId(2), SPARE].into()
}

async fn set_voters(raft: &RaftNode, to: &[BTreeSet<NodeId>]) {
    within(raft.replace_voters(&raft.voter_sets(), to)).await.unwrap();
    drop(within(raft.state().wait_for(|state| state.voters == to)).await.unwrap());
}

async fn armed_pair() -> Cluster {
    let mut cluster = Cluster::of(1).await;
    cluster.join(2).await;
    set_voters(cluster.raft(1), &[[NodeId(1)].into(), armed()]).await;
    set_voters(cluster.raft(1), &[armed()]).await;
    cluster
}

/// Proposes an entry, and asserts that it waits. Returns its index.
async fn assert_no_commit(raft: &RaftNode) -> u64 {
    let before = raft.state().borrow().applied;
    assert!(tokio::time::timeout(ELECTION_MIN, raft.propose(token(0))).await.is_err());
    assert!(raft.status().committed <= Some(before));
    before + 1
}

#[tokio::test(flavor = "multi_thread")]
async fn the_winner_is_elected_and_becomes_the_sole_voter_even_after_a_snapshot() {
    let mut cluster = armed_pair().await;
    let last = outgrow_the_log(&cluster).await;
    cluster.kill(1);
    let winner = cluster.raft(2);
    winner.record_win(SPARE).await;
    assert_eq!(cluster.led_by_another(1).await, NodeId(2));
    let index = within(winner.propose(token(0))).await.unwrap().index;
    assert!(index > last);
    cluster.applied(index).await;
    set_voters(winner, &[armed(), [NodeId(2)].into()]).await;
    let early = winner.finish_membership_change().await;
    assert!(matches!(early, Err(MembershipError::Refused(_))), "{early:?}");
    set_voters(winner, &[[NodeId(2)].into()]).await;
    assert_eq!(Vec::from_iter(winner.members().learners.into_keys()), [NodeId(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_commits_alone_only_once_it_has_won_this_spare() {
    let mut cluster = armed_pair().await;
    cluster.applied(outgrow_the_log(&cluster).await).await;
    cluster.wires.isolate(NodeId(1), [NodeId(2)]);
    cluster.kill(2);
    cluster.raft(1).record_win(NodeId::spare(6)).await;
    let index = assert_no_commit(cluster.raft(1)).await;
    cluster.raft(1).record_win(SPARE).await;
    cluster.applied(index).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_spare_stores_only_what_its_host_has_synced() {
    let cluster = armed_pair().await;
    cluster.raft(1).record_win(SPARE).await;
    cluster.nodes[&NodeId(1)].disk.stall(true);
    let index = assert_no_commit(cluster.raft(1)).await;
    cluster.nodes[&NodeId(1)].disk.stall(false);
    cluster.applied(index).await;
}
