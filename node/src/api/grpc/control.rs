//! The control service, which handles operators' requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_model::{GroupId, NodeId, Revision, Role};
use leasehold_proto::control::change_member_request::Change;
use leasehold_proto::control::control_client::ControlClient;
use leasehold_proto::control::control_server::Control;
use leasehold_proto::control::{
    ApplyRequest, ApplyResponse, ChangeMemberRequest, CreateTokenRequest, CreateTokenResponse,
    Done, DrainRequest, EditRequest, EventsRequest, ExplainRequest, ExplainResponse, ExportRequest,
    ExportResponse, HistoryRequest, HistoryResponse, KernelTableRequest, KernelTableResponse,
    MoveRequest, OutlookRequest, OutlookResponse, OverrideRealServerRequest, RollbackRequest,
    SetTimingRequest, SilenceRequest, StatusRequest, StatusResponse, SurveyRequest, SurveyResponse,
    WatchRequest,
};
use leasehold_raft::clock::unix_ms;
use leasehold_raft::identity::{Fingerprint, Token};
use leasehold_raft::lease::Profile;
use leasehold_raft::network::Transport;
use leasehold_raft::node::{Proposed, RaftNode};
use leasehold_raft::state::{Command, State};
use leasehold_raft::store::Probe;
use tokio::sync::RwLock;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::author::Authors;
use super::commit::persist;
use super::peers::Peers;
use super::status::View;
use super::{events, forwarded, heard, kernel_table, overrides, watch, written};

pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// A week.
const TOKEN_SECONDS_MAX: u64 = 604_800;

/// An election completes within this, if there is a quorum.
pub(super) const LEADER_WITHIN: Duration = Duration::from_secs(5);

/// How long `move` and `drain` wait to see it done.
pub(super) const DONE_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct ControlService {
    pub(crate) raft: RaftNode,
    pub(crate) view: View,
    pub(crate) ca: Fingerprint,
    pub(crate) peers: Arc<Peers>,
    pub(crate) authors: Authors,
    pub(crate) disk: Probe,
    /// The profiles that this node can't run with, and why.
    pub(crate) unfit: BTreeMap<Profile, String>,
    pub(crate) watching: watch::Watching,
    /// The lock that writers of the configuration take; see [`super::commit`].
    pub(crate) writers: Arc<RwLock<()>>,
}

