//! Both ends of the `Preflight` call, with which the leader has the directors try a change.
//!
//! A preflight runs scripts that are not in the log, so no signature protects it. Each director
//! therefore checks by its own state that the caller is a director.

use std::error::Error;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::future::join_all;
use leasehold_model::{Change, Config, NodeId, Revision, Role};
use leasehold_node_core::changes::plan::{AllFindings, Findings};
use leasehold_node_core::lease::renewals::Liveness;
use leasehold_node_core::placement::timers::PREFLIGHT_WITHIN;
use leasehold_proto::control::{PreflightRequest, PreflightResponse};
use leasehold_raft::identity::Caller;
use leasehold_raft::state::{State, WITNESS_REFUSAL};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::ConfigService;
use super::safeguards::refusal;
use crate::api::grpc::Reply;
use crate::api::grpc::forwarding::upload::{json, rebuild};
use crate::api::grpc::wait::reaches_state;
use crate::director::preflight::{self, Current};

/// Larger changes are sent as a chunked upload.
const INLINE_BYTES: usize = 8 * 1024;

/// How long a director waits to receive the revision that the changes refer to.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(2);

/// A change goes on without the findings of a director that is dead or cut off, even if that is a
/// holder whose lease has yet to run out.
#[derive(Debug, thiserror::Error)]
#[error("it is unreachable")]
struct Unreachable;

impl ConfigService {
    /// Fails if this node or the caller of a change is a witness. The role check does not stop a
    /// witness whose certificate is from an earlier version.
    pub(crate) fn allow_preflight<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let caller = request.extensions().get();
        let is_operator = matches!(caller, Some(Caller::Local | Caller::Client { .. }));
        match self.view.is_director && (is_operator || is_director(&self.state(), caller)) {
            true => Ok(()),
            false => Err(Status::permission_denied(WITNESS_REFUSAL)),
        }
    }

    /// Has every director that reports to this leader try `config`. Also returns a warning for each
    /// director that did not.
    pub(super) async fn try_on_directors(
        &self,
        state: &State,
        config: &Config,
    ) -> Result<(AllFindings, Vec<String>), Status> {
        let mut all = AllFindings::new();
        let mut warnings = Vec::new();
        let changes = config.changes_since(&state.config);
        // A rehearsal serves nothing, and must run no script that is not allowed.
        if changes.is_empty() || state.is_rehearsing() {
            return Ok((all, warnings));
        }
        let changes = &json(&changes)?;
        let mut calls = Vec::new();
        for (&node, member) in state.members.iter().filter(|(_, own)| own.role == Role::Director) {
            calls.push(async move {
                let found = match node == self.view.node {
                    true => self.try_here(config).await,
                    false => {
                        let call = self.try_on(node, &member.address, state.revision, changes);
                        unless_silent(node, self.raft.liveness(), call).await
                    }
                };
                (node, found)
            });
        }
        for (node, found) in join_all(calls).await {
            let error = match found {
                Ok(found) => {
                    all.insert(node, found);
                    continue;
                }
                Err(error) => error,
            };
            let why = format!("{} did not validate the change: {error:#}", state.name_of(node));
            // Without these findings, a bad change could pass.
            let is_needed = node == self.view.node || !state.held_by(node).is_empty();
            if is_needed && !error.is::<Unreachable>() {
                let remedy = "try again, or skip the validation with --force";
                return Err(Status::failed_precondition(refusal(&[why], remedy)));
            }
            warnings.push(format!("warning: {why}"));
        }
        Ok((all, warnings))
    }

    async fn try_on(
        &self,
        node: NodeId,
        address: &str,
        base: Revision,
        changes: &[u8],
    ) -> anyhow::Result<Findings> {
        self.view.governor.reports().get(node).ok_or(Unreachable)?;
        // Only an error of the connection has a source.
        let describe = |status: Status| match status.source() {
            Some(_) => Unreachable.into(),
            None => anyhow!("{}", status.message()),
        };
        let mut client = self.peers.connect(node, address).await.or(Err(Unreachable))?;
        let mut request = PreflightRequest { base: base.0, changes: Vec::new(), parcel: None };
        if changes.len() > INLINE_BYTES {
            request.parcel =
                Some(self.raft.upload(node, address, changes.to_vec()).await.map_err(describe)?);
        } else {
            request.changes = changes.to_vec();
        }
        let answer = timeout(PREFLIGHT_WITHIN, client.preflight(request)).await;
        let answer = answer.ok().context("it did not answer in time")?.map_err(describe)?;
        Ok(serde_json::from_slice(&answer.get_ref().findings)?)
    }

    pub(crate) async fn serve_preflight(
        &self,
        request: Request<PreflightRequest>,
    ) -> Reply<PreflightResponse> {
        if !self.view.is_director || !is_director(&self.state(), request.extensions().get()) {
            return Err(Status::permission_denied("only directors ask each other for a preflight"));
        }
        let PreflightRequest { base, mut changes, parcel } = request.into_inner();
        if let Some(upload) = parcel {
            changes = self.raft.collect(upload).await?;
        }
        let changes: Vec<Change> = serde_json::from_slice(&changes)
            .map_err(|error| Status::invalid_argument(format!("cannot parse it: {error}")))?;
        reaches_state(&self.raft, CAUGHT_UP_WITHIN, |state| state.revision.0 >= base).await;
        let config = rebuild(&self.state(), Revision(base), &changes)
            .ok_or_else(|| Status::not_found(format!("it lacks revision {base}")))?;
        let found = self.try_here(&config).await;
        let found = found.map_err(|why| Status::failed_precondition(format!("{why:#}")))?;
        Ok(Response::new(PreflightResponse { findings: json(&found)? }))
    }

    pub(super) fn current_results(&self) -> Current {
        Current {
            name: self.view.name.clone(),
            state: self.state(),
            report: self.view.own_report.borrow().clone(),
            tracked: self.tracked.borrow().clone(),
            health: self.view.health.borrow().clone(),
            holding: self.holding.clone(),
            sources: self.sources.clone(),
            pace: self.pace.clone(),
        }
    }

    async fn try_here(&self, config: &Config) -> anyhow::Result<Findings> {
        let current = self.current_results();
        let found = timeout(PREFLIGHT_WITHIN, Box::pin(preflight::run(current, config))).await;
        found.ok().context("it took too long")?
    }
}

