//! Admits a machine that presents a join token, and routes the calls of a cluster file's hosts.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_model::{NodeId, Role};
use leasehold_proto::peer::admission_server::Admission;
use leasehold_proto::peer::{JoinRequest, JoinResponse, Signed};
use leasehold_raft::identity::{
    Caller, KnownPeer, NodeRights, RefusalLog, Settings, SigningRequest, Token, answer_join,
    caller, check_address, check_name,
};
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::{Command, Outcome};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use crate::api::errors::{check_proposal, internal, refuse_if};
use crate::api::grpc::Reply;
use crate::api::grpc::config::checks::addresses;
use crate::member::dial::Dialer;

pub(crate) struct AdmissionService {
    pub(crate) raft: RaftNode,
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) settings: Settings,
    pub(crate) cluster_file: Option<PathBuf>,
    pub(crate) refusals: RefusalLog,
    pub(crate) join_permits: Semaphore,
}

/// The maximum number of concurrent joins. A join with an unknown token holds its slot for
/// `TOKEN_TIMEOUT`, but costs this node almost nothing.
pub(crate) const MAX_CONCURRENT_JOINS: usize = 16;

/// How long to wait for a token to be replicated to this node. Another node may have just created
/// the token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a join waits for this daemon's start to be recorded.
const START_TIMEOUT: Duration = Duration::from_secs(5);

#[tonic::async_trait]
impl Admission for AdmissionService {
    async fn join(&self, request: Request<JoinRequest>) -> Reply<JoinResponse> {
        if request.get_ref().token.is_empty()
            && let Ok(caller @ (Caller::Node(member) | Caller::Witness(member))) =
                caller(&request, self.dialer.identity.cluster())
        {
            let rights =
                if caller == Caller::Node(member) { NodeRights::Full } else { NodeRights::Witness };
            return self.renew(member, rights, &request.into_inner()).map(Response::new);
        }
        self.log_outcome(request.remote_addr(), self.admit(request.into_inner()).await)
    }

    async fn inquire(&self, request: Request<Signed>) -> Reply<Signed> {
        self.reply_as_member(request.get_ref()).await.map(Response::new)
    }

    async fn enrol(&self, request: Request<Signed>) -> Reply<JoinResponse> {
        self.log_outcome(request.remote_addr(), self.admit_listed(request.get_ref()).await)
    }
}

pub(super) fn refused(error: impl std::fmt::Display) -> Status {
    Status::failed_precondition(error.to_string())
}

impl AdmissionService {
    fn log_outcome(
        &self,
        from: Option<std::net::SocketAddr>,
        answer: Result<JoinResponse, Status>,
    ) -> Reply<JoinResponse> {
        let from = from.map(|address| tracing::field::display(address.ip()));
        match &answer {
            Ok(joined) => tracing::info!(from, id = joined.node, "a host joined"),
            Err(refusal) => {
                if let Some(unlogged) = self.refusals.due(Instant::now()) {
                    let why = refusal.message();
                    tracing::warn!(from, why, unlogged, "a join was refused");
                }
            }
        }
        answer.map(Response::new)
    }

    pub(super) fn permit(&self) -> Result<tokio::sync::SemaphorePermit<'_>, Status> {
        let busy = |_| Status::resource_exhausted("too many hosts are joining at once; try again");
        self.join_permits.try_acquire().map_err(busy)
    }

    async fn admit(&self, request: JoinRequest) -> Result<JoinResponse, Status> {
        // Run all other checks before the token is used, so that a failed join does not consume it.
        self.dialer.identity.authority().map_err(refused)?;
        let _slot = self.permit()?;
        let token: Token = request.token.parse().map_err(refused)?;
        if token.ca() != self.dialer.identity.ca_fingerprint() {
            return Err(Status::failed_precondition("the token belongs to another cluster"));
        }
        check_name(&request.name).map_err(refused)?;
        check_address(&request.address).map_err(refused)?;
        let config = self.raft.state().borrow().config.clone();
        refuse_if(addresses::refuse_member(&config, &request.address))?;
        let signing = SigningRequest::parse(&request.csr).map_err(refused)?;
        let role = self.wait_for_token(&token.secret_hash()).await?;
        let JoinRequest { name, address, .. } = request;
        let command = Command::Admit { token_hash: token.secret_hash(), name, address };
        self.commit(command, role, &signing).await
    }

    /// Commits the entry that adds a member, and builds the reply to that member. `role` decides which keys
    /// it gets, and so is never taken from the reply of a leader, which might be a witness.
    pub(super) async fn commit(
        &self,
        command: Command,
        role: Role,
        signing: &SigningRequest,
    ) -> Result<JoinResponse, Status> {
        self.wait_for_start().await?;
        let proposed = check_proposal(self.raft.propose(command).await)?;
        let Outcome::Admitted { node, .. } = proposed.outcome else {
            return Err(Status::internal("internal error: unexpected result of a join"));
        };
        let mut state = self.raft.state();
        let state = state
            .wait_for(|state| state.applied >= proposed.index)
            .await
            .map_err(|_| Status::unavailable("this member is stopping"))?
            .clone();
        if state.role_of(node) != Some(role) {
            return Err(Status::aborted("the new member is not in the log; try again"));
        }
        let known = |(id, member): (&_, &leasehold_raft::state::Member)| KnownPeer {
            id: *id,
            name: member.name.clone(),
            address: member.address.clone(),
        };
        let members: Vec<_> = state.members.iter().map(known).collect();
        let timing = crate::member::timing::stored(&state, self.raft.timing());
        let is_restricted = role == Role::Witness && state.restricts_witnesses();
        let rights = if is_restricted { NodeRights::Witness } else { NodeRights::Full };
        answer_join(&self.dialer.identity, signing, node, role, rights, &members, &timing)
            .map_err(internal)
    }

    /// Issues a new certificate to a member that authenticated with its current certificate.
    fn renew(
        &self,
        member: NodeId,
        rights: NodeRights,
        request: &JoinRequest,
    ) -> Result<JoinResponse, Status> {
        if !self.raft.state().borrow().members.contains_key(&member) {
            return Err(Status::permission_denied(format!("id {member} is not a member")));
        }
        let signed = SigningRequest::parse(&request.csr)
            .and_then(|signing| self.dialer.identity.authority()?.sign(&signing, member, rights));
        let certificate_pem = signed.map_err(refused)?;
        Ok(JoinResponse { node: member.0, certificate_pem, ..JoinResponse::default() })
    }

    /// A founder must set the quorum before anyone joins. It records its start after that.
    async fn wait_for_start(&self) -> Result<(), Status> {
        let Settings { node, incarnation, .. } = &self.settings;
        let mut state = self.raft.state();
        let started = state.wait_for(|state| state.has_start(*node, *incarnation));
        match tokio::time::timeout(START_TIMEOUT, started).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Status::unavailable("this member is stopping")),
            Err(_) => Err(Status::unavailable("it is still starting, or has no quorum; try again")),
        }
    }

    /// Waits for the token to appear in the state, so that an unknown token causes no log write.
    async fn wait_for_token(&self, hash: &str) -> Result<Role, Status> {
        let mut state = self.raft.state();
        let known = state.wait_for(|state| state.tokens.contains_key(hash));
        match tokio::time::timeout(TOKEN_TIMEOUT, known).await {
            Ok(Ok(state)) => Ok(state.tokens[hash].role),
            Ok(Err(_)) => Err(Status::unavailable("this member is stopping")),
            Err(_) => Err(Status::failed_precondition("the token is unknown or was already used")),
        }
    }
}
