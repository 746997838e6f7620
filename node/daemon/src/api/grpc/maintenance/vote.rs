//! Waits for a single vote, as in a pair, to follow the VIPs.

use leasehold_node_lease::membership::settle_time;
use leasehold_node_lease::view::has_few_voters;
use tonic::Status;

use crate::api::grpc::control::ControlService;
use crate::api::grpc::wait::{COMPLETION_TIMEOUT, POLL_INTERVAL};

impl ControlService {
    /// With a single vote, waits until the instances and the vote are in their places. The voter
    /// then serves alone, since it has itself committed the change that took the other's vote.
    /// `done` says what the command has achieved so far.
    pub(super) async fn wait_for_vote(&self, done: &str) -> Result<(), Status> {
        let arrived = async {
            while has_few_voters(&self.state()) && !self.has_vote_arrived().await {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        // One change of the voters adds the new voter, and another removes the old.
        let limit = COMPLETION_TIMEOUT + settle_time(&self.raft.timing()) * 2;
        tokio::time::timeout(limit, arrived).await.map_err(|_| {
            Status::deadline_exceeded(format!(
                "{done}, but the vote has not finished moving; keep both directors running until \
                 `leasehold wait` succeeds"
            ))
        })
    }

    async fn has_vote_arrived(&self) -> bool {
        let preview = self.view.fetch_failover_preview_within(self.raft.reply_limit()).await;
        preview.is_some_and(|preview| !preview.moving)
    }
}
