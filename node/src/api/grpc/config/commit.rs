//! Commits a configuration that has passed its checks.
//!
//! A large one is logged as its changes from the one in force, so writers take turns. A small one is
//! logged whole, which depends on nothing: any number of those share a write to the disk.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Config, Revision};
use leasehold_node_core::plan;
use leasehold_proto::control::ApplyResponse;
use leasehold_raft::state::{Command, Note, Outcome, State, is_small};
use tokio::sync::{OwnedRwLockWriteGuard, oneshot};
use tonic::{Response, Status};

use super::apply::conflict;
use super::checks::disk_space;
use crate::api::grpc::control::ControlService;
use crate::api::grpc::errors::heard;

/// The pauses between attempts. A leader that is stepping down refuses at once, so they alone must
/// outlast an election on a LAN.
const PAUSES_MS: [u64; 5] = [50, 100, 200, 400, 800];

/// The answer to a change. `None` if nothing was changed and another attempt may succeed.
pub(super) type Attempt = Result<Option<Response<ApplyResponse>>, Status>;

/// A validated configuration, and the details to record with it.
pub(super) struct Wanted {
    pub(super) config: Config,
    pub(super) if_revision: Option<Revision>,
    pub(super) author: String,
    pub(super) message: String,
}

/// The sole right to change the configuration through this node, and the state in force.
pub(super) struct Turn {
    pub(super) base: Arc<State>,
    alone: OwnedRwLockWriteGuard<()>,
}

/// Repeats a change that a new leader interrupted.
pub(crate) async fn persist<F: Future<Output = Attempt>>(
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
    Err(Status::unavailable(
        "not done, nothing changed: no leader kept its majority for long enough; is a majority of \
         the members up? `leasehold status` tells",
    ))
}

impl ControlService {
    /// Waits for other writers. `None` if this node can't prove that it leads.
    pub(super) async fn turn(&self) -> Option<Turn> {
        let alone = self.writers.clone().write_owned().await;
        self.raft.confirm().await.ok()?;
        Some(Turn { base: self.state(), alone })
    }

    pub(super) async fn put(&self, wanted: Wanted) -> Attempt {
        if !is_small(&wanted.config) {
            let Some(turn) = self.turn().await else { return Ok(None) };
            return self.put_in(turn, wanted).await;
        }
        let Wanted { config, if_revision, author, message } = wanted;
        let shared = self.writers.read().await;
        let answer = self.prepare(&config)?;
        let changes_instances = config.instances != self.state().config.instances;
        let command = Command::whole(config, if_revision, Note { author, message, bytes: 0 });
        let attempt = complete(answer, &heard(self.raft.propose(command).await)?.outcome);
        drop(shared);
        self.warn_of_other_clusters(attempt, changes_instances).await
    }

    pub(super) async fn put_in(&self, Turn { base, alone }: Turn, wanted: Wanted) -> Attempt {
        let Wanted { config, if_revision, author, message } = wanted;
        if let Some(expected) = if_revision.filter(|expected| *expected != base.revision) {
            return Err(conflict(expected, base.revision, base.in_force().origin));
        }
        let answer = self.prepare(&config)?;
        let changes_instances = config.instances != base.config.instances;
        let (group, (tell, told)) = (self.raft.clone(), oneshot::channel());
        // A separate task, so that the cleanup runs even if the caller disconnects.
        tokio::spawn(async move {
            let note = Note { author, message, bytes: 0 };
            let proposed = group.revise(base, config, note, || !tell.is_closed()).await;
            drop(alone);
            drop(tell.send(proposed));
        });
        match told.await.map_err(|_| Status::unknown("this node stopped during the call"))? {
            Ok(one) if matches!(one.outcome, Outcome::Stale | Outcome::Conflict { .. }) => Ok(None),
            proposed => {
                let attempt = complete(answer, &heard(proposed)?.outcome);
                self.warn_of_other_clusters(attempt, changes_instances).await
            }
        }
    }

    /// The part of the answer that is about the state before the change.
    fn prepare(&self, config: &Config) -> Result<ApplyResponse, Status> {
        let (state, reports) = (self.state(), self.view.governor.reports());
        let report = |node| reports.get(node).map(|one| &one.eligibility);
        if let Some(why) = disk_space::refuse(&state, report) {
            return Err(Status::resource_exhausted(why));
        }
        let summary = plan::summary(&state.config, config);
        Ok(ApplyResponse { warnings: self.warnings(config), summary, ..ApplyResponse::default() })
    }
}

fn complete(answer: ApplyResponse, outcome: &Outcome) -> Attempt {
    let &Outcome::Applied { revision, changed } = outcome else {
        return Err(Status::internal("an apply was answered with something else"));
    };
    Ok(Some(Response::new(ApplyResponse { revision: revision.0, changed, ..answer })))
}
