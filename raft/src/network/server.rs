//! Serves the openraft requests of peers.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_proto::peer::raft_server::{Raft as RaftRpc, RaftServer};
use leasehold_proto::peer::{
    CopyLogRequest, CopyLogResponse, CopySnapshotRequest, CopySnapshotResponse, Piece, RaftMessage,
    Received,
};
use openraft::Snapshot;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft::type_config::alias::VoteOf;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::transport::Server;
use tonic::{Extensions, Request, Response, Status, Streaming};

use super::wire::{self, AppendReply, MESSAGE_LIMIT, SNAPSHOT_LIMIT, SnapshotHead};
use super::{Inbox, Signatures};
use crate::TypeConfig;
use crate::ack::Acks;
use crate::blocking::blocking;
use crate::clock::boot_now;
use crate::histories::Histories;
use crate::identity::Caller;
use crate::node::{Engine, LeaderDiscovery};
use crate::rollback::RollbackCheck;

/// Returns the member that a connection belongs to, or the reason to refuse it.
pub type CallerLookup = Arc<dyn Fn(&Extensions) -> Result<NodeId, Status> + Send + Sync>;

/// The gRPC service `Raft`, to be added to the node's server.
pub type RaftService = RaftServer<RaftHandler>;

/// The idle time after which the server sends a keepalive ping.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The timeout of a keepalive ping. It is long, because an operator may be far away or be sending a
/// large file.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// A builder for the server that both nodes and operators call. The server's keepalive only drops
/// dead connections. Clients set their own timeouts; members use [`tuned`](super::tuned) for that.
pub fn server_builder() -> Server {
    Server::builder()
        .tcp_nodelay(true)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
}

/// The handler behind [`RaftService`].
pub struct RaftHandler {
    pub(crate) me: NodeId,
    pub(crate) engine: Arc<Engine>,
    pub(crate) acks: Arc<Acks>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) discovery: Arc<LeaderDiscovery>,
    pub(crate) signatures: Arc<Signatures>,
    pub(crate) rollbacks: Arc<RollbackCheck>,
    pub(crate) histories: Arc<Histories>,
    pub(crate) caller: Option<CallerLookup>,
}

impl RaftHandler {
    pub(crate) fn into_service(self) -> RaftService {
        RaftServer::new(self)
            .max_decoding_message_size(MESSAGE_LIMIT)
            .max_encoding_message_size(MESSAGE_LIMIT)
    }

    /// If the message refers to a chunked upload, sets its payload to the uploaded data.
    async fn resolve_upload(&self, message: &mut RaftMessage) -> Result<(), Status> {
        if let Some(id) = message.parcel {
            message.payload = self.inbox.collect(id).await?;
        }
        Ok(())
    }

    fn read<T: DeserializeOwned>(&self, message: &RaftMessage) -> Result<T, Status> {
        if message.to != self.me.0 {
            return Err(Status::failed_precondition(format!(
                "this is member {}, not member {}: the address has been reassigned",
                self.me, message.to
            )));
        }
        wire::decode(&message.payload).map_err(|error| {
            Status::invalid_argument(format!("cannot parse the Raft message: {error}"))
        })
    }

    /// Refuses a request whose vote names another node than the authenticated caller.
    fn check(&self, extensions: &Extensions, vote: &VoteOf<TypeConfig>) -> Result<(), Status> {
        let Some(caller) = &self.caller else { return Ok(()) };
        let node = caller(extensions)?;
        if node.0 == vote.leader_id.voted_for {
            Ok(())
        } else {
            Err(Status::permission_denied(format!(
                "member {node} sent a message that claims to be from member {}",
                vote.leader_id.voted_for
            )))
        }
    }

    async fn may_vote(&self, rpc: &wire::VoteRequest) -> Result<(), Status> {
        if !rpc.leadership_transfer && Instant::now() < self.engine.votes_from {
            return Err(Status::unavailable("this member has just started and does not vote yet"));
        }
        let own = self.engine.raft.data_metrics().borrow_watched().last_log;
        if self.rollbacks.is_incomplete(own.max(rpc.last_log_id)).await {
            return Err(Status::unavailable("the candidate lacks committed entries"));
        }
        Ok(())
    }

    fn reply<T: Serialize>(&self, message: &T) -> Response<RaftMessage> {
        Response::new(self.histories.reply(wire::encode(message)))
    }

