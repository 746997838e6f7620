//! Puts a configuration in force: a submitted one, or one from the history.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{Config, NodeId, Revision};
use leasehold_node_config::{Diagnostic, document};
use leasehold_node_core::leader::{Reports, Situation};
use leasehold_node_core::plan::{self, Outlook, Plan};
use leasehold_proto::control::{ApplyRequest, ApplyResponse, RollbackRequest};
use leasehold_raft::clock::unix_ms;
use leasehold_raft::state::{Command, Entry, MESSAGE_MAX, Origin, Outcome, State};
use tonic::{Response, Status};

use super::checks::{addresses, backends, interfaces};
use super::commit::{Attempt, Wanted, persist};
use super::history::HISTORY_ELSE;
use crate::api::grpc::control::ControlService;
use crate::api::grpc::forwarding::reply;
use crate::api::grpc::maintenance::overrides;
use crate::support::utc::utc;

impl ControlService {
    pub(crate) async fn replace(
        &self,
        mut request: ApplyRequest,
    ) -> Result<Response<ApplyResponse>, Status> {
        check_message(&request.message)?;
        let config = self.take_config(&mut request).await?;
        if let Some(fault) = fault(&config) {
            return Err(Status::invalid_argument(fault));
        }
        if let Some(why) = addresses::refuse(&config, &self.state()) {
            return Err(Status::failed_precondition(why));
        }
        if config.instances.is_empty() && !request.allow_empty {
            return Err(Status::invalid_argument(
                "the document configures no instance, and would take every VIP away: if that is \
                 meant, set allow_empty",
            ));
        }
        persist(|| self.replace_once(&request, &config)).await
    }

    async fn replace_once(&self, request: &ApplyRequest, config: &Config) -> Attempt {
        // Only the leader hears what the directors' kernels have, and what they can hold. A leader
        // that was cut off would base a dry run on the past.
        let leader = if request.dry_run {
            self.proven_leader(HISTORY_ELSE).await?
        } else {
            self.leader().await?
        };
        if let Some(leader) = leader {
            return self.relay(leader, request, config).await.map(Some);
        }
        if let Some(why) = self.refusal(config).await {
            return Err(Status::failed_precondition(why));
        }
        let ApplyRequest { if_revision, author, message, dry_run, .. } = request.clone();
        let if_revision = if_revision.map(Revision);
        let wanted = Wanted { config: config.clone(), if_revision, author, message };
        if dry_run { self.dry_run(wanted).await } else { self.put(wanted).await }
    }

    pub(crate) async fn roll_back(&self, request: RollbackRequest) -> Attempt {
        check_message(&request.message)?;
        // This node may not have heard yet of the revision.
        if let Some(mut leader) = self.proven_leader(HISTORY_ELSE).await? {
            let looks = request.dry_run;
            return reply::either(looks, leader.rollback(request).await, "history").map(Some);
        }
        let asked = Revision(request.revision);
        let state = self.state();
        let revised = state.revised(asked).map_err(|why| Status::not_found(why.to_string()))?;
        let config = Config::clone(revised.config);
        if config.instances.is_empty() && !request.allow_empty {
            return Err(Status::failed_precondition(format!(
                "revision {asked} configures no instance, and would take every VIP away: if that \
                 is meant, say --allow-empty"
            )));
        }
        if let Some(why) = fault(&config).or(self.refusal(&config).await) {
            return Err(Status::failed_precondition(format!(
                "revision {asked} can't be served any more: {why}; `leasehold export --revision \
                 {asked}` prints it, to be changed and applied"
            )));
        }
        let RollbackRequest { if_revision, author, mut message, dry_run, .. } = request;
        if message.is_empty() {
            message = format!("rollback to revision {asked}");
        }
        let wanted = Wanted { config, if_revision: if_revision.map(Revision), author, message };
        if dry_run { self.dry_run(wanted).await } else { self.put(wanted).await }
    }

