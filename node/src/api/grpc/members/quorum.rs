//! The dynamic quorum in the API: its setting, and the wait for a pair's standby.

use std::time::Duration;

use leasehold_node_core::votes::standbys;
use leasehold_proto::control::Done;
use leasehold_raft::state::Command;
use tonic::{Response, Status};

use crate::api::grpc::control::{ControlService, done_if};

/// How long a change waits for a standby that runs, but does not store the log.
const STORED_WITHIN: Duration = Duration::from_secs(15);

impl ControlService {
    pub(crate) async fn change_quorum(
        &self,
        is_dynamic: bool,
        author: &str,
    ) -> Result<Response<Done>, Status> {
        let (state, command) = (self.state(), Command::DynamicQuorum(is_dynamic));
        let changed = state.dynamic_quorum != is_dynamic;
        if let Some(why) = state.unsupported_reason(&command) {
            if changed {
                return Err(Status::failed_precondition(why));
            }
        } else {
            self.propose_for(author, command).await?;
        }
        let word = if is_dynamic { "dynamic" } else { "fixed" };
        Ok(done_if(changed, format!("the quorum is {word}")))
    }

    /// While one director has the only vote, waits until the other running directors have stored the
    /// entry at `index`. `recover` then finds every acknowledged change there.
    pub(crate) async fn wait_for_standbys(&self, index: u64) -> Result<(), Status> {
        let mut liveness = self.raft.liveness();
        let failed = liveness.borrow().failed_members();
        for node in standbys(&self.state(), &failed) {
            tokio::select! {
                // If this node no longer leads, the standby has got the vote, and so the entry.
                _ = self.raft.wait_until_stored(node, index) => {}
                _ = liveness.wait_for(|now| now.failed.contains_key(&node)) => {}
                () = tokio::time::sleep(STORED_WITHIN) => {
                    let name = self.state().name_of(node);
                    return Err(Status::deadline_exceeded(format!(
                        "the change is active, but {name} has not stored it, and `leasehold \
                         recover` there would lose it; check that member's disk"
                    )));
                }
            }
        }
        Ok(())
    }
}