#[tonic::async_trait]
impl Control for ControlService {
    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        if request.get_ref().members_only {
            return Ok(Response::new(StatusResponse { json: self.view.members() }));
        }
        let outlook = self.fetch_outlook().await;
        let json = self.view.status(outlook.as_ref());
        let json = json.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(StatusResponse { json }))
    }

    async fn kernel_table(
        &self,
        _: Request<KernelTableRequest>,
    ) -> Result<Response<KernelTableResponse>, Status> {
        let state = self.state();
        let read = tokio::task::spawn_blocking(move || kernel_table::read(&state.config)).await;
        match read {
            Ok(Ok(table)) => Ok(Response::new(KernelTableResponse { json: table.to_string() })),
            Ok(Err(error)) => Err(Status::failed_precondition(kernel_table::refusal(&error))),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    async fn explain(
        &self,
        request: Request<ExplainRequest>,
    ) -> Result<Response<ExplainResponse>, Status> {
        let leader = self.leader().await;
        // A leader that has lost its quorum still considers itself the leader.
        if let (Ok(None) | Err(_), Some(lost)) = (&leader, self.view.no_quorum()) {
            return Err(Status::unavailable(format!(
                "this node can't hold {}, and without a quorum nobody can: {}",
                request.get_ref().instance,
                lost.voters
            )));
        }
        if let Some(mut leader) = leader? {
            return forwarded::question(leader.explain(request.into_inner()).await);
        }
        self.hear_all().await;
        let instance = request.into_inner().instance;
        let (json, text) = self.view.explain(&instance).await?;
        Ok(Response::new(ExplainResponse { json, text }))
    }

    type EventsStream = events::Stream;

    async fn events(
        &self,
        request: Request<EventsRequest>,
    ) -> Result<Response<events::Stream>, Status> {
        self.read_events(request.into_inner())
    }

    async fn outlook(
        &self,
        _: Request<OutlookRequest>,
    ) -> Result<Response<OutlookResponse>, Status> {
        let outlook =
            self.own_outlook().ok_or_else(|| Status::unavailable("this node does not lead"))?;
        let json =
            serde_json::to_string(&outlook).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(OutlookResponse { json }))
    }

    async fn export(
        &self,
        request: Request<ExportRequest>,
    ) -> Result<Response<ExportResponse>, Status> {
        self.read_document(request.into_inner()).await
    }

    async fn apply(
        &self,
        request: Request<ApplyRequest>,
    ) -> Result<Response<ApplyResponse>, Status> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        let request = written::read(request.into_inner())?;
        self.replace(ApplyRequest { author, ..request }).await
    }

    async fn edit(&self, request: Request<EditRequest>) -> Result<Response<ApplyResponse>, Status> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        let request = EditRequest { author, ..request.into_inner() };
        persist(|| self.edit_once(&request)).await
    }

    async fn history(
        &self,
        request: Request<HistoryRequest>,
    ) -> Result<Response<HistoryResponse>, Status> {
        self.read_history(request.into_inner()).await
    }

    async fn rollback(
        &self,
        request: Request<RollbackRequest>,
    ) -> Result<Response<ApplyResponse>, Status> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        let request = RollbackRequest { author, ..request.into_inner() };
        persist(|| self.roll_back(request.clone())).await
    }

    type WatchStream = watch::Events;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<watch::Events>, Status> {
        self.watching.begin(Revision(request.into_inner().from_revision))
    }

    async fn r#move(&self, request: Request<MoveRequest>) -> Result<Response<Done>, Status> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        let request = MoveRequest { author, ..request.into_inner() };
        if request.unpin {
            return self.unpin(request).await;
        }
        if let Some(mut leader) = self.leader().await? {
            return forwarded::change(leader.r#move(request).await, "status");
        }
        let MoveRequest { instance, to, author, .. } = request;
        let state = self.state();
        let group = movable(&state, &instance)?;
        let node = named(&state, &to)?;
        self.hear_all().await;
        self.patiently(|_| self.view.can_hold(&instance, node)).await?;
        self.propose_for(&author, Command::Pin { group, node }).await?;
        let there = |state: &Arc<State>| {
            state.leases.get(&group).is_some_and(|lease| lease.holder == Some(node))
        };
        let pending = || {
            format!(
                "{instance} has not reached {to} yet, and will go there as soon as {to} can hold \
                 it: `leasehold unpin {instance}` or `drain {to}` calls that off"
            )
        };
        self.wait(there, pending).await?;
        Ok(done(format!("{instance} is on {to}")))
    }

    async fn drain(&self, request: Request<DrainRequest>) -> Result<Response<Done>, Status> {
        let author = self.authors.of(&request, "").await?;
        let DrainRequest { node: name, drain } = request.into_inner();
        let node = named(&self.state(), &name)?;
        let entry = self.propose_for(&author, Command::Drain { node, drained: drain }).await?;
        if !drain {
            return Ok(done(format!("{name} may hold instances again")));
        }
        // A follower that lags may not know yet what the node holds.
        let empty =
            |state: &Arc<State>| state.applied >= entry.index && state.held_by(node).is_empty();
        let why = || format!("{name} is drained, and still holds what no other director can");
        self.wait(empty, why).await?;
        Ok(done(format!("{name} holds nothing and will be given nothing")))
    }

    async fn override_real_server(
        &self,
        request: Request<OverrideRealServerRequest>,
    ) -> Result<Response<Done>, Status> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        let request = OverrideRealServerRequest { author, ..request.into_inner() };
        // This node's copy of the configuration may be stale.
        if let Some(mut leader) = self.leader().await? {
            return forwarded::change(leader.override_real_server(request).await, "status");
        }
        let (command, said) = overrides::wanted(&request, &self.state())?;
        self.propose_for(&request.author, command).await?;
        Ok(done(said))
    }

    async fn silence(&self, request: Request<SilenceRequest>) -> Result<Response<Done>, Status> {
        let author = self.authors.of(&request, "").await?;
        self.set_silence(request.into_inner(), &author).await
    }

    async fn survey(
        &self,
        request: Request<SurveyRequest>,
    ) -> Result<Response<SurveyResponse>, Status> {
        self.answer_survey(request.into_inner()).await
    }

    async fn set_timing(
        &self,
        request: Request<SetTimingRequest>,
    ) -> Result<Response<Done>, Status> {
        let author = self.authors.of(&request, "").await?;
        self.change_timing(request.into_inner(), &author).await
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenResponse>, Status> {
        let request = request.into_inner();
        let role = match request.role.as_str() {
            "director" => Role::Director,
            "witness" => Role::Witness,
            other => {
                let why = format!("role {other}: a token is for a director or a witness");
                return Err(Status::invalid_argument(why));
            }
        };
        if !(1..=TOKEN_SECONDS_MAX).contains(&request.ttl_seconds) {
            let why = format!("a token is good for 1 to {TOKEN_SECONDS_MAX} seconds");
            return Err(Status::invalid_argument(why));
        }
        let token = Token::new(self.ca);
        let hash = token.secret_hash();
        let expires_unix_ms = unix_ms().saturating_add(request.ttl_seconds.saturating_mul(1000));
        heard(self.raft.propose(Command::AddToken { hash, role, expires_unix_ms }).await)?;
        Ok(Response::new(CreateTokenResponse { token: token.reveal() }))
    }

    async fn change_member(
        &self,
        request: Request<ChangeMemberRequest>,
    ) -> Result<Response<Done>, Status> {
        // A member that moved knows of no leader.
        if request.get_ref().change() == Change::Address {
            return self.change_address(request.into_inner()).await;
        }
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        self.change_membership(ChangeMemberRequest { author, ..request.into_inner() }).await
    }
}

