//! Applies a configuration from the history again, as a new revision.

use leasehold_model::{Config, Revision};
use leasehold_proto::control::RollbackRequest;
use tonic::Status;

use super::apply::Attempt;
use super::commit::Proposal;
use super::history::LOCAL_HISTORY_HINT;
use super::validate;
use crate::api::grpc::control::ControlService;
use crate::api::grpc::forwarding::leader::Leaders;
use crate::api::grpc::forwarding::reply;

impl ControlService {
    pub(crate) async fn try_rollback(&self, request: RollbackRequest) -> Attempt {
        validate::message(&request.message)?;
        // Forward to the leader: this node may not have received the revision yet.
        if let Some(mut leader) =
            self.confirmed_leader(Leaders::OnlyDirectors, LOCAL_HISTORY_HINT).await?
        {
            let dry_run = request.dry_run;
            return reply::change_or_dry_run(dry_run, leader.rollback(request).await, "history")
                .map(Some);
        }
        let asked = Revision(request.revision);
        let state = self.state();
        let revised =
            state.find_revision(asked).map_err(|why| Status::not_found(why.to_string()))?;
        let config = Config::clone(revised.config);
        if config.instances.is_empty() && !request.allow_empty {
            return Err(Status::failed_precondition(format!(
                "revision {asked} has no instances, so it would remove every VIP; use \
                 --allow-empty to confirm"
            )));
        }
        if let Some(why) =
            validate::first_error(&config).or(self.validate_in_cluster(&config).await)
        {
            return Err(Status::failed_precondition(format!(
                "cannot roll back to revision {asked}: {why}; export it with `leasehold export \
                 --revision {asked}`, then fix and apply it"
            )));
        }
        let RollbackRequest { if_revision, author, mut message, dry_run, .. } = request;
        if message.is_empty() {
            message = format!("rollback to revision {asked}");
        }
        let proposal = Proposal { config, if_revision: if_revision.map(Revision), author, message };
        if dry_run { self.plan(proposal).await } else { self.commit(proposal).await }
    }
}
