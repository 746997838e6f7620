//! Tests of how a new leader learns when the voters last acknowledged an older leader.

use std::time::Instant;

use leasehold_model::NodeId;
use leasehold_proto::peer::{LastAcknowledgedRequest, LastAcknowledgedResponse};
use openraft::type_config::alias::VoteOf;
use tonic::{Response, Status};

use super::cluster::{Cluster, token, within};
use crate::TypeConfig;
use crate::node::{LastAcknowledgedError, RaftNode};

pub(super) fn last_acknowledged(
    raft: &RaftNode,
    request: &LastAcknowledgedRequest,
) -> Result<Response<LastAcknowledgedResponse>, Status> {
    let ago_nanos = u64::try_from(raft.last_acknowledged(&request.vote)?.as_nanos()).unwrap();
    Ok(Response::new(LastAcknowledgedResponse { ago_nanos }))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_reports_older_leaders_only_after_it_has_seen_the_new_term() {
    let cluster = Cluster::of(3).await;
    within(cluster.raft(1).confirm()).await.unwrap();
    let term = cluster.raft(1).leadership().borrow().term;
    let vote =
        |term, node| serde_json::to_vec(&VoteOf::<TypeConfig>::new_committed(term, node)).unwrap();
    // A query for a future term is refused: this voter might still acknowledge the current leader.
    let early = cluster.raft(2).last_acknowledged(&vote(term + 1, 3)).unwrap_err();
    assert_eq!(early, LastAcknowledgedError::NotYet { asked: term + 1 });
    // The current leader had no predecessor, so the voter reports the time since its own start.
    let old = cluster.raft(2).last_acknowledged(&vote(term, 1)).unwrap();
    within(cluster.raft(1).confirm()).await.unwrap();
    assert!(cluster.raft(2).last_acknowledged(&vote(term, 1)).unwrap() >= old);

    let before = Instant::now();
    within(cluster.raft(1).confirm()).await.unwrap();
    within(cluster.raft(1).transfer_leadership(NodeId(3))).await.unwrap();
    // Node 1 may learn of the new leader before node 3 has published its own leadership.
    within(cluster.raft(3).leadership().wait_for(|current| current.is_leader)).await.unwrap();
    let asked = within(cluster.raft(3).ask_last_acknowledged()).await.unwrap();
    assert!(asked.has_quorum());
    assert!(asked.answers.len() >= 2);
    // Every quorum includes a voter that acknowledged node 1 after the last confirmation round
    // began.
    let latest = asked.answers.iter().map(|answer| answer.ago).min().unwrap();
    assert!(latest <= before.elapsed());
    assert!(cluster.raft(2).last_acknowledged(b"nonsense").is_err());
}

/// Nodes 3 and 4 are a majority of the later voters, but need not intersect the earlier leader's
/// quorum.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_asks_the_voters_of_its_election_though_it_has_changed_them() {
    let mut cluster = Cluster::with_timeouts(3).await;
    cluster.join(4).await;
    within(cluster.raft(1).transfer_leadership(NodeId(3))).await.unwrap();
    let leader = cluster.raft(3);
    within(leader.leadership().wait_for(|leadership| leadership.is_leader)).await.unwrap();
    // A new leader changes no members before it has committed an entry.
    within(leader.confirm()).await.unwrap();
    within(leader.propose(token(1))).await.unwrap();
    within(leader.promote(NodeId(4))).await.unwrap();
    within(leader.demote(NodeId(1))).await.unwrap();
    within(leader.remove(NodeId(2))).await.unwrap();

    let asked = within(leader.ask_last_acknowledged()).await.unwrap();
    assert_eq!(asked.voter_sets, [[1, 2, 3].map(NodeId).into()]);
    let mut answered: Vec<_> = asked.answers.iter().map(|answer| answer.node).collect();
    answered.sort();
    assert_eq!(answered, [1, 3].map(NodeId));

    within(leader.remove(NodeId(1))).await.unwrap();
    assert!(!within(leader.ask_last_acknowledged()).await.unwrap().has_quorum());
}