    /// Refuses to replace an applied entry by an entry of a later term. A restored leader sends its first
    /// entry before it has applied that entry, so its position does not show the fork yet.
    fn protect_applied(&self, rpc: &AppendEntriesRequest<TypeConfig>) -> Result<(), Status> {
        let applied = self.engine.raft.data_metrics().borrow_watched().last_applied;
        let mut ids = rpc.entries.iter().map(|entry| entry.log_id).chain(rpc.prev_log_id);
        match applied {
            Some(applied) if ids.any(|id| id.index <= applied.index && id > applied) => {
                Err(Status::failed_precondition("the request conflicts with applied entries"))
            }
            Some(_) | None => Ok(()),
        }
    }
}

fn sender(vote: &VoteOf<TypeConfig>) -> NodeId {
    NodeId(vote.leader_id.voted_for)
}

fn is_witness(extensions: &Extensions) -> bool {
    matches!(extensions.get(), Some(Caller::Witness(_)))
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("Raft has stopped on this member: {error}"))
}

#[tonic::async_trait]
impl RaftRpc for RaftHandler {
    async fn upload(&self, request: Request<Piece>) -> Result<Response<Received>, Status> {
        if let Some(caller) = &self.caller {
            caller(request.extensions())?;
        }
        let bytes = self.inbox.receive(request.get_ref(), Instant::now())?;
        Ok(Response::new(Received { bytes }))
    }

    async fn copy_snapshot(
        &self,
        request: Request<CopySnapshotRequest>,
    ) -> Result<Response<CopySnapshotResponse>, Status> {
        let Some(&Caller::Witness(witness)) = request.extensions().get() else {
            return Err(Status::permission_denied("only a witness copies snapshots"));
        };
        let CopySnapshotRequest { min_index, max_index } = request.into_inner();
        let engine = &self.engine;
        let signatures = Arc::clone(&self.signatures);
        let members = engine.raft.server_metrics().borrow_watched().membership_config.clone();
        let mut parcel = None;
        if let Some(peer) = members.get_node(&witness.0)
            && let Some(Snapshot { meta, snapshot }) =
                engine.raft.get_snapshot().await.map_err(stopped)?
            && meta.last_log_id.is_some_and(|last| (min_index..=max_index).contains(&last.index))
            && let Some(signed) = blocking(move || Ok(signatures.sign_snapshot(&snapshot))).await?
        {
            parcel = Some(engine.peers.upload(witness, &peer.address, signed).await?);
        }
        Ok(Response::new(CopySnapshotResponse { parcel }))
    }

    async fn copy_log(
        &self,
        _: Request<CopyLogRequest>,
    ) -> Result<Response<CopyLogResponse>, Status> {
        let (reply, copy) = oneshot::channel();
        self.engine.log_requests.send(reply).await.map_err(stopped)?;
        Ok(Response::new(copy.await.map_err(stopped)??))
    }

    async fn append_entries(
        &self,
        mut request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        self.resolve_upload(request.get_mut()).await?;
        let mut rpc: AppendEntriesRequest<TypeConfig> = self.read(request.get_ref())?;
        self.check(request.extensions(), &rpc.vote)?;
        if let Some(refusal) = self.histories.refusal(sender(&rpc.vote), request.get_ref(), false) {
            return Ok(Response::new(refusal));
        }
        if is_witness(request.extensions()) {
            let committed = self.engine.raft.data_metrics().borrow_watched().local_committed;
            let checked = self.signatures.check_append(&mut rpc, committed);
            checked
                .inspect_err(|_| self.rollbacks.record_unsigned(sender(&rpc.vote), boot_now()))?;
        } else {
            self.rollbacks.forget_unsigned();
        }
        self.protect_applied(&rpc)?;
        if let Some(committed) = rpc.leader_commit {
            self.rollbacks.record_leader_commit(committed);
        }
        let ack = self.acks.begin(rpc.vote.leader_id.term, boot_now());
        let answer = self.engine.raft.append_entries(rpc).await.map_err(stopped)?;
        let answer = AppendReply::of(&answer);
        match &answer {
            AppendReply::HigherVote(_) => ack.refused(),
            // A conflict concerns only the log. The leader still counts the reply as an
            // acknowledgement.
            AppendReply::Success | AppendReply::Conflict => drop(ack),
        }
        Ok(self.reply(&answer))
    }