    /// Why this cluster can't serve a configuration that is valid in itself.
    pub(super) async fn refusal(&self, config: &Config) -> Option<String> {
        let state = self.state();
        let refused = addresses::refuse(config, &state).or(self.refuse_by_reports(config).await);
        refused.or(addresses::refuse_by_name(config, &state).await)
    }

    /// The refusals that depend on the directors' reports.
    async fn refuse_by_reports(&self, config: &Config) -> Option<String> {
        let needs_ipvs = backends::needs_ipvs(config);
        if needs_ipvs || config.instances.values().any(|one| one.shared) {
            self.hear_all().await;
        }
        let (state, reports) = (self.state(), self.view.governor.reports());
        let report = |node| reports.get(node).map(|one| &one.eligibility);
        let by_kernel = needs_ipvs.then(|| backends::refuse(config, &state, &reports)).flatten();
        by_kernel.or_else(|| interfaces::refuse_shared(config, &state, report))
    }

    /// What [`put`](Self::put) would do, from what the leader knows now.
    pub(super) async fn dry_run(&self, wanted: Wanted) -> Attempt {
        let Wanted { config, if_revision, .. } = wanted;
        let term = self.raft.leadership().borrow().own_term();
        self.hear_all().await;
        let warnings = self.warnings(&config);
        let (state, reports) = (self.state(), self.view.governor.reports());
        // The reports are discarded when the leadership changes.
        if term.is_none() || term != self.raft.leadership().borrow().own_term() {
            return Ok(None);
        }
        let (leader, revision) = (self.raft.node(), state.revision.0);
        // A large document takes a while, and must not block other calls.
        let told = tokio::task::spawn_blocking(move || {
            foresee(&state, &reports, leader, config, if_revision)
        });
        let told = told.await.map_err(|error| Status::internal(error.to_string()))?;
        let Foreseen { plan, changed } = told?;
        let plan_json = serde_json::to_string(&plan)
            .map_err(|error| Status::internal(format!("encoding the plan: {error}")))?;
        let plan_text = plan.to_string();
        let summary = String::new();
        let answer = ApplyResponse { revision, changed, warnings, plan_json, plan_text, summary };
        Ok(Some(Response::new(answer)))
    }

    pub(super) fn warnings(&self, config: &Config) -> Vec<String> {
        let state = self.state();
        let names = state.members.values().map(|member| member.name.clone()).collect();
        let mut warnings: Vec<String> =
            document::check_directors(config, &names).iter().map(ToString::to_string).collect();
        warnings.extend(overrides::ended(config, &state.overrides));
        let reports = self.view.governor.reports();
        let report = |node| reports.get(node).map(|one| &one.eligibility);
        warnings.extend(addresses::warn(config, &state, report));
        warnings.extend(interfaces::warn(config, &state, report));
        warnings
    }
}

struct Foreseen {
    plan: Plan,
    changed: bool,
}

/// Applies the document to a copy of the state, and computes the resulting placement.
fn foresee(
    state: &Arc<State>,
    reports: &Reports,
    leader: NodeId,
    config: Config,
    if_revision: Option<Revision>,
) -> Result<Foreseen, Status> {
    let mut after = State::clone(state);
    let command = Command::Apply { config: Arc::new(config), if_revision, note: None };
    let entry = Entry { at_unix_ms: unix_ms(), command };
    let changed = match after.apply(state.applied + 1, &entry) {
        Outcome::Applied { changed, .. } => changed,
        Outcome::Conflict { expected, in_force, origin } => {
            return Err(conflict(expected, in_force, origin.as_ref()));
        }
        Outcome::Refused(why) => return Err(Status::failed_precondition(why)),
        Outcome::Done | Outcome::Admitted { .. } | Outcome::Each(_) | Outcome::Stale => {
            return Err(Status::internal("an apply was answered with something else"));
        }
    };
    let holder = |(name, _, _, lease): (&str, _, _, &leasehold_raft::state::Lease)| {
        Some((name.to_owned(), lease.holder?))
    };
    let held: BTreeMap<_, _> = state.instances().filter_map(holder).collect();
    let situation = Situation::new(&after, reports, |_, _| false);
    let (directors, slots) = (situation.directors(), situation.slots());
    let outlook = Outlook { directors: &directors, slots: &slots, leader, held: &held };
    Ok(Foreseen { plan: plan::plan(&state.config, &after.config, &outlook), changed })
}

