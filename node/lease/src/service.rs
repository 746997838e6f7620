//! The gRPC service of the lease protocol.

use std::time::Duration;

use leasehold_model::{BootNanos, Epoch, GroupId, NodeId};
use leasehold_node_core::lease::leader::{Leases, Reply, ReportMessage};
use leasehold_node_core::lease::second_daemon::is_second_daemon;
use leasehold_proto::peer::lease_server::Lease;
use leasehold_proto::peer::{
    DaemonDiedRequest, DaemonDiedResponse, DeliverStatementResponse, HistoryPosition, LeaseName,
    ProposeRequest, ProposeResponse, RenewRequest, RenewResponse, ServingRequest, ServingResponse,
    SignedStatement, VoterRenewal, VoterReply,
};
use leasehold_raft::identity::Caller;
use leasehold_raft::leadership::Reason;
use leasehold_raft::node::{Leadership, RaftNode};
use leasehold_raft::state::{Cause, Command, JournalRecord, Outcome, WITNESS_REFUSAL};
use tonic::{Extensions, Request, Response, Status};

use crate::{Outages, VoterCalls, governor};

/// How long a guard's report of a dead daemon waits for a leader to be elected.
const LEADER_WAIT: Duration = Duration::from_secs(5);

pub struct LeaseService {
    pub raft: RaftNode,
    pub governor: governor::Handle,
    pub voter: VoterCalls,
    pub outages: Outages,
}

impl LeaseService {
    /// The calling member. Its epochs and indexes would mean something else if it has another history.
    fn calling_peer(
        &self,
        extensions: &Extensions,
        history: Option<HistoryPosition>,
    ) -> Result<NodeId, Status> {
        let node = calling_node(extensions)?;
        self.raft.histories().compare(node, history);
        if self.raft.histories().is_forked(node) {
            return Err(Status::failed_precondition(
                "the history has forked; see `leasehold status`",
            ));
        }
        Ok(node)
    }

    fn note_release(&self, from: NodeId, leases: &Leases) {
        let state = self.raft.state().borrow().clone();
        let ttl = state.timing(self.raft.timing()).ttl;
        let leases = leases.clone();
        self.outages.note(move |times, now| times.handle_release(from, &leases, ttl, now));
    }

