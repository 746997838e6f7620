//! The dynamic quorum in the API: its setting, and the wait for a pair's standby.

use std::time::Duration;

use leasehold_node_core::quorum::votes::{PRICE_OF_DYNAMIC, lone_voter, replicas};
use leasehold_proto::control::{Done, SetQuorumRequest};
use leasehold_raft::lease::StandIn;
use leasehold_raft::state::Command;
use tonic::Status;

use crate::api::grpc::Reply;
use crate::api::grpc::control::{ControlService, done_if};

/// How long a change waits for a standby that runs, but does not store the log.
const STORED_WITHIN: Duration = Duration::from_secs(15);

impl ControlService {
    pub(crate) async fn change_quorum(
        &self,
        SetQuorumRequest { dynamic, automatic }: SetQuorumRequest,
        author: &str,
    ) -> Reply<Done> {
        let state = self.state();
        let (command, message) = match (automatic, dynamic) {
            (true, _) => (
                Command::AutoQuorum,
                "dynamic for a pair, and fixed from three members on".to_owned(),
            ),
            (false, true) => {
                (Command::DynamicQuorum(true), format!("dynamic; warning: {PRICE_OF_DYNAMIC}"))
            }
            (false, false) => (Command::DynamicQuorum(false), "fixed".to_owned()),
        };
        let changed =
            state.auto_quorum != automatic || (!automatic && state.dynamic_quorum != dynamic);
        if let Some(why) = state.unsupported_reason(&command) {
            if changed {
                return Err(Status::failed_precondition(why));
            }
        } else {
            self.propose_for(author, command).await?;
        }
        Ok(done_if(changed, format!("the quorum is {message}")))
    }

    /// While one director commits alone, waits until the other running members have stored the
    /// entry at `index`. `recover` then finds every acknowledged change there. Returns a warning if no
    /// other member has stored it.
    pub(crate) async fn wait_for_standbys(&self, index: u64) -> Result<Option<String>, Status> {
        let (state, mut liveness) = (self.state(), self.raft.liveness());
        let failed = liveness.borrow().failed_members();
        let has_peers = state.members.values().filter(|member| member.votes).count() > 1;
        let won =
            self.raft.won_spare().borrow().map(|spare| StandIn { spare, host: self.raft.node() });
        let mut only_copy = lone_voter(&state, won).filter(|_| has_peers);
        for node in only_copy.map(|voter| replicas(&state, &failed, voter)).unwrap_or_default() {
            tokio::select! {
                // If this node no longer leads, the standby has got the vote, and so the entry.
                _ = self.raft.wait_until_stored(node, index) => only_copy = None,
                _ = liveness.wait_for(|now| now.failed.contains_key(&node)) => {}
                () = tokio::time::sleep(STORED_WITHIN) => {
                    let name = self.state().name_of(node);
                    return Err(Status::deadline_exceeded(format!(
                        "the change is active, but {name} has not stored it, and `leasehold \
                         recover` would lose it; check that member's disk"
                    )));
                }
            }
        }
        Ok(only_copy.map(|voter| {
            format!(
                "warning: {} has the only vote, and only its disk has this change; start the other \
                 members, or save the output of `leasehold export`",
                state.name_of(voter)
            )
        }))
    }
}