    async fn vote(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        let rpc: wire::VoteRequest = self.read(request.get_ref())?;
        self.check(request.extensions(), &rpc.vote)?;
        if let Some(refusal) = self.histories.refusal(sender(&rpc.vote), request.get_ref(), false) {
            return Ok(Response::new(refusal));
        }
        self.may_vote(&rpc).await?;
        let raft = &self.engine.raft;
        let mut request = VoteRequest::new(rpc.vote, rpc.last_log_id);
        if rpc.leadership_transfer {
            let own = raft.with_raft_state(|state| *state.vote_ref()).await;
            request.leadership_transfer_from = Some(own.map_err(stopped)?);
        }
        Ok(self.reply(&raft.vote(request).await.map_err(stopped)?))
    }

    async fn pre_vote(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        let rpc: wire::VoteRequest = self.read(request.get_ref())?;
        self.check(request.extensions(), &rpc.vote)?;
        if let Some(refusal) = self.histories.refusal(sender(&rpc.vote), request.get_ref(), true) {
            return Ok(Response::new(refusal));
        }
        // No candidate uses term 0, so this request comes from `query_leader`.
        if rpc.vote.leader_id.term == 0 {
            self.discovery.record_query(sender(&rpc.vote), boot_now());
        } else {
            self.may_vote(&rpc).await?;
        }
        let raft = &self.engine.raft;
        let rpc = VoteRequest::new(rpc.vote, rpc.last_log_id);
        let mut reply = self.reply(&raft.pre_vote(rpc).await.map_err(stopped)?);
        reply.get_mut().applied = raft.metrics().borrow_watched().last_applied.map(|id| id.index);
        reply.get_mut().committed = self.rollbacks.committed_first_hand();
        let members = raft.server_metrics().borrow_watched().membership_config.clone();
        let voters = members.membership().get_joint_config().last();
        let machines = voters.into_iter().flatten().filter(|id| !NodeId(**id).is_spare());
        reply.get_mut().voters.extend(machines);
        Ok(reply)
    }

    async fn transfer_leader(
        &self,
        request: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        let rpc: TransferLeaderRequest<TypeConfig> = self.read(request.get_ref())?;
        self.check(request.extensions(), rpc.from_leader())?;
        if let Some(refusal) =
            self.histories.refusal(sender(rpc.from_leader()), request.get_ref(), false)
        {
            return Ok(Response::new(refusal));
        }
        let answer = self.engine.raft.handle_transfer_leader(rpc).await.map_err(stopped)?;
        Ok(self.reply(&answer))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<RaftMessage>, Status> {
        let (_, extensions, mut pieces) = request.into_parts();
        let Some(first) = pieces.message().await? else {
            return Err(Status::invalid_argument("the snapshot has no header"));
        };
        let head: SnapshotHead = self.read(&first)?;
        self.check(&extensions, &head.vote)?;
        if let Some(refusal) = self.histories.refusal(sender(&head.vote), &first, false) {
            return Ok(Response::new(refusal));
        }
        if head.length > SNAPSHOT_LIMIT {
            return Err(Status::resource_exhausted("the snapshot is larger than the 4 GiB limit"));
        }
        let mut bytes = Vec::new();
        while let Some(mut piece) = pieces.message().await? {
            self.resolve_upload(&mut piece).await?;
            bytes.extend_from_slice(&piece.payload);
            if bytes.len() as u64 > head.length {
                return Err(Status::invalid_argument("the snapshot is longer than announced"));
            }
        }
        if bytes.len() as u64 != head.length {
            return Err(Status::data_loss("the snapshot is shorter than announced"));
        }
        if is_witness(&extensions) {
            let signatures = Arc::clone(&self.signatures);
            let checked = blocking(move || Ok(signatures.check_snapshot(&bytes).map(|()| bytes)));
            let refuse =
                |_: &Status| self.rollbacks.record_unsigned(sender(&head.vote), boot_now());
            bytes = checked.await?.inspect_err(refuse)?;
        }
        let snapshot = Snapshot { meta: head.meta, snapshot: bytes };
        let term = head.vote.leader_id.term;
        let ack = self.acks.begin(term, boot_now());
        let answer =
            self.engine.raft.install_full_snapshot(head.vote, snapshot).await.map_err(stopped)?;
        if answer.vote.leader_id.term > term {
            ack.refused();
        }
        Ok(self.reply(&answer))
    }
}
