//! [`ConfigService::apply_change`], which the `Apply` call, the first start, a reload and a rollback use:
//!
//! 1. Run the checks that any node can make.
//! 2. Forward the change, unless this node is the leader. The leader begins again at step 1.
//! 3. Validate the change against the cluster ([`validate`]).
//! 4. In a dry run, return the plan and stop ([`plan`](super::plan)).
//! 5. If asked, let the directors try the change ([`safeguards`](super::safeguards)).
//! 6. Commit the configuration, the timing and the quorum together ([`commit`](super::commit)).
//!
//! Steps 2 to 6 are retried if the leader changes. `Rollback` takes its configuration from the history.
//! `Edit` derives it on the leader, and shares the steps from 4 on.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::Config;
use leasehold_node_core::changes::cluster_file::Settings;
use leasehold_node_core::changes::plan;
use leasehold_proto::control::ApplyResponse;
use leasehold_raft::state::{Command, MigrationChange};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::commit::{Additions, Proposal, Remarks};
use super::history::STATUS_HINT;
use super::safeguards::{Safeguards, with_current_remedy};
use super::{ConfigService, confirm, validate};
use crate::api::errors::{no_leader, not_made, refuse_if};
use crate::api::grpc::forwarding::leader::Leaders;
use crate::member::cluster_file::ClusterFile;

/// The pauses between attempts. Their sum must outlast an election on a LAN, because a leader that
/// is stepping down fails each attempt at once.
const PAUSES_MS: [u64; 5] = [50, 100, 200, 400, 800];

/// How long a change is repeated while other changes come first. In each round, one of them succeeds.
const CONFLICTS_WITHIN: Duration = Duration::from_secs(60);

/// The result of one attempt at a change. `Ok(None)`: nothing changed, and a retry may succeed.
pub(crate) type Attempt = Result<Option<ApplyResponse>, Status>;

/// A change of the cluster. `ApplyRequest` in control.proto describes the options.
#[derive(Clone, Default)]
pub(crate) struct ClusterChange {
    /// `None` keeps the configuration.
    pub(super) config: Option<Arc<Config>>,
    /// The file whose timing and quorum are applied too.
    pub(super) file: Option<Arc<ClusterFile>>,
    pub(super) if_settings: Settings,
    pub(super) author: String,
    pub(super) message: String,
    pub(super) allow_empty: bool,
    pub(super) rehearse: bool,
    pub(super) safeguards: Safeguards,
}

impl ClusterChange {
    pub(super) fn settings(&self) -> Settings {
        self.file.as_ref().map(|file| file.settings).unwrap_or_default()
    }
}

impl ConfigService {
    pub(crate) async fn apply_change(
        &self,
        change: &ClusterChange,
    ) -> Result<ApplyResponse, Status> {
        let written = change.config.as_ref();
        let (readable, warning) = written
            .and_then(|config| plan::without_unreadable_defaults(config, &self.state()))
            .unzip();
        let config = readable.map(Arc::new).or_else(|| written.cloned());
        let change = ClusterChange { config, ..change.clone() };
        self.check_locally(&change)?;
        let is_bound = change.safeguards.if_revision.is_some() || !change.if_settings.is_empty();
        let mut answer = repeat_on_conflict(is_bound, || retry(|| self.try_apply(&change))).await?;
        answer.warnings.extend(warning);
        Ok(answer)
    }

    fn check_locally(&self, change: &ClusterChange) -> Result<(), Status> {
        validate::message(&change.message)?;
        if let Some(config) = &change.config {
            validate::locally(config, &self.state(), change.allow_empty)?;
        }
        let Safeguards { dry_run, keep_serving, confirm_within_ms, .. } = change.safeguards;
        confirm_within_ms.map(confirm::check_time).transpose()?;
        if change.rehearse {
            let is_tried = dry_run || keep_serving;
            refuse_if(is_tried.then(|| "rehearse excludes dry_run and keep_serving".to_owned()))?;
        }
        Ok(())
    }

