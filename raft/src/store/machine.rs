//! The replicated state in memory, and its snapshots on disk.
//!
//! Applying needs no fsync: after a crash, entries are applied again from the log. Watchers see the
//! state after each batch, before the proposers of its entries get their outcomes.

use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};

use futures::{Stream, StreamExt};
use leasehold_raft_core::state::State;
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use tokio::sync::{mpsc, oneshot, watch};

use super::snapshot::{Content, SnapshotFile};
use crate::blocking::blocking;
use crate::clock::boot_now;
use crate::types::voter_sets;
use crate::{
    Answer, CommittedLeaderId, Entry, LogId, Peer, SnapshotMeta, StoredMembership, TypeConfig,
};

/// openraft's snapshot type, whose data is the bytes of the snapshot file.
pub type StoredSnapshot = Snapshot<CommittedLeaderId, openraft::Membership<u64, Peer>, Vec<u8>>;

/// The tracing target under which each member logs every grant that it applies.
const GRANTS: &str = "leasehold::grants";

/// A snapshot is requested after this many bytes of entries, which bounds the replay at startup.
const LOG_BYTES: usize = 4 << 20;

/// Asks for another member's snapshot whose last index is in the range.
pub(crate) type CopyRequest = (RangeInclusive<u64>, oneshot::Sender<Vec<u8>>);

/// Applies the committed log.
pub struct StateMachine {
    last_applied: Option<LogId>,
    last_membership: StoredMembership,
    state: Arc<State>,
    publish: watch::Sender<Arc<State>>,
    /// The total size of the entries applied since `compact` was last set, or else since startup.
    grown: usize,
    compact: watch::Sender<u64>,
    file: Arc<Mutex<SnapshotFile>>,
    copies: Option<mpsc::Sender<CopyRequest>>,
}

/// A copy of the state from which a snapshot is built.
pub struct SnapshotBuilder {
    meta: SnapshotMeta,
    state: Arc<State>,
    file: Arc<Mutex<SnapshotFile>>,
    copies: Option<mpsc::Sender<CopyRequest>>,
}

impl StateMachine {
    pub(super) fn start(
        file: SnapshotFile,
        content: Option<Content>,
    ) -> (Self, watch::Receiver<Arc<State>>) {
        let (meta, state) =
            content.map_or_else(Default::default, |content| (content.meta, content.state));
        let state = Arc::new(state);
        let (publish, watcher) = watch::channel(Arc::clone(&state));
        let machine = Self {
            last_applied: meta.last_log_id,
            last_membership: meta.last_membership,
            state,
            publish,
            grown: 0,
            compact: watch::Sender::default(),
            file: Arc::new(Mutex::new(file)),
            copies: None,
        };
        (machine, watcher)
    }

    /// Receives the index up to which the log should be replaced by a snapshot.
    pub(crate) fn compactions(&self) -> watch::Receiver<u64> {
        self.compact.subscribe()
    }

    /// From now on, builds no snapshots, and asks `source` for a copy of another member's instead.
    pub(crate) fn copy_snapshots_from(&mut self, source: mpsc::Sender<CopyRequest>) {
        self.copies = Some(source);
    }

