//! Runs an editing command on the leader, so that only its arguments cross the network. During an
//! upgrade, the member that is called runs it, and sends the result as an `Apply`.

use std::sync::Arc;

use leasehold_model::{Config, RefusalCode, Revision};
use leasehold_node_config::edit::{Argument, Edit, Edited, Noun, Verb};
use leasehold_node_core::changes::plan;
use leasehold_proto::control::{ApplyResponse, EditRequest, PreflightResult, edit_request};
use leasehold_proto::refusal::with_code;
use leasehold_raft::state::State;
use tonic::Status;

use super::apply::{Attempt, ClusterChange, repeat_on_conflict, retry};
use super::commit::{Additions, Proposal, Remarks};
use super::safeguards::{Safeguards, with_result};
use super::{ConfigService, confirm, validate};
use crate::api::errors::invalid;
use crate::api::grpc::forwarding::reply;

impl ConfigService {
    pub(crate) async fn edit_item(&self, request: &EditRequest) -> Result<ApplyResponse, Status> {
        request.confirm_within_ms.map(confirm::check_time).transpose()?;
        repeat_on_conflict(request.if_revision.is_some(), || retry(|| self.try_edit(request))).await
    }

    async fn try_edit(&self, request: &EditRequest) -> Attempt {
        match self.view.leader().await? {
            None => self.edit_as_leader(request).await,
            Some(_) if self.is_upgrading() => self.edit_as_follower(request).await.map(Some),
            Some(mut leader) => {
                let answer = leader.edit(request.clone()).await;
                Ok(Some(reply::change_or_dry_run(request.dry_run, answer)?.into_inner()))
            }
        }
    }

    async fn edit_as_leader(&self, request: &EditRequest) -> Attempt {
        let propose = |base: Arc<State>| async move {
            let proposal = derive(request, &base)?;
            let edited = proposal.config.excerpt(&proposal.config.affected_since(&base.config));
            self.validate_in_cluster(&edited).await.map(|()| proposal)
        };
        let Some(lock) = self.lock_config().await else { return Ok(None) };
        let base = lock.base.clone();
        let proposal = propose(base.clone()).await?;
        if request.dry_run {
            drop(lock);
            self.plan(proposal).await
        } else if !request.keep_serving {
            self.commit_locked(lock, proposal).await
        } else if plan::needs_preflight(&base.config, &proposal.config) {
            drop(lock);
            self.try_and_commit(base, proposal, propose).await
        } else {
            let answer = self.commit_locked(lock, proposal).await?;
            Ok(answer.map(|answer| with_result(answer, PreflightResult::default())))
        }
    }

    async fn edit_as_follower(&self, request: &EditRequest) -> Result<ApplyResponse, Status> {
        self.catch_up().await?;
        let Proposal { config, author, message, safeguards, remarks, .. } =
            derive(request, &self.state())?;
        let change = ClusterChange {
            config: Some(Arc::new(config)),
            author,
            message,
            // The edit has checked that.
            allow_empty: true,
            safeguards,
            ..ClusterChange::default()
        };
        Ok(remarks.add_to(self.apply_change(&change).await?))
    }
}

/// What the editing command makes of `base`. The result is bound to that revision.
fn derive(request: &EditRequest, base: &State) -> Result<Proposal, Status> {
    let EditRequest { dry_run, preflight, keep_serving, confirm_within_ms, .. } = *request;
    let if_revision = request.if_revision.map(Revision).or(Some(base.revision));
    let safeguards =
        Safeguards { if_revision, dry_run, preflight, keep_serving, confirm_within_ms };
    safeguards.check_revision(base)?;
    let Edited { config, warnings, done } = apply_edit(request, &base.config)?;
    let message = request.message.as_ref().unwrap_or(&done).clone();
    validate::message(&message)?;
    let (readable, left_out) = plan::without_unreadable_defaults(&config, base).unzip();
    let warnings = warnings.iter().map(|warning| format!("warning: {warning}")).chain(left_out);
    Ok(Proposal {
        config: readable.unwrap_or(config),
        author: request.author.clone(),
        message,
        safeguards,
        additions: Additions::default(),
        remarks: Remarks { summary: Some(done), warnings: warnings.collect() },
    })
}

/// Applies the editing command to `before`. The error has one line per fault.
fn apply_edit(request: &EditRequest, before: &Config) -> Result<Edited, Status> {
    let edited = parse_edit(request)?.apply(before);
    let edited = edited.map_err(|faults| invalid(&faults.0))?;
    if edited.config.instances.is_empty() && !before.instances.is_empty() && !request.allow_empty {
        return Err(Status::invalid_argument(
            "removing the last instance would remove every VIP; use --allow-empty to confirm",
        ));
    }
    Ok(edited)
}

/// Parses the editing command and its arguments, without reading the configuration.
pub fn parse_edit(request: &EditRequest) -> Result<Edit, Status> {
    let (noun, verb) = request.command.split_once(' ').unwrap_or_default();
    let unknown = || {
        let command = &request.command;
        let why =
            format!("unknown editing command {command:?}; expected a command such as \"rs set\"");
        with_code(RefusalCode::UnknownCall, Status::invalid_argument(why))
    };
    let noun = match noun {
        "vs" => Noun::VirtualServer,
        "rs" => Noun::RealServer,
        "instance" => Noun::Instance,
        "script" => Noun::Script,
        "endpoint" => Noun::Endpoint,
        "global" if verb == "set" => Noun::Global,
        _ => return Err(unknown()),
    };
    let verb = match verb {
        "add" => Verb::Add,
        "set" => Verb::Set,
        "rm" => Verb::Rm,
        _ => return Err(unknown()),
    };
    let word = |edit_request::Word { option, value }| match option {
        Some(long) => Argument::Flag { long, value },
        None => Argument::Plain(value.unwrap_or_default()),
    };
    let words: Vec<Argument> = request.words.iter().cloned().map(word).collect();
    Edit::of(noun, verb, &words).map_err(|why| Status::invalid_argument(why.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_command_is_refused_with_a_code() {
        let request = EditRequest { command: "pool add".to_owned(), ..EditRequest::default() };
        let refusal = parse_edit(&request).err().unwrap();
        crate::api::errors::assert_refusal(
            &refusal,
            RefusalCode::UnknownCall,
            "unknown editing command",
        );
    }
}
