//! The safeguards of a change on the leader, for all calls: it commits only on the revision that the
//! directors have tried it on, and is refused if a served VIP or pool would go down.

use std::sync::Arc;

use leasehold_model::{Config, RefusalCode, Revision};
use leasehold_node_core::changes::plan::needs_preflight;
use leasehold_proto::control::{ApplyResponse, PreflightResult};
use leasehold_proto::refusal::with_code;
use leasehold_raft::state::State;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::{Code, Status};

use super::apply::Attempt;
use super::commit::Proposal;
use super::{ConfigService, validate};
use crate::api::errors::{conflict, refuse_as};

/// A refusal travels in a header, so the number and length of its lines are limited.
const REFUSAL_LINES: usize = 3;
const REFUSAL_LINE_BYTES: usize = 1000;

/// How the refusal of an outage ends.
pub const REMEDY: &str = "correct the change, or apply it anyway with --force";
const REMEDY_OF_0_6_0: &str = "correct the file, or force it with a plain `leasehold apply`";

/// The changes that are being validated. Further ones wait for a turn, so that a crowd of them neither
/// overloads the directors nor queues for the lock ahead of a forced repair.
static TURNS: Semaphore = Semaphore::const_new(2);

/// The options that the calls have in common. `ApplyRequest` in control.proto describes them.
#[derive(Clone, Copy, Default)]
pub(crate) struct Safeguards {
    pub(super) if_revision: Option<Revision>,
    pub(super) dry_run: bool,
    pub(super) preflight: bool,
    pub(super) keep_serving: bool,
    pub(super) confirm_within_ms: Option<u64>,
}

impl Safeguards {
    /// Fails if the change is bound to another revision than that of `state`.
    pub(super) fn check_revision(self, state: &State) -> Result<(), Status> {
        match self.if_revision {
            Some(expected) if expected != state.revision => {
                Err(conflict(expected, state.revision, state.current_revision().origin))
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl ConfigService {
    /// Has the directors try `proposal`, which was made for `base`, and commits it.
    ///
    /// The try holds no lock, since a slow check would keep a repair waiting. If another change comes
    /// first, `redo` makes the proposal again, and the second try does hold the lock. So a stream of
    /// other changes can't starve this one.
    pub(super) async fn try_and_commit<F: Future<Output = Result<Proposal, Status>>>(
        &self,
        base: Arc<State>,
        mut proposal: Proposal,
        redo: impl FnOnce(Arc<State>) -> F,
    ) -> Attempt {
        let _turn = take_turn(&base.config, &proposal.config).await;
        let mut tried = None;
        if self.state().revision == base.revision {
            match self.ensure_keeps_serving(&base, &proposal).await {
                Err(status) if status.code() == Code::Aborted => {}
                result => tried = result?,
            }
        }
        let Some(lock) = self.lock_config().await else { return Ok(None) };
        if tried.is_none() || lock.base.revision != base.revision {
            proposal = redo(lock.base.clone()).await?;
            tried = self.ensure_keeps_serving(&lock.base, &proposal).await?;
        }
        let Some(tried) = tried else { return Ok(None) };
        let answer = self.commit_locked(lock, proposal).await?;
        Ok(answer.map(|answer| with_result(answer, tried)))
    }

    /// Returns `None` if the change must begin again, at the node that leads by then.
    async fn ensure_keeps_serving(
        &self,
        base: &State,
        proposal: &Proposal,
    ) -> Result<Option<PreflightResult>, Status> {
        validate::is_confirmed(base)?;
        proposal.safeguards.check_revision(base)?;
        self.check_disk_space()?;
        if !needs_preflight(&base.config, &proposal.config) {
            return Ok(Some(PreflightResult::default()));
        }
        let tried = self.judge(proposal.config.clone(), base.revision).await?;
        tried.iter().try_for_each(refuse_outages)?;
        Ok(tried)
    }
}

/// A change with nothing to try needs no turn.
async fn take_turn(before: &Config, after: &Config) -> Option<SemaphorePermit<'static>> {
    if needs_preflight(before, after) { TURNS.acquire().await.ok() } else { None }
}

pub(super) fn refuse_outages(tried: &PreflightResult) -> Result<(), Status> {
    let why = (!tried.outages.is_empty()).then(|| refusal(&tried.outages, REMEDY));
    refuse_as(RefusalCode::Outage, why)
}

/// The answer to a change that was not refused has the new failures among its warnings.
pub(super) fn with_result(mut answer: ApplyResponse, tried: PreflightResult) -> ApplyResponse {
    for warning in &tried.warnings {
        // The directors may have reported the same after the commit, with its remedy.
        let why = warning.splitn(3, ": ").last().unwrap_or(warning);
        if !answer.warnings.iter().any(|known| known.contains(&format!("{why}; "))) {
            answer.warnings.push(warning.clone());
        }
    }
    ApplyResponse { preflight: Some(tried), ..answer }
}

/// The message that refuses a change because of `outages`.
pub fn refusal(outages: &[String], remedy: &str) -> String {
    let shorten = |line: &String| line[..line.floor_char_boundary(REFUSAL_LINE_BYTES)].to_owned();
    let mut lines: Vec<_> = outages.iter().take(REFUSAL_LINES).map(shorten).collect();
    if outages.len() > REFUSAL_LINES {
        lines.push(format!("and {} more", outages.len() - REFUSAL_LINES));
    }
    format!("{}; nothing was changed; {remedy}", lines.join("; "))
}

/// A daemon with 0.6.0 refuses an outage without a code, and with a remedy that no longer works.
#[must_use]
pub fn with_current_remedy(status: Status) -> Status {
    let Some(why) = status.message().strip_suffix(REMEDY_OF_0_6_0) else { return status };
    with_code(RefusalCode::Outage, Status::failed_precondition(format!("{why}{REMEDY}")))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use leasehold_node_config::document;
    use leasehold_proto::refusal::code_of;

    use super::*;

    #[test]
    fn a_third_validation_waits_for_a_turn_but_a_change_with_nothing_to_try_does_not() {
        let before = Config::default();
        let after = document::parse_toml("", "[script.chk]\nscript = '/bin/true'").0.unwrap();
        let turn = || take_turn(&before, &after);
        let running = [(); 2].map(|()| turn().now_or_never().flatten().unwrap());
        let mut third = Box::pin(turn());
        assert!(third.as_mut().now_or_never().is_none());
        assert!(take_turn(&before, &before).now_or_never().is_some());
        drop(running);
        assert!(third.now_or_never().flatten().is_some());
    }

    #[test]
    fn the_refusal_of_an_older_leader_reads_like_that_of_this_version() {
        let outages = vec!["web would go down".to_owned()];
        let older = Status::failed_precondition(refusal(&outages, REMEDY_OF_0_6_0));
        let older = with_current_remedy(older);
        let own = refuse_outages(&PreflightResult { outages, ..Default::default() }).unwrap_err();
        assert_eq!((older.message(), code_of(&older)), (own.message(), Some(RefusalCode::Outage)));
        assert_eq!(code_of(&with_current_remedy(Status::aborted("a conflict"))), None);
    }
}
