//! Asks a peer which leader it follows.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_proto::peer::RaftMessage;
use leasehold_proto::peer::raft_client::RaftClient;
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::type_config::alias::VoteOf;
use tonic::Code;

use super::{Lane, Peers, wire};
use crate::TypeConfig;
use crate::leadership::LogEnd;
use crate::types::log_end;

/// A peer's reply to a leader query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaderReply {
    /// The peer's current vote, and its log. A committed vote names an elected leader.
    Follows { vote: VoteOf<TypeConfig>, log: PeerLog },
    /// The node that asked has been removed from the cluster.
    Removed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerLog {
    pub(crate) end: LogEnd,
    pub(crate) applied: u64,
    /// The last index that the peer knows to be committed, even beyond its own log.
    pub(crate) committed: u64,
    pub(crate) voters: BTreeSet<NodeId>,
}

/// Asks `peer` which leader it follows. Returns `None` if the peer does not reply, or has another
/// history.
///
/// The query is a pre-vote in term 0, a term that no candidate uses. A pre-vote changes no Raft
/// state. In every version, the reply carries the peer's vote.
pub(crate) async fn query_leader(
    peers: &Peers,
    me: NodeId,
    peer: NodeId,
    address: &str,
    limit: Duration,
) -> Option<LeaderReply> {
    let channel = peers.channel(peer, address, Lane::Urgent).ok()?;
    let question = VoteRequest::<TypeConfig>::new(VoteOf::<TypeConfig>::new(0, me.0), None);
    let message = RaftMessage {
        payload: wire::encode(&wire::VoteRequest::from(question)),
        ..RaftMessage::default()
    };
    let message = peers.histories.request(peer, 0, message);
    let mut service = RaftClient::new(channel);
    let answer = match tokio::time::timeout(limit, service.pre_vote(message)).await.ok()? {
        Ok(answer) => answer.into_inner(),
        Err(refusal) if refusal.code() == Code::PermissionDenied => {
            return Some(LeaderReply::Removed);
        }
        Err(_) => return None,
    };
    if !peers.histories.accepts_reply(peer, 0, &answer) {
        return None;
    }
    let voters = answer.voters.into_iter().map(NodeId).collect();
    let response: VoteResponse<TypeConfig> = wire::decode(&answer.payload).ok()?;
    let end = log_end(response.last_log_id);
    let applied = answer.applied.unwrap_or_default();
    let log = PeerLog { end, applied, committed: answer.committed, voters };
    Some(LeaderReply::Follows { vote: response.vote, log })
}