impl ControlService {
    pub(crate) fn state(&self) -> Arc<State> {
        self.raft.state().borrow().clone()
    }

    /// Commits an operator's command, so that the journal names its author.
    pub(super) async fn propose_for(
        &self,
        author: &str,
        command: Command,
    ) -> Result<Proposed, Status> {
        heard(self.raft.propose(self.state().signed(author, command)).await)
    }

    /// A client of the leader, which alone receives the members' reports; `None` if this node
    /// leads. Waits for an election in progress.
    pub(super) async fn leader(&self) -> Result<Option<ControlClient<Transport>>, Status> {
        let mut leadership = self.raft.leadership();
        let until = Instant::now() + LEADER_WITHIN;
        loop {
            let now = leadership.borrow_and_update().clone();
            if now.is_leader {
                return Ok(None);
            }
            let why = match (now.leader, now.leader_address) {
                (Some(node), Some(address)) => match self.peers.reach(node, &address).await {
                    Ok(client) => return Ok(Some(client)),
                    Err(error) => format!("node {node} leads, and does not answer: {error}"),
                },
                (Some(_), None) | (None, _) => "no leader is known".to_owned(),
            };
            if Instant::now() >= until {
                let why =
                    self.view.no_quorum().map_or(why, |lost| format!("no quorum: {}", lost.voters));
                return Err(Status::unavailable(format!(
                    "{why}; is a majority of the members up? `leasehold status` tells"
                )));
            }
            let _ = tokio::time::timeout(LOOK_AGAIN, leadership.changed()).await;
        }
    }

    async fn unpin(&self, request: MoveRequest) -> Result<Response<Done>, Status> {
        let MoveRequest { instance, to, author, .. } = request;
        if !to.is_empty() {
            return Err(Status::invalid_argument("set either `to` or `unpin`, not both"));
        }
        let state = self.state();
        let group = movable(&state, &instance)?;
        let command = Command::Unpin { group };
        if let Some(why) = state.not_understood(&command) {
            return Err(Status::failed_precondition(why));
        }
        self.propose_for(&author, command).await?;
        Ok(done(format!("priorities decide where {instance} is")))
    }

    /// Waits for every member's report, up to a ttl after the election: a new leader has none yet.
    pub(super) async fn hear_all(&self) {
        let elected = self.raft.leadership().borrow().since;
        while boot_now().since(elected) < self.raft.timing().ttl && !self.view.hears_all() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Retries a check that depends on hearing from members, for up to two ttls: just after a start
    /// or an election, their answers are still to come. `look` is passed the time since the first
    /// attempt.
    pub(super) async fn patiently(
        &self,
        look: impl Fn(Duration) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let begun = boot_now();
        loop {
            let asked = boot_now().since(begun);
            let answer = look(asked);
            if answer.is_ok() || asked >= self.raft.timing().ttl * 2 {
                return answer;
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    async fn wait(
        &self,
        done: impl FnMut(&Arc<State>) -> bool,
        otherwise: impl Fn() -> String,
    ) -> Result<(), Status> {
        let mut state = self.raft.state();
        match tokio::time::timeout(DONE_WITHIN, state.wait_for(done)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Status::unavailable("this node is stopping")),
            Err(_) => Err(Status::deadline_exceeded(format!(
                "{}; `leasehold explain` tells why",
                otherwise()
            ))),
        }
    }
}

pub(super) fn named(state: &State, name: &str) -> Result<NodeId, Status> {
    state.node_named(name).map(|(node, _)| node).ok_or_else(|| {
        let known: Vec<_> = state.members.values().map(|one| one.name.as_str()).collect();
        Status::not_found(format!("no node is called {name}; there are {}", known.join(", ")))
    })
}

/// The group of an instance or sync group that has one holder.
fn movable(state: &State, name: &str) -> Result<GroupId, Status> {
    let group = state.group_named(name).ok_or_else(|| no_instance(state, name))?;
    if state.owner(group).is_some() {
        return Err(Status::failed_precondition(format!(
            "{name} is shared: every fit director serves it, so it can't be moved; `leasehold \
             drain` takes a director out"
        )));
    }
    Ok(group)
}

pub(crate) fn no_instance(state: &State, name: &str) -> Status {
    let known: Vec<_> = state.config.instances.keys().map(String::as_str).collect();
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Status::not_found(format!("no instance is called {name}; configured: {known}"))
}

pub(super) fn done(message: String) -> Response<Done> {
    Response::new(Done { message })
}