    async fn try_apply(&self, change: &ClusterChange) -> Attempt {
        // Validation needs the directors' reports, which only the leader has. Only a plain change does
        // not depend on the leader's state, which is stale if the leader is new or cut off.
        let Safeguards { dry_run, keep_serving, .. } = change.safeguards;
        let is_plain = !dry_run && !keep_serving && change.file.is_none();
        let leader = if is_plain {
            self.view.leader().await?
        } else {
            self.view.confirmed_leader(Leaders::OnlyDirectors, STATUS_HINT).await?
        };
        if let Some(leader) = leader {
            let request = change.to_request();
            let answer = self.view.forward_apply(leader, &request, change.config.as_deref());
            return answer.await.map_err(with_current_remedy);
        }
        let changed_settings = change.settings().changes_since(self.settings());
        let proposal = self.prepare_proposal(change).await?;
        let answer = if dry_run {
            self.plan(proposal).await?
        } else if keep_serving {
            self.try_and_commit(self.state(), proposal.clone(), |_| async move { Ok(proposal) })
                .await?
        } else {
            self.commit(proposal).await?
        };
        let Some(mut answer) = answer else { return Ok(None) };
        answer.changed |= !changed_settings.is_empty();
        answer.changed_settings = changed_settings;
        answer.warnings.extend(change.file.iter().flat_map(|file| self.ignored_parts(file)));
        Ok(Some(answer))
    }

    async fn prepare_proposal(&self, change: &ClusterChange) -> Result<Proposal, Status> {
        let ClusterChange { mut safeguards, if_settings, .. } = *change;
        let state = self.state();
        if !safeguards.dry_run {
            validate::is_confirmed(&state)?;
        }
        let config = Config::clone(change.config.as_ref().unwrap_or(&state.config));
        self.validate_in_cluster(&config).await?;
        let mut settings = self.commands_for(change.settings(), &change.author).await?;
        if change.rehearse {
            settings.insert(0, Command::Migration(MigrationChange::Begin));
        }
        if !settings.is_empty() && safeguards.confirm_within_ms.is_some() {
            return Err(Status::failed_precondition(
                "the file changes the timing or the quorum, which a rollback would not restore; \
                 change them first, without --confirm-within",
            ));
        }
        if change.config.is_none() {
            safeguards.if_revision.get_or_insert(state.revision);
        }
        Ok(Proposal {
            config,
            author: change.author.clone(),
            message: change.message.clone(),
            safeguards,
            additions: Additions { settings, if_settings },
            remarks: Remarks::default(),
        })
    }
}

/// A change must not fail with a conflict, unless it `is_bound` to a revision by its caller. `attempt`
/// may bind it to the revision that it has read or tried.
pub(super) async fn repeat_on_conflict<F: Future<Output = Result<ApplyResponse, Status>>>(
    is_bound: bool,
    attempt: impl Fn() -> F,
) -> Result<ApplyResponse, Status> {
    let until = Instant::now() + CONFLICTS_WITHIN;
    while Instant::now() < until {
        match attempt().await {
            Err(status) if status.code() == Code::Aborted && !is_bound => {}
            result => return result,
        }
    }
    let seconds = CONFLICTS_WITHIN.as_secs();
    Err(Status::unavailable(not_made(format!("other changes came first for {seconds} s"))))
}

/// Runs `attempt` again, after a pause, whenever a change of leader interrupts it.
pub(crate) async fn retry<F: Future<Output = Attempt>>(
    attempt: impl Fn() -> F,
) -> Result<ApplyResponse, Status> {
    for pause in PAUSES_MS {
        if let Some(answer) = attempt().await? {
            return Ok(answer);
        }
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    attempt().await?.ok_or_else(|| no_leader(not_made("no leader kept its majority long enough")))
}
