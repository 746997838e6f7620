//! The `Migrate` call, and both ends of `InspectHost`. Any director can judge a rehearsal, since it
//! asks the others itself.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow, ensure};
use futures::future::join_all;
use leasehold_model::{NodeId, Role};
use leasehold_node_core::changes::migration::{
    CheckedConfig, Inspection, Inspections, Report, WAY_BACK, judge,
};
use leasehold_node_core::host::tracking::tracked_items;
use leasehold_node_core::placement::timers::{PREFLIGHT_CHECK_WITHIN, PREFLIGHT_WITHIN};
use leasehold_proto::control::migrate_request::Action;
use leasehold_proto::control::{
    InspectHostRequest, InspectHostResponse, MigrateRequest, MigrateResponse,
};
use leasehold_raft::state::{Command, MigrationChange, MigrationPhase, NO_REHEARSAL, Note, State};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Response, Status};

use super::ConfigService;
use crate::api::errors::internal;
use crate::api::grpc::Reply;
use crate::api::grpc::forwarding::upload::json;
use crate::api::grpc::wait::{COMPLETION_TIMEOUT, POLL_INTERVAL, reaches_state};
use crate::api::propose::propose_for;
use crate::director::migration::inspect;

impl ConfigService {
    pub(crate) async fn advance_migration(
        &self,
        request: MigrateRequest,
        author: String,
    ) -> Reply<MigrateResponse> {
        if request.action() != Action::Progress {
            self.catch_up().await?;
        }
        let state = self.state();
        let phase = state.migration_phase().filter(|phase| **phase != MigrationPhase::Cancelled);
        let change = match (request.action(), phase) {
            (Action::Judge, Some(MigrationPhase::Rehearsal)) => {
                let (inspections, unreachable) = self.inspect_members(&state, false).await;
                return respond(&judge(&state, &inspections, &unreachable).0);
            }
            (Action::Switch, Some(MigrationPhase::Rehearsal)) => {
                self.arming(&state, &request).await?
            }
            (Action::Progress | Action::Judge, _) | (Action::Switch, Some(_)) => {
                return respond(&Report::of(&state));
            }
            (Action::Forget, _) => MigrationChange::Forget,
            (_, None) => return Err(Status::failed_precondition(NO_REHEARSAL)),
            _ if !state.is_rehearsing() => {
                let why = format!("Leasehold has taken over already; {WAY_BACK}");
                return Err(Status::failed_precondition(why));
            }
            (Action::AllowScripts, _) => {
                MigrationChange::AllowScripts(request.scripts.into_iter().collect())
            }
            (Action::Cancel, Some(MigrationPhase::Switch(switch))) => MigrationChange::GiveUp {
                switch: switch.index,
                why: format!("{author} cancelled it"),
            },
            (Action::Cancel, _) => {
                let message = "the rehearsal was cancelled".to_owned();
                MigrationChange::Cancel(Note { author: author.clone(), message, bytes: 0 })
            }
        };
        let index = propose_for(&self.raft, &author, Command::Migration(change)).await?.index;
        reaches_state(&self.raft, COMPLETION_TIMEOUT, |state| state.applied >= index).await;
        respond(&Report::of(&self.state()))
    }

    /// The change that arms the switch, if the rehearsal passes now.
    async fn arming(
        &self,
        state: &State,
        request: &MigrateRequest,
    ) -> Result<MigrationChange, Status> {
        let (inspections, unreachable) = self.inspect_members(state, true).await;
        let (report, mut plan) = judge(state, &inspections, &unreachable);
        plan.by_hand = request.by_hand;
        plan.verifications.values_mut().for_each(|own| own.masks &= !request.by_hand);
        let refusal = report.refusal(request.ignore_failing_checks, &request.accept).or_else(|| {
            let (node, _) = inspections.iter().find(|(_, own)| !plan.by_hand && own.needs_operator())?;
            Some(format!(
                "{} can't stop its keepalived with systemctl; run `leasehold migrate switch --by-hand`",
                state.name_of(*node)
            ))
        });
        match refusal {
            Some(why) => {
                Err(Status::failed_precondition(format!("nothing was cut over: {why:.2000}")))
            }
            None => Ok(MigrationChange::Arm { revision: state.revision, plan }),
        }
    }

    async fn inspect_members(
        &self,
        state: &State,
        try_ports: bool,
    ) -> (Inspections, BTreeMap<NodeId, String>) {
        let request = InspectHostRequest { applied: state.applied, try_ports };
        let calls = state.members.keys().map(|node| async move {
            let limit = PREFLIGHT_CHECK_WITHIN + PREFLIGHT_WITHIN;
            let found = timeout(limit, self.inspect_member(state, *node, request)).await;
            (*node, found.unwrap_or_else(|_| Err(anyhow!("it did not answer in time"))))
        });
        let mut inspections = Inspections::new();
        let mut unreachable = BTreeMap::new();
        for (node, found) in join_all(calls).await {
            match found {
                Ok(found) => inspections.extend(found.map(|found| (node, found))),
                Err(error) => drop(unreachable.insert(node, format!("{error:#}"))),
            }
        }
        (inspections, unreachable)
    }

    /// `None` for a witness, which only has to answer.
    async fn inspect_member(
        &self,
        state: &State,
        node: NodeId,
        request: InspectHostRequest,
    ) -> anyhow::Result<Option<Inspection>> {
        if node == self.view.node {
            return self.inspect_here(request).await.map(Some);
        }
        let member = &state.members[&node];
        let mut client =
            self.peers.connect(node, &member.address).await.context("it is unreachable")?;
        if member.role == Role::Witness {
            return Ok(None);
        }
        let answer = client.inspect_host(request).await;
        let answer = answer.map_err(|status| anyhow!("{}", status.message()))?;
        Ok(serde_json::from_slice(&answer.get_ref().json)?)
    }

    pub(crate) async fn serve_inspection(
        &self,
        request: InspectHostRequest,
    ) -> Reply<InspectHostResponse> {
        let found = self.inspect_here(request).await;
        let found = found.map_err(|why| Status::failed_precondition(format!("{why:#}")))?;
        Ok(Response::new(InspectHostResponse { json: json(&found)? }))
    }

    async fn inspect_here(&self, request: InspectHostRequest) -> anyhow::Result<Inspection> {
        let until = Instant::now() + PREFLIGHT_CHECK_WITHIN;
        let is_rising = || !self.tracked.borrow().rising_scripts.is_empty();
        while !self.has_checked(request.applied) || is_rising() {
            if Instant::now() >= until {
                // The report names a rising script.
                ensure!(is_rising(), "its checks have no results yet");
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Box::pin(inspect(self.current_results(), &self.view.own_report, request.try_ports)).await
    }

    /// Whether the running checks have results for the entry `applied`, so that the takeover will not
    /// wait for them.
    fn has_checked(&self, applied: u64) -> bool {
        let state = self.state();
        let items = tracked_items(&CheckedConfig::default().of(&state), &self.view.name);
        let report = self.view.own_report.borrow().clone();
        state.applied >= applied
            && self.tracked.borrow().are_complete(&items)
            && report.tracked >= Some(state.revision)
            && !report.probes_other_clusters(state.revision)
            && report.ways.is_none_or(|ways| ways.revision >= state.revision && !ways.looking)
    }
}

fn respond(report: &Report) -> Reply<MigrateResponse> {
    Ok(Response::new(MigrateResponse { json: serde_json::to_string(report).map_err(internal)? }))
}
