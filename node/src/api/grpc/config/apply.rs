//! The path of an `Apply` call, in five steps:
//!
//! 1. Parse the configuration ([`parse`]), and run the checks that any node can make.
//! 2. Forward the call, unless this node is the leader. The leader begins again at step 1.
//! 3. Validate the configuration against the cluster ([`validate`]).
//! 4. In a dry run, return the plan and stop ([`plan`](super::plan)).
//! 5. Commit the configuration ([`commit`](super::commit)).
//!
//! Steps 2 to 5 are retried if the leader changes. `Edit` and `Rollback` get their configuration in
//! another way, and share the steps from 3 on.

use std::time::Duration;

use leasehold_model::{Config, Revision};
use leasehold_proto::control::{ApplyRequest, ApplyResponse};
use tonic::{Response, Status};

use super::commit::Proposal;
use super::history::LOCAL_HISTORY_HINT;
use super::{parse, validate};
use crate::api::grpc::control::ControlService;
use crate::api::grpc::errors::not_made;
use crate::api::grpc::forwarding::leader::Leaders;

/// The pauses between attempts. Their sum must outlast an election on a LAN, because a leader that
/// is stepping down fails each attempt at once.
const PAUSES_MS: [u64; 5] = [50, 100, 200, 400, 800];

/// The result of one attempt at a change. `Ok(None)`: nothing changed, and a retry may succeed.
pub(super) type Attempt = Result<Option<Response<ApplyResponse>>, Status>;

impl ControlService {
    pub(crate) async fn apply_config(
        &self,
        request: ApplyRequest,
    ) -> Result<Response<ApplyResponse>, Status> {
        let mut request = parse::toml_to_json(request)?;
        validate::message(&request.message)?;
        let config = self.unpack_config(&mut request).await?;
        validate::locally(&config, &self.state(), request.allow_empty)?;
        retry(|| self.try_apply(&request, &config)).await
    }

    async fn try_apply(&self, request: &ApplyRequest, config: &Config) -> Attempt {
        // Validation needs the directors' reports, which only the leader has. A dry run commits
        // nothing, so a quorum must confirm the leader instead. A leader that is cut off has stale
        // state.
        let leader = if request.dry_run {
            self.confirmed_leader(Leaders::OnlyDirectors, LOCAL_HISTORY_HINT).await?
        } else {
            self.leader().await?
        };
        if let Some(leader) = leader {
            return self.forward_apply(leader, request, config).await.map(Some);
        }
        if let Some(why) = self.validate_in_cluster(config).await {
            return Err(Status::failed_precondition(why));
        }
        let ApplyRequest { if_revision, author, message, dry_run, .. } = request.clone();
        let if_revision = if_revision.map(Revision);
        let proposal = Proposal { config: config.clone(), if_revision, author, message };
        if dry_run { self.plan(proposal).await } else { self.commit(proposal).await }
    }
}

/// Runs `attempt` again, after a pause, whenever a change of leader interrupts it.
pub(crate) async fn retry<F: Future<Output = Attempt>>(
    attempt: impl Fn() -> F,
) -> Result<Response<ApplyResponse>, Status> {
    let mut pauses = PAUSES_MS.into_iter();
    loop {
        if let Some(answer) = attempt().await? {
            return Ok(answer);
        }
        let Some(pause) = pauses.next() else { break };
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    Err(not_made("no leader kept its majority long enough"))
}
