//! Applies a configuration from the history again, as a new revision.

use leasehold_model::{Config, Revision};
use leasehold_proto::control::RollbackRequest;
use leasehold_raft::state::{Command, MigrationPhase, Note, Outcome};
use tonic::Status;

use super::apply::Attempt;
use super::commit::Proposal;
use super::history::LOCAL_HISTORY_HINT;
use super::{ConfigService, validate};
use crate::api::errors::{check_proposal, refuse_if, reworded};
use crate::api::grpc::forwarding::leader::Leaders;
use crate::api::grpc::forwarding::reply;

impl ConfigService {
    pub(crate) async fn try_rollback(&self, mut request: RollbackRequest) -> Attempt {
        validate::message(&request.message)?;
        // Forward to the leader: this node may not have received the revision yet.
        if let Some(mut leader) =
            self.forwarder.confirmed_leader(Leaders::OnlyDirectors, LOCAL_HISTORY_HINT).await?
        {
            let dry_run = request.dry_run;
            return Ok(Some(
                reply::change_or_dry_run(dry_run, leader.rollback(request).await)?.into_inner(),
            ));
        }
        let asked = Revision(request.revision);
        if request.message.is_empty() {
            request.message = format!("rollback to revision {asked}");
        }
        let state = self.state();
        if state.migration_phase() == Some(&MigrationPhase::Cancelled) {
            return Err(Status::failed_precondition(
                "a rollback would serve the cancelled rehearsal's VIPs beside keepalived; rehearse \
                 again with `leasehold migrate`, or apply a file",
            ));
        }
        let replaced = state.unconfirmed.as_ref().filter(|replaced| replaced.previous == asked);
        if let Some(replaced) = replaced.filter(|_| !request.dry_run) {
            let revision = request.if_revision.map_or(state.revision, Revision);
            let note = Note { author: request.author, message: request.message, bytes: 0 };
            return self.revert_now(&replaced.config, Command::Revert { revision, note }).await;
        }
        let revised =
            state.find_revision(asked).map_err(|why| Status::not_found(why.to_string()))?;
        let config = Config::clone(revised.config);
        if config.instances.is_empty() && !request.allow_empty {
            return Err(Status::failed_precondition(format!(
                "revision {asked} has no instances, so it would remove every VIP; use \
                 --allow-empty to confirm"
            )));
        }
        let refusal = |status: Status| {
            let why = status.message();
            let remedy = format!(
                "export it with `leasehold export --revision {asked}`, then fix and apply it"
            );
            reworded(&status, format!("cannot roll back to revision {asked}: {why}; {remedy}"))
        };
        refuse_if(validate::first_error(&config)).map_err(refusal)?;
        self.validate_in_cluster(&config).await.map_err(refusal)?;
        let RollbackRequest { if_revision, author, message, dry_run, preflight, .. } = request;
        let proposal = Proposal {
            config,
            if_revision: if_revision.map(Revision),
            author,
            message,
            preflight,
            ..Proposal::default()
        };
        if dry_run { self.plan(proposal).await } else { self.commit(proposal).await }
    }

    /// Rolls an unconfirmed change back before its time is up.
    async fn revert_now(&self, restored: &Config, revert: Command) -> Attempt {
        let answer = self.prepare_response(restored)?;
        let before = self.state();
        let _leading = self.lead_for_effects(&before.config, restored);
        let proposed = self.raft.propose(revert).await;
        if proposed.as_ref().is_ok_and(|proposed| proposed.outcome == Outcome::Stale) {
            return Err(Status::aborted(
                "that change no longer waits for confirmation; see `leasehold history`",
            ));
        }
        let proposed = check_proposal(proposed)?;
        let answer = self.complete(answer, proposed.index, &proposed.outcome, None).await?;
        self.name_effects(answer, before).await
    }
}
