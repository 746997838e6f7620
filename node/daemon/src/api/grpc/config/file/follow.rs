//! Applies the cluster file to a new cluster, and from then on reports where the two differ.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use leasehold_model::phrases::CLIENT_AUTHOR;
use leasehold_model::{Code, Condition, Problem, Revision, Severity};
use leasehold_node_core::changes::cluster_file::Comparison;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_lease::ReportSender;
use leasehold_raft::state::State;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::reload::{CHOOSE, MERGE, TAKE_OUT};
use super::{LocalFile, Reading};
use crate::api::grpc::config::ConfigService;
use crate::api::grpc::config::apply::ClusterChange;
use crate::api::grpc::config::listed_members::{member_mismatch, not_joined};
use crate::api::grpc::config::safeguards::Safeguards;
use crate::member::refused_file::RefusedFile;

const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// The interval during a burst of changes, and while the cluster falls short of the file.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(250);

/// How long the first configuration waits for the listed members, so that a VIP starts on the right
/// director.
const MEMBERS_JOIN_WITHIN: Duration = Duration::from_secs(10);

pub(crate) async fn run(
    service: ConfigService,
    local: Arc<LocalFile>,
    report: ReportSender,
) -> Option<()> {
    let apply_by = Instant::now() + MEMBERS_JOIN_WITHIN;
    let version =
        |state: &State| (state.revision, state.retimed, state.auto_quorum, state.dynamic_quorum);
    let mut states = service.raft.state();
    if service.view.is_director && local.path.exists() && service.state().revision == Revision(0) {
        // `wait` must not return before the first configuration.
        let why = "the cluster file is not applied yet";
        let problem = Problem::new(why, "wait for this member to start");
        report.send(Fact::ClusterFile(Some(Condition::new(Code::ClusterFile, problem))));
    }
    states.wait_for(|state| service.has_started(state)).await.ok()?;
    loop {
        let seen = version(&service.state());
        let (fault, difference) = match local.read(&service.raft).await {
            Ok(None) => (None, None),
            Ok(Some(reading)) if !service.view.is_director => (None, witness_difference(&reading)),
            Ok(Some(reading)) => (
                service.complete_cluster(&reading, apply_by).await.err(),
                difference(&local.path, &reading).max(arbiter_difference(&local, &reading)),
            ),
            Err(error) => (service.view.is_director.then_some(error), None),
        };
        let is_pending = fault.is_some();
        report.send(Fact::ClusterFile(fault.map(condition_of)));
        report.send(Fact::FileNotApplied(difference));
        let next_poll = async {
            sleep(SHORTEST_INTERVAL).await;
            if !is_pending {
                let changed = states.wait_for(|state| version(state) != seen);
                drop(tokio::time::timeout(POLL_INTERVAL, changed).await);
            }
        };
        tokio::select! {
            () = next_poll => {}
            () = local.report_now.notified() => {}
        }
    }
}

/// An invalid file, and a list of members that differs from the cluster's, are unfinished edits.
fn condition_of(error: anyhow::Error) -> Condition {
    let refusal = error.downcast_ref::<RefusedFile>().map(RefusedFile::problem);
    let edit = refusal.or_else(|| error.downcast_ref::<Problem>().cloned());
    let other = || Problem::new(format!("{error:#}"), "correct that on this member");
    let is_edit = edit.is_some();
    Condition::new(Code::ClusterFile, edit.unwrap_or_else(other)).expected_if(is_edit)
}

impl ConfigService {
    /// Applies the file if the cluster is new. The error says where the cluster falls short of the file.
    async fn complete_cluster(&self, reading: &Reading, apply_by: Instant) -> anyhow::Result<()> {
        let Reading { file, state, compared, had_secret } = reading;
        let owned = reading.file.clone();
        // Only a host that joins needs the secret, so members that joined with tokens may have none.
        let awaits_host = file.members.iter().any(|host| state.node_named(&host.name).is_none());
        if *had_secret || file.has_secret_setting || awaits_host {
            tokio::task::spawn_blocking(move || owned.secret()).await??;
        }
        let is_due = not_joined(&file.members, state).is_empty() || Instant::now() >= apply_by;
        if is_due && is_first(reading) {
            let (contents, _) = compared.as_ref().map_err(RefusedFile::clone)?;
            ensure!(
                self.raft.leadership().borrow().is_leader,
                Problem::new(
                    "the first configuration is not applied yet",
                    "wait for the leader, whose file counts"
                )
            );
            let change = ClusterChange {
                config: contents.config.clone(),
                file: Some(file.clone()),
                author: "the cluster file".to_owned(),
                safeguards: Safeguards { if_revision: Some(Revision(0)), ..Safeguards::default() },
                ..ClusterChange::default()
            };
            let mut applied = self.apply_change(&change).await;
            // A timing that needs a missing member must not keep the VIPs down.
            let is_refused = |status: &Status| status.code() == tonic::Code::FailedPrecondition;
            if applied.as_ref().is_err_and(is_refused)
                && change.config.is_some()
                && Instant::now() >= apply_by
            {
                applied = self.apply_change(&ClusterChange { file: None, ..change }).await;
            }
            let applied = applied.map_err(|status| {
                anyhow!("the first configuration was refused: {}", status.message())
            })?;
            applied.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            self.compare_file(Revision(applied.revision)).await;
        }
        if let Some(why) = member_mismatch(&file.members, state) {
            bail!(why);
        }
        Ok(())
    }
}

