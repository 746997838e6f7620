//! A reload, by the `Reload` call or by SIGHUP: applies this host's file if only the file has changed.
//!
//! It has two parts, which succeed or fail apart: this director's arbiter, and the rest of the file.

use std::sync::Arc;

use leasehold_model::Revision;
use leasehold_node_config::document::idle_weights;
use leasehold_node_core::changes::cluster_file::{Comparison, Contents, Settings};
use leasehold_node_core::changes::plan;
use leasehold_proto::control::{ApplyResponse, ReloadRequest};
use tokio::signal::unix::{SignalKind, signal};
use tonic::Status;

use super::{LocalFile, Reading};
use crate::api::errors::{invalid, reworded};
use crate::api::grpc::config::ConfigService;
use crate::api::grpc::config::apply::{ClusterChange, repeat_on_conflict};
use crate::api::grpc::config::safeguards::{REMEDY, Safeguards};
use crate::api::grpc::config::{confirm, validate};
use crate::member::cluster_file::ClusterFile;
use crate::member::refused_file::RefusedFile;

/// The remedy if both the file and the cluster have changed.
pub(super) const MERGE: &str = "run `leasehold edit`, which merges the file with what runs";

/// The remedy if there is no common base for a merge.
pub(super) const CHOOSE: &str = "see `leasehold diff`; to keep what runs, run `leasehold export \
    --to-cluster-file`; to use the file, which removes whatever it lacks, run `leasehold apply`";

/// The remedy if the file would bring back what was rolled back.
pub(super) const TAKE_OUT: &str =
    "take that out with `leasehold edit`, or run `leasehold apply` if you want it back";

/// The same if the file would undo nothing.
const TAKE_OUT_OR_FORCE: &str =
    "take that out with `leasehold edit`, or run `leasehold reload --force` if you want it back";

/// The remedy of an outage. It names the command, since `systemctl reload` shows it too.
const FORCE: &str = "correct the file, or apply it anyway with `leasehold reload --force`";

/// How much of a difference a refusal shows. gRPC clients limit an error to a few kilobytes.
const LINES_SHOWN: usize = 20;
const COLUMNS_SHOWN: usize = 120;

const PUBLIC_SETTINGS: [&str; 6] = [
    "virtual_ipaddress",
    "virtual_ipaddress_excluded",
    "virtual_router_id",
    "interface",
    "priority",
    "weight",
];

pub(crate) async fn on_sighup(service: ConfigService) -> std::io::Result<()> {
    let mut hangups = signal(SignalKind::hangup())?;
    while hangups.recv().await.is_some() {
        // The result is in the log.
        drop(service.reload_file("SIGHUP", &ReloadRequest::default()).await);
    }
    Ok(())
}

impl ConfigService {
    /// If nothing changes, the response's summary says why.
    pub(crate) async fn reload_file(
        &self,
        author: &str,
        request: &ReloadRequest,
    ) -> Result<ApplyResponse, Status> {
        validate::message(&request.message)?;
        let dry_run = request.dry_run;
        request.confirm_within_ms.map(confirm::check_time).transpose()?;
        // A rollback would not restore the arbiter.
        let keeps_arbiter = dry_run || request.confirm_within_ms.is_some();
        let arbiter = self.reload_arbiter(keeps_arbiter).await;
        // A change that comes first may be the same edit, reloaded on another host.
        let is_bound = request.if_revision.is_some();
        let rest = repeat_on_conflict(is_bound, || self.try_reload(author, request)).await;
        let result = report_both(arbiter, rest, keeps_arbiter);
        match &result {
            _ if dry_run => {}
            Ok(answer) => log(answer),
            Err(status) => tracing::error!("the reload failed: {}", status.message()),
        }
        self.compare_file(Revision(result.as_ref().map_or(0, |answer| answer.revision))).await;
        result
    }

