//! Tests of heartbeats, and of changes of the timing.

use std::time::{Duration, Instant};

use leasehold_model::NodeId;
use leasehold_raft_core::lease::{Profile, Timing};
use leasehold_raft_core::state::{Command, TimingSource};

use super::cluster::{Cluster, token, within};

/// Changes the timing, and waits until every node runs with it.
async fn retime(cluster: &Cluster) {
    let from = Box::new(cluster.raft(1).timing());
    let to = Box::new(Timing::profile(Profile::Lifetime));
    let retime = Command::Retime { from, to, choice: TimingSource::Manual };
    within(cluster.raft(1).propose(retime)).await.unwrap();
    runs_with_new_timing(cluster).await;
}

async fn runs_with_new_timing(cluster: &Cluster) {
    for node in cluster.nodes.values() {
        let mut settings = node.raft.inner.settings.clone();
        let changed = settings.wait_for(|now| now.timing.name() == Some(Profile::Lifetime));
        within(changed).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_go_on_with_their_log_their_leader_and_the_new_timing() {
    let cluster = Cluster::with_timeouts(3).await;
    let first = cluster.raft(1);
    let ended = tokio::spawn({
        let raft = first.clone();
        async move { raft.fatal().await }
    });
    within(first.propose(token(0))).await.unwrap();
    let before = first.leadership().borrow().clone();
    retime(&cluster).await;
    for id in 1..=3 {
        let proposed = within(cluster.raft(id).propose(token(id))).await.unwrap();
        cluster.applied(proposed.index).await;
    }
    assert_eq!(first.state().borrow().tokens.len(), 4);
    assert_eq!(*first.leadership().borrow(), before);
    assert!(!ended.is_finished(), "a change of the timing is no failure");
    first.shutdown().await;
    within(ended).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_only_member_elects_itself_again_after_a_restart_and_keeps_the_new_timing() {
    let mut cluster = Cluster::with_timeouts(1).await;
    within(cluster.raft(1).propose(token(0))).await.unwrap();
    retime(&cluster).await;
    let term = cluster.raft(1).status().term;
    let disk = cluster.kill(1);
    cluster.start(1, disk).await;
    cluster.led_by_another(0).await;
    cluster.applied(within(cluster.raft(1).propose(token(1))).await.unwrap().index).await;
    assert!(cluster.raft(1).status().term > term);
    assert_eq!(cluster.raft(1).state().borrow().tokens.len(), 2);
    runs_with_new_timing(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_gets_heartbeats_while_the_only_voter_confirms_itself() {
    let mut cluster = Cluster::of(1).await;
    cluster.join(2).await;
    let leader = cluster.raft(1);
    cluster.applied(within(leader.propose(token(1))).await.unwrap().index).await;
    let begun = Instant::now();
    within(async {
        // Loop until the learner replies to a message sent more than a second after the last entry.
        while !leader.reaches(NodeId(2), begun.elapsed().saturating_sub(Duration::from_secs(1))) {
            leader.confirm().await.unwrap();
        }
    })
    .await;
}