/// Whether the file has something for a cluster that nobody has configured yet.
fn is_first(Reading { state, compared, .. }: &Reading) -> bool {
    let has_first_settings = state.retimed.is_none() && state.auto_quorum;
    state.revision == Revision(0)
        && compared.as_ref().ok().is_none_or(|(contents, comparison)| {
            contents.config.is_some()
                || (has_first_settings && *comparison == Comparison::NeverMatched)
        })
}

fn difference(path: &Path, reading: &Reading) -> Option<Condition> {
    if is_first(reading) {
        return None;
    }
    let path = path.display();
    let condition = |why: String| Condition::new(Code::FileNotApplied, why);
    Some(match &reading.compared {
        Ok((_, Comparison::Matches)) => return None,
        Ok((_, Comparison::Edited)) => condition(format!("{path} was edited, and is not applied")),
        Ok((_, Comparison::NewDefaults)) => {
            condition(format!("the checks in {path} have new defaults, which are not applied yet"))
                .with_remedy(
                    "see them with `leasehold diff`, and apply them with `leasehold reload`",
                )
                .with_severity(Severity::Notice)
        }
        Ok((_, Comparison::Outdated | Comparison::Unknown))
            if is_managed_remotely(&reading.state) =>
        {
            return None;
        }
        Ok((_, Comparison::Outdated | Comparison::Unknown)) => {
            condition(format!("the cluster has changed since {path} matched it"))
                .with_remedy("make your next change there with `leasehold edit`, which updates it")
                .with_severity(Severity::Notice)
        }
        Ok((_, Comparison::Diverged)) => condition(format!("{path} differs from what runs"))
            .with_remedy(format!("on that member, {MERGE}")),
        Ok((_, Comparison::RolledBack | Comparison::Repeats)) => {
            condition(format!("{path} was edited, but still has a change that was rolled back"))
                .with_remedy(format!("on that member, {TAKE_OUT}"))
        }
        Ok((_, Comparison::NeverMatched)) => condition(format!("{path} differs from what runs"))
            .with_remedy(format!("on that member, {CHOOSE}")),
        Err(refused) => Condition::new(Code::FileNotApplied, refused.problem()),
    })
}

/// Whether the current revision came from a client, such as a job that applies a file from Git. Nobody
/// then makes changes in the members' files.
fn is_managed_remotely(state: &State) -> bool {
    let origin = state.current_revision().origin;
    origin.is_some_and(|origin| origin.note.author.starts_with(CLIENT_AUTHOR))
}

fn arbiter_difference(local: &LocalFile, reading: &Reading) -> Option<Condition> {
    (*local.arbiter.borrow() != reading.file.arbiter).then(|| {
        let why = format!("the arbiter in {} was edited, and is not applied", local.path.display());
        Condition::new(Code::FileNotApplied, why)
            .with_remedy("run `leasehold reload` on that member")
    })
}

/// A witness's file is never applied, so a difference is no fault.
fn witness_difference(reading: &Reading) -> Option<Condition> {
    let is_untouched = matches!(
        reading.compared,
        Ok((
            _,
            Comparison::Matches
                | Comparison::NewDefaults
                | Comparison::Outdated
                | Comparison::Unknown
        ))
    );
    let why = "the configuration in this witness's file is not used, and differs from what runs";
    let why = Problem::new(why, "remove it there, and make changes on a director");
    (!is_untouched && !is_first(reading))
        .then(|| Condition::new(Code::FileNotApplied, why).with_severity(Severity::Notice))
}