    fn apply_one(&mut self, entry: &Entry) -> Answer {
        // Watchers still hold the previous batch's state, so the first entry of a batch copies the
        // state.
        let state = Arc::make_mut(&mut self.state);
        let answer = apply_entry(state, entry);
        log_grants(state, entry.log_id.index);
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.last_membership = StoredMembership::new(Some(entry.log_id), membership.clone());
        }
        if let EntryPayload::Normal(proposal) = &entry.payload {
            self.grown += proposal.bytes();
        }
        // A snapshot in the middle of a large revision would be outdated at once.
        if self.grown >= LOG_BYTES && state.draft.is_none() {
            self.grown = 0;
            self.compact.send_replace(entry.log_id.index);
        }
        self.last_applied = Some(entry.log_id);
        answer
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.last_membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let begun = boot_now();
        let mut answers = Vec::new();
        let mut result = Ok(());
        while let Some(next) = entries.next().await {
            match next {
                Ok((entry, responder)) => {
                    let answer = self.apply_one(&entry);
                    answers.extend(responder.map(|responder| (responder, answer)));
                }
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }
        self.publish.send_replace(Arc::clone(&self.state));
        crate::latency::APPLY.count(boot_now().since(begun));
        for (responder, answer) in answers {
            responder.send(answer);
        }
        result
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            meta: SnapshotMeta {
                last_log_id: self.last_applied,
                last_membership: self.last_membership.clone(),
            },
            state: Arc::clone(&self.state),
            file: Arc::clone(&self.file),
            copies: self.copies.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Vec<u8>) -> io::Result<()> {
        let meta = meta.clone();
        let file = Arc::clone(&self.file);
        let content = blocking(move || {
            let mut content = Content::decode(&snapshot)?;
            if content.meta.last_log_id != meta.last_log_id {
                let inside = content.meta.last_log_id;
                let outside = meta.last_log_id;
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!(
                        "the snapshot ends at {inside:?} but the sender announced that it ends \
                         at {outside:?}"
                    ),
                ));
            }
            // Keep the bytes if possible, since they may have a signature.
            let is_same = std::mem::replace(&mut content.meta, meta) == content.meta;
            let frame = if is_same { snapshot } else { content.encode()? };
            lock(&file).replace(&content.meta, &frame)?;
            Ok(content)
        })
        .await?;
        self.last_applied = content.meta.last_log_id;
        self.last_membership = content.meta.last_membership;
        self.state = Arc::new(content.state);
        self.publish.send_replace(Arc::clone(&self.state));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<StoredSnapshot>> {
        let file = Arc::clone(&self.file);
        let current = blocking(move || lock(&file).read()).await?;
        Ok(current.map(|(meta, snapshot)| StoredSnapshot { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<StoredSnapshot> {
        let new = match &self.copies {
            Some(source) => self.copy(source).await,
            None => {
                let content = Content { meta: self.meta.clone(), state: State::clone(&self.state) };
                Some((self.meta.clone(), blocking(move || content.encode()).await?))
            }
        };
        let file = Arc::clone(&self.file);
        blocking(move || {
            let mut file = lock(&file);
            if let Some((meta, snapshot)) = new {
                match file.replace(&meta, &snapshot) {
                    Ok(()) => return Ok(StoredSnapshot { meta, snapshot }),
                    Err(error) if is_full(&error) => {
                        tracing::warn!(
                            "{error}; the Raft log is not compacted until there is space"
                        );
                    }
                    Err(error) => return Err(error),
                }
            }
            // Keep the old snapshot and the whole log until the next attempt.
            let (meta, snapshot) = file.read()?.unwrap_or_default();
            Ok(StoredSnapshot { meta, snapshot })
        })
        .await
    }
}

impl SnapshotBuilder {
    /// Another member's snapshot that is newer than the file, and not ahead of the applied state.
    async fn copy(&self, source: &mpsc::Sender<CopyRequest>) -> Option<(SnapshotMeta, Vec<u8>)> {
        let file = Arc::clone(&self.file);
        let stored = blocking(move || Ok(lock(&file).meta.clone())).await.ok()?;
        let first = stored.and_then(|meta| meta.last_log_id).map_or(0, |last| last.index + 1);
        let (reply, copy) = oneshot::channel();
        source.send((first..=self.state.applied, reply)).await.ok()?;
        let frame = copy.await.ok()?;
        blocking(move || Ok((Content::decode(&frame)?.meta, frame))).await.ok()
    }
}

/// Applies one entry to `state`, and returns the answer for its proposer.
pub(super) fn apply_entry(state: &mut State, entry: &Entry) -> Answer {
    let index = entry.log_id.index;
    match &entry.payload {
        EntryPayload::Normal(proposal) => {
            return Answer(Some(state.apply(index, proposal.entry())));
        }
        // The initial state already has `applied: 0`, so entry 0 needs no update.
        EntryPayload::Blank if index == 0 => {}
        EntryPayload::Membership(members) if index == 0 => state.voters = voter_sets(members),
        EntryPayload::Blank => state.begin_term(index),
        EntryPayload::Membership(members) => state.apply_voters(index, voter_sets(members)),
    }
    Answer(None)
}

/// Logs every grant and release, because watchers see only the state at the end of a batch. `waits`
/// says that an earlier holder may go on answering until the entry is cleared.
fn log_grants(state: &State, index: u64) {
    if !tracing::enabled!(target: GRANTS, tracing::Level::DEBUG) {
        return;
    }
    for (name, group) in state.groups.iter() {
        let Some(lease) = state.leases.get(group).filter(|lease| lease.epoch.0 == index) else {
            continue;
        };
        let holder = lease.holder.and_then(|holder| state.members.get(&holder));
        // An empty holder means that the lease was released and no node serves the group.
        let boot_ns = boot_now().0;
        let holder = holder.map_or("", |member| &member.name);
        let epoch = index;
        let group = name;
        let waits = state.renews_with_voters();
        tracing::debug!(target: GRANTS, boot_ns, epoch, waits, holder, group, "granted");
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn lock(file: &Mutex<SnapshotFile>) -> MutexGuard<'_, SnapshotFile> {
    file.lock().expect("nothing that holds this lock panics")
}