/// The error for a revision conflict: who changed the configuration first, when and why.
pub(crate) fn conflict(expected: Revision, now: Revision, origin: Option<&Origin>) -> Status {
    let meanwhile = match origin {
        None => "someone changed it meanwhile".to_owned(),
        Some(Origin { at_unix_ms, note }) => {
            let message = first_line(&note.message);
            let message = if message.is_empty() { "" } else { &format!(", \"{message}\"") };
            format!("{} changed it at {}{message}", note.author, utc(*at_unix_ms))
        }
    };
    Status::aborted(format!(
        "the configuration is at revision {now}, not {expected}: {meanwhile}; look with \
         `leasehold diff {expected}`, and apply your change to what is in force now"
    ))
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

/// The configuration's first validation error, on one line.
fn fault(config: &Config) -> Option<String> {
    let Diagnostic { message, hint, .. } =
        document::validate(config).into_iter().find(Diagnostic::is_error)?;
    Some(hint.map_or(message.clone(), |hint| format!("{message}; {hint}")))
}

/// Limits a message's length and rejects control characters, since it is shown on terminals.
pub(super) fn check_message(message: &str) -> Result<(), Status> {
    if message.len() > MESSAGE_MAX {
        return Err(Status::invalid_argument(format!(
            "the message has {} bytes: at most {MESSAGE_MAX} are kept with a revision",
            message.len()
        )));
    }
    match message.chars().find(|c| c.is_control() && *c != '\n') {
        Some(c) => Err(Status::invalid_argument(format!(
            "the message has the control character {}: only text and new lines are kept",
            c.escape_unicode()
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use leasehold_raft::state::Note;

    use super::*;

    #[test]
    fn a_conflict_says_who_when_and_why_in_one_line() {
        let line = |origin: Option<Origin>| {
            conflict(Revision(7), Revision(9), origin.as_ref()).message().to_owned()
        };
        let origin = |message: &str| {
            let (author, message) = ("client ops".to_owned(), message.to_owned());
            let note = Note { author, message, bytes: 1 };
            Some(Origin { at_unix_ms: 1_795_271_101_000, note })
        };
        let to_do = "look with `leasehold diff 7`, and apply your change to what is in force now";
        assert_eq!(
            line(origin("more weight\n\nfor Monday")),
            format!(
                "the configuration is at revision 9, not 7: client ops changed it at 2026-11-21 \
                 14:25:01 UTC, \"more weight\"; {to_do}"
            )
        );
        assert!(line(origin("")).contains("14:25:01 UTC; look"));
        assert_eq!(
            line(None),
            format!(
                "the configuration is at revision 9, not 7: someone changed it meanwhile; {to_do}"
            )
        );
        assert_eq!(conflict(Revision(7), Revision(9), None).code(), tonic::Code::Aborted);
    }

    #[test]
    fn a_message_is_text_of_a_bounded_length() {
        assert!(check_message("more weight\nfor Monday, über alles").is_ok());
        assert!(check_message(&"x".repeat(MESSAGE_MAX)).is_ok());
        let why = |text: &str| check_message(text).unwrap_err().message().to_owned();
        assert_eq!(
            why(&"x".repeat(MESSAGE_MAX + 1)),
            "the message has 1025 bytes: at most 1024 are kept with a revision"
        );
        let escape =
            "the message has the control character \\u{1b}: only text and new lines are kept";
        assert_eq!(why("\u{1b}[2J"), escape);
        assert!(check_message("a\rb").is_err());
    }
}
