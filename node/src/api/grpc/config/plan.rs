//! Computes the plan of a dry run: what would change, and which instances would move.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{Config, NodeId, Revision};
use leasehold_node_core::leader::{PlacementInput, Reports};
use leasehold_node_core::plan::{self, ClusterView, Plan};
use leasehold_proto::control::ApplyResponse;
use leasehold_raft::clock::unix_ms;
use leasehold_raft::state::{Command, Entry, Outcome, State};
use tonic::{Response, Status};

use super::apply::Attempt;
use super::commit::Proposal;
use crate::api::grpc::control::ControlService;
use crate::api::grpc::errors::conflict;

impl ControlService {
    /// Predicts what [`commit`](Self::commit) would do, from the leader's state and reports.
    pub(super) async fn plan(&self, proposal: Proposal) -> Attempt {
        let Proposal { config, if_revision, .. } = proposal;
        let term = self.raft.leadership().borrow().own_term();
        self.wait_for_reports().await;
        let warnings = self.warnings(&config);
        let (state, reports) = (self.state(), self.view.governor.reports());
        // Retry if the leader changed meanwhile, because a change of leader discards the reports.
        if term.is_none() || term != self.raft.leadership().borrow().own_term() {
            return Ok(None);
        }
        let (leader, revision) = (self.raft.node(), state.revision.0);
        // Planning a large configuration is slow, and must not block other calls.
        let planned = tokio::task::spawn_blocking(move || {
            plan_on_copy(&state, &reports, leader, config, if_revision)
        });
        let planned = planned.await.map_err(|error| Status::internal(error.to_string()))?;
        let Planned { plan, changed } = planned?;
        let plan_json = serde_json::to_string(&plan)
            .map_err(|error| Status::internal(format!("encoding the plan: {error}")))?;
        let plan_text = plan.to_string();
        let summary = String::new();
        let answer = ApplyResponse { revision, changed, warnings, plan_json, plan_text, summary };
        Ok(Some(Response::new(answer)))
    }
}

struct Planned {
    plan: Plan,
    changed: bool,
}

/// Applies the document to a copy of the state, and computes the resulting placement.
fn plan_on_copy(
    state: &Arc<State>,
    reports: &Reports,
    leader: NodeId,
    config: Config,
    if_revision: Option<Revision>,
) -> Result<Planned, Status> {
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
            return Err(Status::internal("internal error: unexpected result of an apply"));
        }
    };
    let holder = |(name, _, _, lease): (&str, _, _, &leasehold_raft::state::Lease)| {
        Some((name.to_owned(), lease.holder?))
    };
    let held: BTreeMap<_, _> = state.instances().filter_map(holder).collect();
    let situation = PlacementInput::new(&after, reports, |_, _| false);
    let (directors, slots) = (situation.directors(), situation.slots());
    let outlook = ClusterView { directors: &directors, slots: &slots, leader, held: &held };
    Ok(Planned { plan: plan::plan(&state.config, &after.config, &outlook), changed })
}