    /// Says how the arbiter has changed. This needs no quorum, since the quorum may need the arbiter.
    async fn reload_arbiter(&self, dry_run: bool) -> Option<&'static str> {
        if !self.view.is_director {
            return None;
        }
        let local = self.file.as_ref()?;
        let path = local.path.clone();
        // The rest of the reload reports an unusable file.
        let file =
            tokio::task::spawn_blocking(move || ClusterFile::read(&path)).await.ok()?.ok()?;
        let before = match dry_run {
            true => local.arbiter.borrow().clone(),
            false => local.arbiter.send_replace(file.arbiter.clone()),
        };
        (before != file.arbiter).then_some(match (before, file.arbiter) {
            (None, _) => "added",
            (_, None) => "removed",
            _ => "replaced",
        })
    }

    async fn try_reload(
        &self,
        author: &str,
        request: &ReloadRequest,
    ) -> Result<ApplyResponse, Status> {
        let unchanged = |summary, warnings| {
            let revision = self.state().revision.0;
            Ok(ApplyResponse { revision, summary, warnings, ..ApplyResponse::default() })
        };
        if !self.view.is_director {
            return unchanged(
                "a witness applies nothing; reload on a director".to_owned(),
                Vec::new(),
            );
        }
        let local = self.file.as_ref().ok_or_else(no_file)?;
        let Reading { file, state, compared, .. } = self.read_when_caught_up(local).await?;
        let (contents, comparison) = compared.map_err(|refused| refused.to_status())?;
        let path = local.path.display();
        let revision = state.revision;
        let safeguards = Safeguards {
            if_revision: request.if_revision.map(Revision).or(Some(revision)),
            dry_run: request.dry_run,
            keep_serving: !request.force,
            confirm_within_ms: request.confirm_within_ms,
            ..Safeguards::default()
        };
        safeguards.check_revision(&state)?;
        if comparison != Comparison::Outdated && contents.config.is_some() {
            validate::is_confirmed(&state)?;
        }
        let summary = match comparison {
            Comparison::Matches if contents.config.is_none() => {
                format!("{path} has no configuration, so revision {revision} stays")
            }
            Comparison::Matches => format!("{path} equals revision {revision}"),
            Comparison::Outdated => {
                format!(
                    "{path} has no new setting, and lacks a later change; `leasehold edit` updates it"
                )
            }
            Comparison::Diverged => {
                let why = format!("the cluster was changed since {path} last matched it");
                return Err(self.refuse_with_difference(&why, MERGE, &contents));
            }
            Comparison::RolledBack => {
                let why = format!("{path} still has a change that was rolled back");
                return Err(self.refuse_with_difference(&why, TAKE_OUT, &contents));
            }
            Comparison::Repeats if !request.force => {
                let why = format!("{path} repeats a change that was rolled back");
                return Err(self.refuse_with_difference(&why, TAKE_OUT_OR_FORCE, &contents));
            }
            Comparison::NeverMatched | Comparison::Unknown => {
                let why = format!("this member has never seen {path} match the cluster");
                return Err(self.refuse_with_difference(&why, CHOOSE, &contents));
            }
            Comparison::Edited | Comparison::NewDefaults | Comparison::Repeats => {
                if contents.config.as_ref().is_some_and(|config| config.instances.is_empty()) {
                    return Err(Status::invalid_argument(format!(
                        "{path} has no instances, so it would remove every VIP; if you mean that, \
                         run `leasehold apply --allow-empty`"
                    )));
                }
                let change = ClusterChange {
                    config: contents.config,
                    if_settings: Settings::of(&state, self.raft.timing()).limited_to(file.settings),
                    file: Some(file),
                    author: author.to_owned(),
                    message: match request.message.as_str() {
                        "" => format!("reload on {}", self.view.name),
                        given => given.to_owned(),
                    },
                    safeguards,
                    ..ClusterChange::default()
                };
                let mut answer = self
                    .apply_change(&change)
                    .await
                    .map_err(|status| reworded(&status, status.message().replace(REMEDY, FORCE)))?;
                let idle = change.config.iter().flat_map(|new| idle_weights(&state.config, new));
                answer.warnings.extend(idle.map(|why| format!("warning: {why}")));
                if comparison == Comparison::Repeats {
                    answer
                        .warnings
                        .push("warning: this repeats a change that was rolled back".into());
                }
                return Ok(answer);
            }
        };
        unchanged(summary, self.ignored_parts(&file))
    }

    async fn read_when_caught_up(&self, local: &Arc<LocalFile>) -> Result<Reading, Status> {
        self.catch_up().await?;
        let reading = local.read(&self.raft).await;
        let to_status = |error: anyhow::Error| match error.downcast_ref::<RefusedFile>() {
            Some(refused) => refused.to_status(),
            None => invalid(&[format!("{error:#}")]),
        };
        reading.map_err(to_status)?.ok_or_else(no_file)
    }

    fn refuse_with_difference(&self, why: &str, remedy: &str, file: &Contents) -> Status {
        let running = self.state().config.clone();
        let changes = file.config.iter().flat_map(|config| plan::changes(&running, config));
        let changes: String = changes.map(|change| without_secrets(change).to_string()).collect();
        let settings = file.settings.changes_since(self.settings());
        let mut lines = settings.iter().map(String::as_str).chain(changes.lines());
        let shown: String = lines
            .by_ref()
            .take(LINES_SHOWN)
            .map(|line| format!("\n  {line:.COLUMNS_SHOWN$}"))
            .collect();
        let more = if lines.next().is_some() { "\n  and more" } else { "" };
        Status::failed_precondition(format!(
            "{why}, so nothing was applied; {remedy}\nthe file would change:{shown}{more}"
        ))
    }
}