    fn refuse_second_daemon(&self, command: &Command) -> Result<(), Status> {
        let Command::Started { node, incarnation, .. } = command else { return Ok(()) };
        let state = self.raft.state().borrow().clone();
        if is_second_daemon(&state, &self.raft.liveness().borrow(), *node, *incarnation) {
            return Err(Status::failed_precondition(format!(
                "another daemon still runs as {}; if a clone of it runs, switch the clone off",
                state.name_of(*node)
            )));
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Lease for LeaseService {
    async fn renew_with_voter(
        &self,
        request: Request<VoterRenewal>,
    ) -> Result<Response<VoterReply>, Status> {
        let from = calling_node(request.extensions())?;
        Ok(Response::new(self.voter.reply(from, request.into_inner()).await))
    }

    async fn deliver_statement(
        &self,
        request: Request<SignedStatement>,
    ) -> Result<Response<DeliverStatementResponse>, Status> {
        self.voter.deliver(calling_node(request.extensions())?, request.into_inner());
        Ok(Response::new(DeliverStatementResponse {}))
    }

    /// Receives a member's report. Released members know the call by this name.
    async fn renew(
        &self,
        request: Request<RenewRequest>,
    ) -> Result<Response<RenewResponse>, Status> {
        let from = self.calling_peer(request.extensions(), request.get_ref().history)?;
        let request = request.into_inner();
        if from != NodeId(request.node) {
            return Err(Status::permission_denied("a member may renew only its own leases"));
        }
        let queried_by = request.hears.iter().copied().map(NodeId).collect();
        self.raft.record_report(from, queried_by, request.stalls());
        let report = ReportMessage {
            sent: BootNanos(request.sent),
            leases: request.leases.iter().map(pair).collect(),
            programmed: request.programmed_index,
            content: parse(&request.eligibility)?,
        };
        match self.governor.report(from, report).await {
            true => Ok(Response::new(RenewResponse {})),
            false => Err(Status::unavailable("this member is not the leader")),
        }
    }

    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeResponse>, Status> {
        let history = request.get_ref().history;
        tokio::time::timeout(self.raft.timing().ttl, self.raft.histories().catch_up_with(history))
            .await
            .map_err(|_| {
                Status::failed_precondition("this member has applied less than the caller")
            })?;
        let from = self.calling_peer(request.extensions(), history)?;
        let command: Command = parse(&request.get_ref().command)?;
        if request.extensions().get() == Some(&Caller::Witness(from))
            && !command.may_come_from_witness(from)
        {
            return Err(Status::permission_denied(WITNESS_REFUSAL));
        }
        self.refuse_second_daemon(&command)?;
        if matches!(&command, Command::Record { news } if !news.iter().all(JournalRecord::is_presence))
            && self.governor.reports().has_full_disk()
        {
            return Err(Status::invalid_argument(
                "a member's disk is full, so events are not recorded",
            ));
        }
        // Releases go through the governor, which chooses the successors.
        let (outcome, log_index) = if let Some((leases, cause)) = released(&command) {
            self.note_release(from, &leases);
            match self.governor.release(from, leases, cause).await {
                Reply::Committed(index) => (Outcome::Done, index),
                Reply::Stale => (Outcome::Stale, 0),
                Reply::Failed(why) => return Err(Status::unavailable(why)),
                Reply::AskAgain | Reply::Received => {
                    return Err(Status::unavailable("this member is not the leader"));
                }
            }
        } else {
            let proposed = self.raft.propose_local(command).await;
            let proposed = proposed.map_err(Status::from)?;
            (proposed.outcome, proposed.index)
        };
        let outcome = serde_json::to_vec(&outcome)
            .map_err(|error| Status::internal(format!("could not encode the outcome: {error}")))?;
        Ok(Response::new(ProposeResponse { outcome, log_index }))
    }

    async fn serving(
        &self,
        request: Request<ServingRequest>,
    ) -> Result<Response<ServingResponse>, Status> {
        let from = self.calling_peer(request.extensions(), request.get_ref().history)?;
        if request.extensions().get() == Some(&Caller::Witness(from)) {
            return Err(Status::permission_denied("a witness serves no VIP"));
        }
        let ServingRequest { incarnation, leases, .. } = request.into_inner();
        let outages = self.outages.clone();
        let reply = move || outages.reply((from, incarnation), &leases.iter().map(pair).collect());
        let sightings = tokio::task::spawn_blocking(reply)
            .await
            .map_err(|error| Status::internal(format!("could not read the outages: {error}")))?;
        let sightings = serde_json::to_vec(&sightings)
            .map_err(|error| Status::internal(format!("could not encode the reply: {error}")))?;
        Ok(Response::new(ServingResponse { sightings }))
    }

    async fn daemon_died(
        &self,
        request: Request<DaemonDiedRequest>,
    ) -> Result<Response<DaemonDiedResponse>, Status> {
        let from = self.calling_peer(request.extensions(), None)?;
        let request = request.into_inner();
        if from != NodeId(request.node) {
            return Err(Status::permission_denied("a guard may report only on its own daemon"));
        }
        let member = self.raft.state().borrow().name_of(from);
        tracing::warn!(%member, leases = request.released.len(), "a guard reported a dead daemon");
        self.raft.record_death();
        if request.stand_for_election {
            governor::change_leader(self.raft.clone(), Reason::Died(from));
        }
        // Reply at once. The next daemon waits for its guard, and an election may need that daemon.
        let leases = request.released.iter().map(pair).collect();
        self.note_release(from, &leases);
        tokio::spawn(release_once_elected(self.raft.clone(), self.governor.clone(), from, leases));
        Ok(Response::new(DaemonDiedResponse {}))
    }
}

fn is_led_by_another(leadership: &Leadership, dead: NodeId) -> bool {
    leadership.leader.is_some_and(|leader| leader != dead)
}

/// Acts on a guard's report, if this node leads or is elected next. The guard calls every peer.
async fn release_once_elected(
    raft: RaftNode,
    governor: governor::Handle,
    dead: NodeId,
    leases: Leases,
) {
    let incarnation = || raft.state().borrow().members.get(&dead).map(|member| member.incarnation);
    let reported = incarnation();
    let mut leadership = raft.leadership();
    let elected = leadership.wait_for(|now| is_led_by_another(now, dead));
    let leads = tokio::time::timeout(LEADER_WAIT, elected)
        .await
        .is_ok_and(|now| now.is_ok_and(|now| now.is_leader));
    // A daemon that has started since has ended those leases itself.
    if leads && incarnation() == reported {
        governor.died(dead, leases).await;
    }
}

/// The id of the calling member.
///
/// # Errors
/// If the caller is a client instead of a member.
pub fn calling_node(extensions: &Extensions) -> Result<NodeId, Status> {
    match extensions.get::<Caller>() {
        Some(Caller::Node(node) | Caller::Witness(node)) => Ok(*node),
        Some(Caller::Client { .. } | Caller::Local) | None => {
            Err(Status::permission_denied("only cluster members may call this service"))
        }
    }
}

/// The leases that this command releases, and the cause. `None` for any other command.
fn released(command: &Command) -> Option<(Leases, Cause)> {
    let mut leases = Vec::new();
    let mut why = None;
    for change in command.changes() {
        let Command::Release { group, epoch, cause, .. } = change else { return None };
        leases.push((*group, *epoch));
        why = Some(*cause);
    }
    Some((leases, why?))
}

pub(crate) fn pair(name: &LeaseName) -> (GroupId, Epoch) {
    (GroupId(name.group), Epoch(name.epoch))
}

fn parse<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(bytes).map_err(|error| {
        Status::invalid_argument(format!("this version can't decode the request: {error}"))
    })
}
