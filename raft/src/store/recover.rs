//! Builds a new cluster's store from the store of a member that survived the loss of its cluster.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use leasehold_raft_core::model::NodeId;
use leasehold_raft_core::state::State;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::{EntryPayload, Membership};

use super::engine::{Engine, Meta, Op};
use super::error::StoreError;
use super::open::{create, log_path, open_engine, open_existing, open_read_only};
use super::snapshot::{Content, SnapshotFile};
use super::{frame, machine};
use crate::{Entry, LogId, Peer, SnapshotMeta, StoredMembership, Vote};

/// The contents of a stopped member's store.
#[derive(Clone, Debug)]
pub struct StoreContents {
    /// The state after every entry in the log. This includes entries not known to be committed,
    /// because the lost majority may have acknowledged them.
    pub state: State,
    pub last: LogId,
    /// The highest index known to be committed.
    pub committed: u64,
}

/// Reads the store of a member that is down.
pub async fn inspect(dir: &Path) -> Result<StoreContents, StoreError> {
    let (state, last, committed) = read(dir).await?;
    let last = last.ok_or_else(|| StoreError::damaged(dir, "the log is empty"))?;
    Ok(StoreContents { state, last, committed })
}

/// The state after every entry in a stopped member's log, committed or not. The state is empty if
/// no leader has reached the member yet.
pub async fn last_state(dir: &Path) -> Result<State, StoreError> {
    read(dir).await.map(|(state, ..)| state)
}

async fn read(dir: &Path) -> Result<(State, Option<LogId>, u64), StoreError> {
    let mut opened = open_read_only(dir)?;
    let unreadable = |source| StoreError::io(dir, "read the Raft log")(source);
    let (applied, _) = opened.state_machine.applied_state().await.map_err(unreadable)?;
    let from = applied.map_or(0, |id| id.index + 1);
    let mut last = applied;
    let mut reader = opened.log.get_log_reader().await;
    let entries = reader.try_get_log_entries(from..).await.map_err(unreadable)?;
    if let Some(entry) = entries.last() {
        last = Some(entry.log_id);
    }
    // Bypass the state machine. It would log each grant, but these grants may never be committed.
    let mut state = State::clone(&opened.state.borrow());
    for entry in &entries {
        machine::apply_entry(&mut state, entry);
    }
    let committed = opened.log.read_committed().await.map_err(unreadable)?;
    let committed = committed.max(applied).map_or(0, |id| id.index);
    Ok((state, last, committed))
}

/// The state after another member's snapshot and entries.
pub(crate) fn replay(snapshot: Option<&[u8]>, entries: &[Entry]) -> io::Result<State> {
    let content = snapshot.map(Content::decode).transpose()?;
    let first = content.as_ref().map_or(0, |content| content.state.applied + 1);
    let mut state = content.map(|content| content.state).unwrap_or_default();
    for (entry, index) in entries.iter().zip(first..) {
        let is_command = matches!(entry.payload, EntryPayload::Normal(_));
        if entry.log_id.index != index || (index == 0 && is_command) {
            return Err(io::Error::other(format!("the log lacks entry {index}")));
        }
        machine::apply_entry(&mut state, entry);
    }
    Ok(state)
}

/// Creates a store with `state` as its snapshot, an empty log, and `node` as the only voter. `last`
/// is the last entry in the survivor's log.
pub fn create_recovered(
    dir: &Path,
    (node, peer): (NodeId, Peer),
    last: LogId,
    state: State,
) -> Result<(), StoreError> {
    let last = LogId { index: last.index.max(state.applied), ..last };
    let root = create(dir)?;
    let members = BTreeMap::from([(node.0, peer)]);
    let voters = vec![members.keys().copied().collect()];
    let membership = Membership::new(voters, members)
        .map_err(|error| StoreError::damaged(&root, error.to_string()))?;
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
    };
    let written = |source| StoreError::io(&root, "write the snapshot")(source);
    let (mut file, _) = SnapshotFile::open(&root)?;
    let content = Content { meta, state };
    content.encode().and_then(|frame| file.replace(&content.meta, &frame)).map_err(written)?;

    // Store a vote for the last entry's term, so that the next election uses a higher term.
    let vote = Vote::new(last.leader_id.term, node.0);
    let vote = frame::encode(&vote).map_err(|error| written(error.into()))?;
    let purged = frame::encode(&last).map_err(|error| written(error.into()))?;
    let path = log_path(&root);
    let mut log = open_engine(&path)?;
    let begun = [Op::Put(Meta::Vote, vote), Op::Put(Meta::Purged, purged)];
    log.write(&begun).map_err(StoreError::engine(&path, "initialise the Raft log"))?;
    drop(log);
    // Verify now that the new store opens.
    open_existing(dir).map(drop)
}
