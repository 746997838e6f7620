//! The export and the dry run for callers that may not read secrets, such as the job of a pull request.
//!
//! No reply may depend on a secret either, or a caller could test its guesses. The member that is
//! called does the hiding, since a leader of the previous release would ignore a request for it.

use leasehold_model::{Config, Revision};
use leasehold_node_config::redact::Redactor;
use leasehold_node_core::changes::plan::{self, Plan};
use leasehold_proto::control::{ApplyRequest, ApplyResponse, ExportRequest, ExportResponse};
use tonic::{Response, Status};

use super::ConfigService;
use super::apply::ClusterChange;
use super::plan::off_runtime;
use super::safeguards::Safeguards;
use crate::api::errors::internal;
use crate::api::grpc::Reply;

const LEFT_OUT: &str = "note: with this certificate's role, the directors did not try the change, \
                        and values that may be secret were not compared";

impl ConfigService {
    pub(crate) async fn read_public_document(
        &self,
        request: ExportRequest,
    ) -> Reply<ExportResponse> {
        let export = self.read_document(request).await?.into_inner();
        let toml = off_runtime(move || Redactor::default().document(&export.toml)).await?;
        let toml = toml.map_err(Status::internal)?;
        Ok(Response::new(ExportResponse { toml, hides_secrets: true, ..export }))
    }

    /// A dry run for which no member runs a script or a check, or measures its disk.
    pub(crate) async fn plan_publicly(
        &self,
        request: ApplyRequest,
    ) -> Result<ApplyResponse, Status> {
        let asked = self.parse_change(ApplyRequest { parcel: None, ..request }).await?;
        let if_revision = asked.safeguards.if_revision;
        let running = self.state().config.clone();
        let planned =
            with_running_client_checks(asked.config.as_ref().unwrap_or(&running), &running);
        // The leader would measure the members for a new timing, so it gets no [cluster] section.
        let change = ClusterChange {
            config: Some(planned.into()),
            allow_empty: asked.allow_empty || asked.config.is_none(),
            safeguards: Safeguards { dry_run: true, if_revision, ..Safeguards::default() },
            ..ClusterChange::default()
        };
        let answer = self.apply_change(&change).await?;

        let revision = Revision(answer.revision);
        self.has_revision_soon(revision).await;
        let state = self.state();
        let lags = |_| Status::unavailable("this member lags behind the leader; try again");
        let before = match state.revision == revision {
            true => state.config.clone(),
            false => state.find_revision(revision).map_err(lags)?.config.clone(),
        };
        let after = asked.config.clone().unwrap_or_else(|| before.clone());
        let readable = plan::without_unreadable_defaults(&after, &state);
        let after = readable.map_or(after, |(config, _)| config.into());
        let changes = off_runtime(move || plan::public_changes(&before, &after)).await?;
        // Any new revision can end a wait, so the moves would show that only a secret differs.
        let plan = match changes.is_empty() {
            true => Plan::default(),
            false => Plan { changes, ..serde_json::from_str(&answer.plan_json).map_err(internal)? },
        };

        let changed_settings = asked.settings().changes_since(self.settings());
        let ignored = asked.file.iter().flat_map(|file| self.ignored_parts(file));
        Ok(ApplyResponse {
            revision: answer.revision,
            changed: !plan.changes.is_empty() || !changed_settings.is_empty(),
            warnings: answer
                .warnings
                .into_iter()
                .chain(ignored)
                .chain([LEFT_OUT.to_owned()])
                .collect(),
            plan_json: serde_json::to_string(&plan).map_err(internal)?,
            plan_text: plan.to_string(),
            changed_settings,
            ..ApplyResponse::default()
        })
    }
}

/// A changed client check forgets its failures. So the moves would show whether its URL is the same.
fn with_running_client_checks(asked: &Config, running: &Config) -> Config {
    let mut planned = asked.clone();
    for (name, instance) in &mut planned.instances {
        if let Some(check) = &mut instance.client_check
            && let Some(known) = running.instances.get(name).and_then(|it| it.client_check.as_ref())
        {
            check.clone_from(known);
        }
    }
    planned
}
