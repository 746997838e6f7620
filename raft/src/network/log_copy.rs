//! Copies a running member's log for `recover`, which must not drop a newer configuration.

use std::io;

use leasehold_proto::peer::raft_client::RaftClient;
use leasehold_proto::peer::{CopyLogRequest, CopyLogResponse};
use openraft::storage::{RaftLogReader, RaftLogStorage};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tonic::transport::Channel;

use super::signatures::{check_entry, check_snapshot};
use super::wire::{self, MESSAGE_LIMIT};
use crate::Entry;
use crate::identity::Identity;
use crate::node::Raft;
use crate::state::State;
use crate::store::{self, LogStore};

pub(crate) type LogRequest = oneshot::Sender<io::Result<CopyLogResponse>>;

/// Replies to each request with the snapshot and all later entries, committed or not.
pub(crate) async fn serve_log(
    raft: Raft,
    mut log: LogStore,
    mut requests: mpsc::Receiver<LogRequest>,
) {
    while let Some(reply) = requests.recv().await {
        let copy = async {
            let stored = raft.get_snapshot().await.map_err(io::Error::other)?;
            let (meta, snapshot) =
                stored.map(|stored| (stored.meta, stored.snapshot)).unwrap_or_default();
            let from = meta.last_log_id.map_or(0, |last| last.index + 1);
            let entries = log.get_log_reader().await.try_get_log_entries(from..).await?;
            Ok(CopyLogResponse { snapshot, entries: wire::encode(&entries) })
        };
        drop(reply.send(copy.await));
    }
}

/// The state after the whole log of the member behind `channel`. If that member is a witness, pass
/// this node's identity as `verifier`: the log then counts only if directors have signed it.
pub async fn fetch_state(channel: Channel, verifier: Option<&Identity>) -> Result<State, Status> {
    let mut client = RaftClient::new(channel).max_decoding_message_size(MESSAGE_LIMIT);
    replay_copy(client.copy_log(CopyLogRequest {}).await?.get_ref(), verifier)
}

pub(crate) fn replay_copy(
    copy: &CopyLogResponse,
    verifier: Option<&Identity>,
) -> Result<State, Status> {
    let entries: Vec<Entry> = wire::decode(&copy.entries).map_err(io::Error::from)?;
    let snapshot = Some(&*copy.snapshot).filter(|bytes| !bytes.is_empty());
    if verifier.is_some() {
        snapshot.map_or(Ok(()), |bytes| check_snapshot(verifier, bytes))?;
        entries.iter().try_for_each(|entry| check_entry(verifier, entry))?;
    }
    Ok(store::replay(snapshot, &entries)?)
}
