//! The leader's answers on one instance: why it is where it is, and whether it may move.

use leasehold_model::{GroupId, NodeId, Severity};
use leasehold_node_core::lease::leader::PlacementInput;
use leasehold_node_core::observability::real_servers;
use leasehold_node_core::placement::{self, Explanation};
use leasehold_proto::control::{ExplainRequest, ExplainResponse};
use leasehold_raft::state::State;
use tonic::Status;

use super::view::View;
use crate::api::errors::{no_instance, refuse_if};

/// The leader decides nothing while it explains, so one call explains only so many further instances.
const FURTHER_MAX: usize = 127;

impl View {
    pub(crate) async fn explain(
        &self,
        request: &ExplainRequest,
    ) -> Result<ExplainResponse, Status> {
        let state = self.state();
        let names = [&request.instance].into_iter().chain(request.further.iter().take(FURTHER_MAX));
        let group_of =
            |name: &String| state.group_named(name).ok_or_else(|| no_instance(&state, name));
        let groups = names.map(group_of).collect::<Result<Vec<_>, _>>()?;
        let explanations = self.governor.explain(groups.clone()).await;
        let explanations = explanations
            .ok_or_else(|| Status::unavailable("this member is no longer the leader"))?;
        let all = groups.into_iter().zip(&explanations);
        let mut all = all
            .map(|(group, it)| self.complete(&state, group, it))
            .collect::<Result<Vec<_>, _>>()?;
        let first = all.remove(0);
        Ok(ExplainResponse { further: all, ..first })
    }

    /// Adds what placement does not know.
    fn complete(
        &self,
        state: &State,
        group: GroupId,
        explanation: &Explanation,
    ) -> Result<ExplainResponse, Status> {
        let disagreements = self.disagreements(state, group);
        let fork = self.contested_fork(state);
        let encoded = serde_json::to_value(explanation).and_then(|mut json| {
            json["disagreements"] = serde_json::to_value(&disagreements)?;
            if let Some(fork) = &fork {
                json["fork"] = fork.as_str().into();
            }
            serde_json::to_string(&json)
        });
        let json = encoded
            .map_err(|error| Status::internal(format!("encoding the explanation: {error}")))?;
        let fork = fork.map(|fork| format!("  fork: {fork}\n")).unwrap_or_default();
        let text = explanation.to_string() + &real_servers::text(&disagreements) + &fork;
        Ok(ExplainResponse { json, text, further: Vec::new() })
    }

    /// What a member reports of a fork, with the remedy. The other side may be able to serve.
    fn contested_fork(&self, state: &State) -> Option<String> {
        let reports = self.governor.reports();
        state.members.keys().find_map(|node| {
            let fork = reports.get(*node)?.content.conditions.fork()?;
            (fork.severity > Severity::Notice).then(|| fork.text())
        })
    }

    /// The real servers of this group that some directors report as up and others as down.
    fn disagreements(&self, state: &State, group: GroupId) -> Vec<real_servers::Disagreement> {
        let lease = if state.owner(group).is_none() { state.leases.get(&group) } else { None };
        let holder = lease.and_then(|lease| lease.holder);
        let holder =
            holder.and_then(|id| state.members.get(&id)).map(|member| member.name.as_str());
        let names: Vec<_> = state.all_groups().filter(|(_, id)| **id == group).collect();
        let served = |instance: &str| names.iter().any(|(name, _)| *name == instance);
        real_servers::disagreements(&state.config, &self.health_reports(state), holder, served)
    }

    /// Fails if `node` is not eligible for `instance`, so that a move there could not succeed.
    pub(crate) fn can_hold(&self, instance: &str, node: NodeId) -> Result<(), Status> {
        let state = self.state();
        let reports = self.governor.reports();
        let situation = PlacementInput::new(&state, &reports, |_, _| false);
        let directors = situation.directors();
        let slots = situation.slots();
        let director = directors.iter().position(|director| director.node == node);
        let slot = slots.iter().find(|slot| Some(slot.group) == state.group_named(instance));
        let (Some(director), Some(slot)) = (director, slot) else {
            return Err(no_instance(&state, instance));
        };
        let candidacies = placement::Comparison::of(&directors, &slots).candidacies(slot);
        let bar = candidacies[director].bars().next().map(placement::describe_bar);
        refuse_if(bar.map(|bar| format!("{}: {bar}", directors[director].name)))
    }
}
