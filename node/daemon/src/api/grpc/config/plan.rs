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
use super::safeguards::{Safeguards, refuse_outages, with_result};
use crate::api::errors::{conflict, internal};
use crate::api::grpc::wait::{POLL_INTERVAL, wait_for_reports};

const EFFECTS_UNKNOWN: &str = "warning: the leader has changed, so the VIPs that moved or went down \
                               are not named; see `leasehold status`";

impl ConfigService {
    /// Predicts what [`commit`](Self::commit) would do, from the leader's state and reports.
    pub(super) async fn plan(&self, proposal: Proposal) -> Attempt {
        let Proposal { config, safeguards, remarks, .. } = proposal;
        let Safeguards { if_revision, preflight, keep_serving, .. } = safeguards;
        let before = self.state().config.clone();
        let is_tried = preflight || (keep_serving && plan::needs_preflight(&before, &config));
        let Some(predicted) = self.predict(config, if_revision, is_tried).await? else {
            return Ok(None);
        };
        let (predicted, plan, tried) = off_runtime(move || {
            let Prediction { states, findings, .. } = &predicted;
            let plan = states.transition(Pause::Ignored, |change| change.plan(findings));
            let tried = if is_tried { predicted.result() } else { PreflightResult::default() };
            (predicted, plan, tried)
        })
        .await?;
        let States { before, after, .. } = &predicted.states;
        let mut warnings = self.warnings(&after.config);
        if !is_tried {
            warnings.extend(forwarding::warn(&before.config, &after.config, &self.view.name));
        }
        let answer = remarks.add_to(ApplyResponse {
            revision: before.revision.0,
            changed: predicted.changed,
            warnings,
            plan_json: serde_json::to_string(&plan).map_err(internal)?,
            plan_text: plan.to_string(),
            ..ApplyResponse::default()
        });
        if keep_serving {
            refuse_outages(&tried)?;
            return Ok(Some(with_result(answer, tried)));
        }
        Ok(Some(ApplyResponse { preflight: preflight.then_some(tried), ..answer }))
    }

    /// Has the directors try `config` as the successor of `base`. Returns `None` as
    /// [`predict`](Self::predict) does.
    pub(super) async fn judge(
        &self,
        config: Config,
        base: Revision,
    ) -> Result<Option<PreflightResult>, Status> {
        let predicted = self.predict(config, Some(base), true).await?;
        off_runtime(move || predicted.as_ref().map(Prediction::result)).await
    }

    /// Returns `None` if the change must begin again, at the node that leads by then.
    async fn predict(
        &self,
        config: Config,
        if_revision: Option<Revision>,
        is_tried: bool,
    ) -> Result<Option<Prediction>, Status> {
        let Some(term) = self.raft.leadership().borrow().own_term() else { return Ok(None) };
        wait_for_reports(&self.view).await;
        let before = self.state();
        let (before, (after, changed)) = off_runtime(move || {
            apply_to_copy(&before, config, if_revision).map(|applied| (before, applied))
        })
        .await??;
        let (findings, untried) = match is_tried {
            true => self.try_on_directors(&before, &after.config).await?,
            false => Default::default(),
        };
        // If another change has added the same VIP meanwhile, the answer was its holder's.
        if self.state().revision != before.revision
            && findings.values().any(|found| !found.answered_vips.is_empty())
        {
            return Ok(None);
        }
        let states = self.states(before, Arc::new(after));
        // A change of leader discards the reports.
        let is_same_term = Some(term) == self.raft.leadership().borrow().own_term();
        Ok(is_same_term.then_some(Prediction { states, changed, findings, untried }))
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
pub(super) async fn off_runtime<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(internal)
}

/// A change that is applied to a copy of the state, and what the directors found if they tried it.
struct Prediction {
    states: States,
    changed: bool,
    findings: AllFindings,
    /// A warning for each director that did not try it.
    untried: Vec<String>,
}

impl Prediction {
    fn result(&self) -> PreflightResult {
        let Judgement { outages, removals, warnings } = self.states.judge(&self.findings);
        PreflightResult { outages, removals, warnings: [self.untried.clone(), warnings].concat() }
    }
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
