//! The encoding and size limits of Raft messages. Their JSON is the same in every release.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{LogId, TypeConfig, Vote};

/// The largest gRPC message that either side accepts.
pub(super) const MESSAGE_LIMIT: usize = 64 << 20;
/// The size of a snapshot's messages, for a peer that does not support chunked uploads.
pub(super) const SNAPSHOT_CHUNK: usize = 1 << 20;
/// A larger snapshot is refused as implausible.
pub(super) const SNAPSHOT_LIMIT: u64 = 4 << 30;

/// The first message of a snapshot's stream; the snapshot's bytes follow.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) vote: VoteOf<TypeConfig>,
    pub(super) meta: SnapshotMetaOf<TypeConfig>,
    pub(super) length: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VoteRequest {
    pub(super) vote: Vote,
    pub(super) last_log_id: Option<LogId>,
    /// The voter does not wait for its leader, whichever that is.
    #[serde(default)]
    pub(super) leadership_transfer: bool,
}

impl From<openraft::raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(rpc: openraft::raft::VoteRequest<TypeConfig>) -> Self {
        let leadership_transfer = rpc.leadership_transfer_from.is_some();
        Self { vote: rpc.vote, last_log_id: rpc.last_log_id, leadership_transfer }
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppendReply {
    Success,
    Conflict,
    HigherVote(Vote),
}

impl AppendReply {
    pub(super) fn of(result: &AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(*vote),
        }
    }

    /// `None` if this can't be a reply to `rpc`.
    pub(super) fn result(
        self,
        rpc: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(rpc.last_log_id()),
            Self::Conflict => Err(AppendError::Conflict { log_id: rpc.prev_log_id?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

pub(crate) fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    serde_json::to_vec(message).expect("openraft's messages have no map keys that JSON lacks")
}

pub(super) fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, serde_json::Error> {
    serde_json::from_slice(payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn votes_and_replies_have_the_json_of_the_released_versions() {
        let vote = r#"{"leader_id":{"term":3,"voted_for":2},"committed":false}"#;
        let mut rpc = openraft::raft::VoteRequest::new(Vote::new(3, 2), None);
        rpc.leadership_transfer_from = Some(Vote::new_committed(2, 1));
        let request = format!(r#"{{"vote":{vote},"last_log_id":null,"leadership_transfer":true}}"#);
        assert_eq!(encode(&VoteRequest::from(rpc)), request.as_bytes());
        let replies =
            [AppendReply::Success, AppendReply::Conflict, AppendReply::HigherVote(Vote::new(3, 2))];
        let expected = format!(r#"["Success","Conflict",{{"HigherVote":{vote}}}]"#);
        assert_eq!(encode(&replies), expected.as_bytes());
    }
}
