//! A change of the timing restarts Raft on every member, unless Raft is patient.

use std::time::{Duration, Instant};

use leasehold_model::NodeId;
use leasehold_raft_core::lease::{Profile, Timing};
use leasehold_raft_core::state::{Command, TimingSource};

use super::cluster::{Cluster, token, within};

async fn retime(voters: u64) {
    let cluster = Cluster::with_timeouts(voters).await;
    let (first, to) = (cluster.raft(1), Timing::profile(Profile::Lifetime));
    let ended = tokio::spawn({
        let raft = first.clone();
        async move { raft.fatal().await }
    });
    within(first.propose(token(0))).await.unwrap();
    let (from, choice) = (Box::new(first.timing()), TimingSource::Manual);
    within(first.propose(Command::Retime { from, to: Box::new(to), choice })).await.unwrap();
    within(async {
        while cluster.nodes.values().any(|node| node.raft.timing() != to) {
            // Sleeps between polls, because there is no notification of a new engine.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    for id in 1..=voters {
        let proposed = within(cluster.raft(id).propose(token(id))).await.unwrap();
        cluster.applied(proposed.index).await;
    }
    assert_eq!(first.state().borrow().tokens.len() as u64, voters + 1);
    assert!(!ended.is_finished(), "a restart is no failure");
    first.shutdown().await;
    within(ended).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn three_members_go_on_with_their_log_and_the_new_timing() {
    retime(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_only_member_elects_itself_again() {
    retime(1).await;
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
