//! Sends openraft's requests to peers.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use leasehold_model::{NodeId, RefusalCode};
use leasehold_proto::peer::raft_client::RaftClient;
use leasehold_proto::peer::{Piece, RaftMessage};
use leasehold_proto::refusal;
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{EntryPayload, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use tonic::{Code, Response, Status};

use super::wire::{self, AppendReply, MESSAGE_LIMIT, SNAPSHOT_CHUNK, SnapshotHead};
use super::{ChunkedUpload, Lane, Peers, Signatures, SpareVoter, Transport, stand_in};
use crate::blocking::blocking;
use crate::clock::boot_now;
use crate::rollback::RollbackCheck;
use crate::types::Peer;
use crate::{Entry, TypeConfig};

type Service = RaftClient<Transport>;
type RpcError = RPCError<TypeConfig>;

/// The pause between probes of a member that is down and needs a snapshot.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Makes openraft's clients.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) me: NodeId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) signatures: Arc<Signatures>,
    pub(crate) rollbacks: Arc<RollbackCheck>,
    pub(crate) spare: SpareVoter,
    /// The minimum timeout of an append. openraft's own timeout is one heartbeat, too short for a
    /// peer with a slow disk. A retry would resend the entries while the peer is still writing
    /// them.
    pub(crate) append_limit: Duration,
}

