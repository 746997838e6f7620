//! What a change does to the VIPs: the plan of a dry run, the judgement of a preflight, and the
//! effects that the response to a commit names.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{Config, NodeId, Revision};
use leasehold_node_core::changes::plan::{self, AllFindings, ClusterView, Judgement, Transition};
use leasehold_node_core::lease::leader::{PlacementInput, Reports};
use leasehold_node_core::placement::timers::CHECKED_WITHIN;
use leasehold_node_lease::governor::KeepLeading;
use leasehold_proto::control::{ApplyResponse, PreflightResult};
use leasehold_raft::clock::unix_ms;
use leasehold_raft::state::{Command, Entry, Lease, Outcome, State};
use tokio::time::Instant;
use tonic::Status;

use super::ConfigService;
use super::apply::Attempt;
use super::checks::forwarding;
use super::commit::Proposal;
use crate::api::errors::{conflict, internal};
use crate::api::grpc::wait::{POLL_INTERVAL, wait_for_reports};

/// A refusal travels in a header, so the number and length of its lines are limited.
const REFUSAL_LINES: usize = 3;
const REFUSAL_LINE_BYTES: usize = 1000;

/// The remedy if a file is refused.
pub const FILE_REMEDY: &str = "correct the file, or force it with a plain `leasehold apply`";

const EFFECTS_UNKNOWN: &str = "warning: the leader has changed, so the VIPs that moved or went down \
                               are not named; see `leasehold status`";

impl ConfigService {
    /// Predicts what [`commit`](Self::commit) would do, from the leader's state and reports.
    pub(super) async fn plan(&self, proposal: Proposal) -> Attempt {
        self.dry_run(proposal.config, proposal.if_revision, proposal.preflight).await
    }

    /// Has the directors try `config`. Fails if a served VIP or pool that it still lists would go
    /// down. Returns `None` if the change must begin again, at the node that leads by then.
    pub(super) async fn ensure_keeps_serving(
        &self,
        config: &Config,
    ) -> Result<Option<PreflightResult>, Status> {
        let Some(answer) = self.dry_run(config.clone(), None, true).await? else { return Ok(None) };
        let result = answer.preflight.unwrap_or_default();
        match result.outages.is_empty() {
            true => Ok(Some(result)),
            false => Err(Status::failed_precondition(refusal(&result.outages, FILE_REMEDY))),
        }
    }

    async fn dry_run(&self, config: Config, if_revision: Option<Revision>, tries: bool) -> Attempt {
        let Some(term) = self.raft.leadership().borrow().own_term() else { return Ok(None) };
        wait_for_reports(&self.view).await;
        let mut warnings = self.warnings(&config);
        let before = self.state();
        if !tries {
            warnings.extend(forwarding::warn(&before.config, &config, &self.view.name));
        }
        let (before, (after, changed)) = off_runtime(move || {
            apply_to_copy(&before, config, if_revision).map(|applied| (before, applied))
        })
        .await??;
        let (findings, untried) = match tries {
            true => self.try_on_directors(&before, &after.config).await?,
            false => Default::default(),
        };
        // If another change has added the same VIP meanwhile, the answer was its holder's.
        if self.state().revision != before.revision
            && findings.values().any(|found| !found.answered_vips.is_empty())
        {
            return Ok(None);
        }
        let revision = before.revision.0;
        let states = self.states(before, Arc::new(after));
        // Retry if the leader changed meanwhile, because a change of leader discards the reports.
        if Some(term) != self.raft.leadership().borrow().own_term() {
            return Ok(None);
        }
        let (plan, judgement) = off_runtime(move || {
            let plan = states.transition(Pause::Ignored, |change| change.plan(&findings));
            (plan, tries.then(|| states.judge(&findings)))
        })
        .await?;
        let preflight = judgement.map(|Judgement { outages, removals, warnings }| {
            PreflightResult { outages, removals, warnings: [untried, warnings].concat() }
        });
        let plan_json = serde_json::to_string(&plan)
            .map_err(|error| Status::internal(format!("encoding the plan: {error}")))?;
        Ok(Some(ApplyResponse {
            revision,
            changed,
            warnings,
            plan_json,
            plan_text: plan.to_string(),
            preflight,
            ..ApplyResponse::default()
        }))
    }

    /// A change that moves a lease to the leader would make it step down, and lose its reports. Hold
    /// the result from before the commit until [`name_effects`](Self::name_effects) has returned.
    pub(super) fn lead_for_effects(&self, before: &Config, after: &Config) -> Option<KeepLeading> {
        plan::may_have_effects(before, after).then(|| self.view.governor.keep_leading())
    }