/// The renewals show a dead director long before a call to it fails.
async fn unless_silent(
    node: NodeId,
    mut liveness: watch::Receiver<Liveness>,
    call: impl Future<Output = anyhow::Result<Findings>>,
) -> anyhow::Result<Findings> {
    let falls_silent = async { liveness.wait_for(|all| all.silent.contains(&node)).await.is_ok() };
    tokio::select! {
        found = call => found,
        true = falls_silent => Err(Unreachable.into()),
    }
}

fn is_director(state: &State, caller: Option<&Caller>) -> bool {
    matches!(caller, Some(Caller::Node(node)) if state.role_of(*node) == Some(Role::Director))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use leasehold_raft::identity::Rights;

    use super::super::checks::addresses::tests::state;
    use super::*;

    #[test]
    fn the_wait_for_a_director_ends_with_an_excuse_once_that_director_is_silent() {
        let (liveness, watched) = watch::channel(Liveness::default());
        let mut wait = Box::pin(unless_silent(NodeId(2), watched, std::future::pending()));
        let mut after_silence_of = |node| {
            liveness.send_modify(|all| all.silent.extend([NodeId(node)]));
            wait.as_mut().now_or_never()
        };
        assert!(after_silence_of(3).is_none());
        assert!(after_silence_of(2).unwrap().is_err_and(|error| error.is::<Unreachable>()));
    }

    #[test]
    fn both_the_certificate_and_the_membership_must_be_those_of_a_director() {
        let (mut state, member) = (state("192.0.2.12:7400"), NodeId(2));
        assert!(is_director(&state, Some(&Caller::Node(member))));
        let client = Caller::Client {
            name: "ops".to_owned(),
            rights: Rights::Administer,
            id: String::new(),
        };
        for caller in [Caller::Witness(member), Caller::Node(NodeId(3)), Caller::Local, client] {
            assert!(!is_director(&state, Some(&caller)), "{caller:?}");
        }
        // An earlier version gave a witness the same certificate as a director.
        state.members.get_mut(&member).unwrap().role = Role::Witness;
        assert!(!is_director(&state, Some(&Caller::Node(member))));
    }
}