impl Network {
    fn client(&self, target: u64, node: &Peer, lane: Lane) -> Client {
        let Peer { name, address } = node.clone();
        Client { network: self.clone(), target: NodeId(target), name, stored: None, address, lane }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Client {
        self.client(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> Client {
        self.client(target, node, Lane::Urgent)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Peer) -> Client {
        self.client(target, node, Lane::Snapshot)
    }
}

/// A client for one peer and one kind of traffic.
pub(crate) struct Client {
    network: Network,
    target: NodeId,
    name: String,
    /// The last index that the peer has confirmed to this client.
    stored: Option<u64>,
    address: String,
    lane: Lane,
}

impl Client {
    fn transport(&self, lane: Lane) -> Result<Transport, RpcError> {
        if self.target.is_spare() {
            return Err(stand_in::silent());
        }
        let transport = self.network.peers.channel(self.target, &self.address, lane);
        transport.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    }

    fn service(&self, lane: Lane) -> Result<Service, RpcError> {
        Ok(RaftClient::new(self.transport(lane)?)
            .max_decoding_message_size(MESSAGE_LIMIT)
            .max_encoding_message_size(MESSAGE_LIMIT))
    }

    fn message(&self, payload: Vec<u8>) -> RaftMessage {
        RaftMessage { to: self.target.0, payload, ..RaftMessage::default() }
    }

    /// Builds a message for `payload`. A large payload is first sent as a chunked upload, and the
    /// message carries only the upload's id.
    async fn upload_if_large(
        &self,
        action: RPCTypes,
        payload: Vec<u8>,
    ) -> Result<RaftMessage, RpcError> {
        if payload.len() <= self.network.peers.pace().unpaced() {
            return Ok(self.message(payload));
        }
        let failed = |status| self.rpc_error(action, self.network.append_limit, &status);
        let chunked = ChunkedUpload::of(payload, 0).await.map_err(failed)?;
        let upload = chunked.upload(
            self.transport(self.lane)?,
            self.network.peers.pace(),
            self.network.append_limit,
        );
        let parcel = Some(upload.await.map_err(failed)?);
        Ok(RaftMessage { parcel, ..self.message(Vec::new()) })
    }

    async fn append(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
        limit: Duration,
    ) -> Result<AppendReply, RpcError> {
        let message = self.upload_if_large(RPCTypes::AppendEntries, wire::encode(rpc)).await?;
        let send = |mut peer: Service, message| async move { peer.append_entries(message).await };
        self.exchange((RPCTypes::AppendEntries, rpc.vote.leader_id.term), limit, message, send)
            .await
    }

    /// Warns if the peer lacks an entry that it had confirmed.
    fn check_for_rollback(&mut self, rpc: &AppendEntriesRequest<TypeConfig>, reply: &AppendReply) {
        let previous = rpc.prev_log_id.map(|id| id.index);
        // A heartbeat names the last entry that the peer has confirmed to the leader.
        let was_confirmed = matches!(self.lane, Lane::Urgent) || previous <= self.stored;
        if *reply == AppendReply::Success {
            self.stored = self.stored.max(rpc.entries.last().map(|last| last.log_id.index));
            self.stored = self.stored.max(previous);
        } else if *reply == AppendReply::Conflict && was_confirmed {
            self.stored = None;
            self.network.rollbacks.last_found.send_replace(self.name.clone());
            tracing::warn!(
                member = self.name,
                "the member has lost log entries: it was rolled back to a snapshot, or its disk \
                 drops writes; sending the entries again"
            );
        }
    }

    /// Removes large entries of earlier terms from `rpc` if the peer already has them.
    ///
    /// A new leader commits nothing until it knows where a peer's log ends. openraft finds that
    /// point by resending the last entries. An empty request finds it faster.
    async fn drop_known(
        &self,
        rpc: &mut AppendEntriesRequest<TypeConfig>,
        limit: Duration,
    ) -> Result<(), RpcError> {
        let term = rpc.vote.leader_id.term;
        let earlier = rpc.entries.partition_point(|entry| entry.log_id.leader_id.term < term);
        let bytes = |entry: &Entry| match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.bytes(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        if rpc.entries[..earlier].iter().map(bytes).sum::<usize>()
            <= self.network.peers.pace().unpaced()
        {
            return Ok(());
        }
        let prev_log_id = Some(rpc.entries[earlier - 1].log_id);
        let question = AppendEntriesRequest { prev_log_id, entries: Vec::new(), ..*rpc };
        if self.append(&question, limit).await? == AppendReply::Success {
            rpc.prev_log_id = prev_log_id;
            rpc.entries.drain(..earlier);
        }
        Ok(())
    }

    /// Checks whether the peer responds, by uploading an empty piece.
    async fn probe(&self) -> Result<(), RpcError> {
        let action = RPCTypes::InstallSnapshot;
        let limit = self.network.append_limit;
        if self.network.peers.histories.is_forked(self.target) {
            return Err(self.rpc_error(action, limit, &another_history()));
        }
        let mut service = self.service(self.lane)?;
        match tokio::time::timeout(limit, service.upload(Piece::default())).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(self.rpc_error(action, limit, &status)),
            Err(_) => Err(self.timeout(action, limit)),
        }
    }

    /// Sends `message` by `send`, waits for at most `limit`, and decodes the reply. The peer may first
    /// ask for a [comparison of the histories](crate::histories).
    async fn exchange<A, F>(
        &self,
        (action, term): (RPCTypes, u64),
        limit: Duration,
        message: RaftMessage,
        send: impl Fn(Service, RaftMessage) -> F,
    ) -> Result<A, RpcError>
    where
        A: DeserializeOwned,
        F: Future<Output = Result<Response<RaftMessage>, Status>>,
    {
        let is_urgent = matches!(action, RPCTypes::Vote | RPCTypes::TransferLeader);
        let service = self.service(if is_urgent { Lane::Urgent } else { self.lane })?;
        let histories = &self.network.peers.histories;
        let attempts = async {
            // An upload is used up by the first attempt.
            for _ in 0..if message.parcel.is_some() { 1 } else { 2 } {
                let request = histories.request(self.target, term, message.clone());
                let reply = send(service.clone(), request).await?;
                if !histories.accepts_reply(self.target, term, reply.get_ref()) {
                    return Err(another_history());
                }
                if !reply.get_ref().payload.is_empty() {
                    return Ok(reply.into_inner().payload);
                }
            }
            Err(Status::aborted("the histories were not compared yet"))
        };
        let payload = tokio::time::timeout(limit, attempts).await;
        let payload = payload.map_err(|_| self.timeout(action, limit))?;
        if self.network.signatures.is_restricted()
            && payload.as_ref().err().and_then(refusal::code_of) == Some(RefusalCode::Unsigned)
        {
            self.network.rollbacks.record_unsigned(self.network.me, boot_now());
        }
        wire::decode(&payload.map_err(|status| self.rpc_error(action, limit, &status))?)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    fn timeout(&self, action: RPCTypes, limit: Duration) -> RpcError {
        let id = self.network.me.0;
        let target = self.target.0;
        RPCError::Timeout(openraft::error::Timeout { action, id, target, timeout: limit })
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "gRPC's list of codes is fixed")]
    fn rpc_error(&self, action: RPCTypes, limit: Duration, status: &Status) -> RpcError {
        match status.code() {
            Code::DeadlineExceeded | Code::Cancelled => self.timeout(action, limit),
            // openraft waits before it tries an unreachable node again.
            Code::Unavailable
            | Code::FailedPrecondition
            | Code::PermissionDenied
            | Code::Unauthenticated => RPCError::Unreachable(Unreachable::new(status)),
            _ => RPCError::Network(NetworkError::new(status)),
        }
    }

    async fn vote_request(&self, rpc: &VoteRequest<TypeConfig>) -> Result<RaftMessage, RpcError> {
        if self.network.rollbacks.is_incomplete(rpc.last_log_id).await {
            let why = Status::unavailable("this member lacks committed entries");
            return Err(RPCError::Network(NetworkError::new(&why)));
        }
        Ok(self.message(wire::encode(&wire::VoteRequest::from(rpc.clone()))))
    }
}

fn another_history() -> Status {
    Status::failed_precondition("the member has another history")
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let limit = match self.lane {
            Lane::Log => option.hard_ttl().max(self.network.append_limit),
            Lane::Urgent | Lane::Snapshot | Lane::Lease => option.hard_ttl(),
        };
        if self.target.is_spare() {
            let last = rpc.last_log_id();
            self.network.spare.store_within(limit, self.target, rpc.vote, last).await?;
            return Ok(Ok(last));
        }
        let asked = rpc.entries.len();
        self.drop_known(&mut rpc, limit).await?;
        if asked > 0 && rpc.entries.is_empty() {
            return Ok(Ok(rpc.last_log_id()));
        }
        for entry in
            rpc.entries.iter_mut().filter(|_| self.network.signatures.are_needed_by(self.target))
        {
            if let Some(signed) = self.network.signatures.sign_entry(entry) {
                entry.payload = EntryPayload::Normal(signed);
            }
        }
        let reply = self.append(&rpc, limit).await?;
        self.check_for_rollback(&rpc, &reply);
        let invalid = || NetworkError::new(&Status::internal("a conflict before the first entry"));
        reply.result(&rpc).ok_or_else(|| RPCError::Network(invalid()))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let term = rpc.vote.leader_id.term;
        let message = self.vote_request(&rpc).await?;
        if self.target.is_spare() {
            return self.network.spare.vote(self.target, &rpc);
        }
        let send = |mut peer: Service, message| async move { peer.vote(message).await };
        self.exchange((RPCTypes::Vote, term), option.hard_ttl(), message, send).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let term = rpc.vote.leader_id.term;
        let message = self.vote_request(&rpc).await?;
        if self.target.is_spare() {
            return self.network.spare.vote(self.target, &rpc);
        }
        let send = |mut peer: Service, message| async move { peer.pre_vote(message).await };
        self.exchange((RPCTypes::Vote, term), option.hard_ttl(), message, send).await
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let term = rpc.from_leader().leader_id.term;
        let message = self.message(wire::encode(&rpc));
        let send = |mut peer: Service, message| async move { peer.transfer_leader(message).await };
        self.exchange((RPCTypes::TransferLeader, term), option.hard_ttl(), message, send).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, Vec<u8>>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut bytes = snapshot.snapshot;
        if self.target.is_spare() {
            drop(bytes);
            let stored = self.network.spare.store(self.target, vote, snapshot.meta.last_log_id);
            return tokio::select! {
                closed = cancel => Err(closed.into()),
                stored = stored => Ok(stored.map(|()| SnapshotResponse::new(vote))?),
            };
        }
        if self.network.signatures.are_needed_by(self.target) {
            let signatures = Arc::clone(&self.network.signatures);
            let signed = blocking(move || Ok(signatures.sign_snapshot(&bytes).unwrap_or(bytes)));
            bytes = signed.await.map_err(|error| NetworkError::new(&error))?;
        }
        let length = u64::try_from(bytes.len()).expect("usize fits in u64");
        let head = wire::encode(&SnapshotHead { vote, meta: snapshot.meta, length });
        let send = async {
            // After each error, openraft rereads the snapshot, which would then be compressed
            // again. So delay the error until the peer is back. The retry then sends the newest
            // snapshot.
            if let Err(absent) = self.probe().await {
                drop(bytes);
                while self.probe().await.is_err() {
                    tokio::time::sleep(PROBE_INTERVAL).await;
                }
                return Err(absent);
            }
            let body = self.upload_if_large(RPCTypes::InstallSnapshot, bytes).await?;
            let send = |mut peer: Service, head| {
                let mut all = vec![head];
                let chunks = body.payload.chunks(SNAPSHOT_CHUNK);
                all.extend(chunks.map(|chunk| self.message(chunk.to_vec())));
                all.extend(body.parcel.map(|_| body.clone()));
                async move { peer.snapshot(stream::iter(all)).await }
            };
            let call = (RPCTypes::InstallSnapshot, vote.leader_id.term);
            self.exchange(call, option.hard_ttl(), self.message(head), send).await
        };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            answer = send => Ok(answer?),
        }
    }
}