    /// Adds to the response of a commit which VIPs it removes or moves. Only a change of tracking
    /// waits for the directors' first results.
    pub(super) async fn name_effects(
        &self,
        mut answer: ApplyResponse,
        before: Arc<State>,
    ) -> Attempt {
        let config = self.state().config.clone();
        if !answer.changed
            || before.leases.values().all(|lease| lease.holder.is_none())
            || !plan::may_have_effects(&before.config, &config)
        {
            return Ok(Some(answer));
        }
        wait_for_reports(&self.view).await;
        if plan::changes_tracking(&before.config, &config) {
            self.wait_for_tracking(Revision(answer.revision)).await;
        }
        let states = self.states(before, self.state());
        // A former leader has no reports, and would find every VIP down.
        if states.reports.get(states.leader).is_some() {
            let effects = move || states.transition(Pause::Observed, |change| change.effects());
            answer.effects = off_runtime(effects).await.unwrap_or_default();
        } else {
            answer.warnings.push(EFFECTS_UNKNOWN.to_owned());
        }
        Ok(Some(answer))
    }

    async fn wait_for_tracking(&self, revision: Revision) {
        let is_pending = || {
            let state = self.state();
            let reports = self.view.governor.reports();
            let tracked = |node: &NodeId| reports.get(*node)?.content.tracked;
            state.members.keys().filter_map(tracked).any(|tracked| tracked < revision)
        };
        let until = Instant::now() + CHECKED_WITHIN;
        while is_pending() && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn states(&self, before: Arc<State>, after: Arc<State>) -> States {
        let reports = Reports::clone(&self.view.governor.reports());
        States { before, after, reports, leader: self.raft.node() }
    }
}

/// Planning a large configuration is slow, and must not block other calls.
async fn off_runtime<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(internal)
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

/// The state on both sides of a change, and the leader's reports.
struct States {
    before: Arc<State>,
    after: Arc<State>,
    reports: Reports,
    leader: NodeId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pause {
    Observed,
    Ignored,
}

impl States {
    /// A change must keep the VIPs served during a pause, and also after it.
    fn judge(&self, findings: &AllFindings) -> Judgement {
        let mut judgement = self.transition(Pause::Observed, |change| change.judge(findings));
        if self.before.pause.is_some() && judgement.outages.is_empty() {
            judgement.outages =
                self.transition(Pause::Ignored, |change| change.judge(findings)).outages;
        }
        judgement
    }

    fn transition<T>(&self, pause: Pause, read: impl FnOnce(&Transition<'_>) -> T) -> T {
        let holder =
            |(name, _, _, lease): (&str, _, _, &Lease)| Some((name.to_owned(), lease.holder?));
        let held: BTreeMap<_, _> = self.before.instances().filter_map(holder).collect();
        let inputs = [&self.before, &self.after].map(|state| {
            let input = PlacementInput::new(state, &self.reports, |_, _| false);
            let mut slots = input.slots();
            slots.iter_mut().for_each(|slot| slot.paused &= pause == Pause::Observed);
            (input.directors(), slots)
        });
        let [cluster_before, cluster_after] = inputs.each_ref().map(|(directors, slots)| {
            ClusterView { directors, slots, leader: self.leader, held: &held }
        });
        let (before, after) = (&self.before.config, &self.after.config);
        read(&Transition { before, after, cluster_before, cluster_after })
    }
}

/// Returns the state with `config`, and whether that is a new revision.
fn apply_to_copy(
    state: &State,
    config: Config,
    if_revision: Option<Revision>,
) -> Result<(State, bool), Status> {
    // The rollback of an unconfirmed change is planned too.
    let mut after = State { unconfirmed: None, ..state.clone() };
    let command = Command::Apply { config: Arc::new(config), if_revision, note: None };
    match after.apply(state.applied + 1, &Entry { at_unix_ms: unix_ms(), command }) {
        Outcome::Applied { changed, .. } => Ok((after, changed)),
        Outcome::Conflict { expected, in_force, origin } => {
            Err(conflict(expected, in_force, origin.as_ref()))
        }
        Outcome::Refused(why) => Err(Status::failed_precondition(why)),
        Outcome::Done | Outcome::Admitted { .. } | Outcome::Each(_) | Outcome::Stale => {
            Err(Status::internal("internal error: unexpected result of an apply"))
        }
    }
}