/// One result for both parts of a reload. `arbiter` says how the arbiter has changed, if it has.
fn report_both(
    arbiter: Option<&str>,
    rest: Result<ApplyResponse, Status>,
    dry_run: bool,
) -> Result<ApplyResponse, Status> {
    let Some(change) = arbiter else { return rest };
    let done = format!("this director's arbiter was {change}");
    match rest {
        Ok(mut answer) if dry_run => {
            answer.warnings.push(format!("by a plain reload, this director's arbiter is {change}"));
            Ok(answer)
        }
        Ok(mut answer) => {
            answer.changed_settings.push(done);
            // Without a change, the summary would say why there is none.
            let summary = if answer.changed { answer.summary } else { String::new() };
            Ok(ApplyResponse { changed: true, summary, ..answer })
        }
        // On a terminal, a reload ends with its failed dry run.
        Err(status) if dry_run => {
            let remedy = "to take the changed arbiter even so, run `leasehold reload </dev/null`";
            Err(reworded(&status, format!("{}; {remedy}", status.message())))
        }
        Err(status) => {
            Err(reworded(&status, format!("{done}, but the rest failed: {}", status.message())))
        }
    }
}

/// A refusal ends up in the journal, so it shows only values that can't be secret.
fn without_secrets(mut change: plan::Change) -> plan::Change {
    for setting in &mut change.settings {
        if !PUBLIC_SETTINGS.iter().any(|name| setting.name.ends_with(name)) {
            setting
                .before
                .iter_mut()
                .chain(&mut setting.after)
                .for_each(|value| *value = "...".into());
        }
    }
    plan::Change {
        real_servers: change.real_servers.into_iter().map(without_secrets).collect(),
        ..change
    }
}

fn no_file() -> Status {
    Status::failed_precondition("this member has no cluster file; use `leasehold apply FILE`")
}

fn log(answer: &ApplyResponse) {
    let ApplyResponse { revision, changed, summary, .. } = answer;
    tracing::info!(revision, changed, "reloaded: {summary}");
    answer.changed_settings.iter().chain(&answer.effects).for_each(|line| tracing::info!("{line}"));
    answer.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
}
