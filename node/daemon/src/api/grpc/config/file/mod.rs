//! This host's cluster file in a running daemon. This module reads it and compares it with the cluster,
//! [`follow`] reports the result, and [`reload`] acts on it.

pub(crate) mod follow;
pub(crate) mod reload;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use leasehold_model::Revision;
use leasehold_node_config::cluster_file::ArbiterSetting;
use leasehold_node_core::changes::cluster_file::{Comparison, Contents, LastMatch, Settings};
use leasehold_proto::control::CompareClusterFileResponse;
use leasehold_raft::identity::Directory;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tokio::sync::{Notify, watch};

use crate::api::grpc::config::ConfigService;
use crate::api::grpc::config::settings::cluster_section;
use crate::member::cluster_file::{self, ClusterFile};
use crate::member::refused_file::RefusedFile;

pub(crate) struct LocalFile {
    pub(crate) path: PathBuf,
    /// The arbiter that the file had at the start, or at the latest reload.
    pub(crate) arbiter: watch::Sender<Option<ArbiterSetting>>,
    data_dir: PathBuf,
    cache: Mutex<Cache>,
    /// Asks [`follow`] to report at once.
    report_now: Notify,
}

struct Cache {
    parsed: Option<Parsed>,
    last_match: Option<LastMatch>,
    /// What the data directory has.
    saved: Option<LastMatch>,
}

/// A large file is parsed again only if its text has changed.
struct Parsed {
    text: String,
    file: Arc<ClusterFile>,
    contents: Result<Contents, RefusedFile>,
}

/// A file with a valid `[cluster]` section, and the state that it was compared with.
struct Reading {
    file: Arc<ClusterFile>,
    state: Arc<State>,
    /// An error if the rest of the file is invalid.
    compared: Result<(Contents, Comparison), RefusedFile>,
    had_secret: bool,
}

impl LocalFile {
    pub(crate) fn new(path: PathBuf, data_dir: PathBuf) -> Arc<Self> {
        let record = Directory::read_last_match(&data_dir);
        let saved: Option<LastMatch> = record.and_then(|json| serde_json::from_str(&json).ok());
        let cache = Mutex::new(Cache { parsed: None, last_match: saved.clone(), saved });
        let path = std::path::absolute(&path).unwrap_or(path);
        // `follow` reports an unusable file.
        let arbiter =
            watch::Sender::new(ClusterFile::read(&path).ok().and_then(|file| file.arbiter));
        Arc::new(Self { path, arbiter, data_dir, cache, report_now: Notify::new() })
    }

    /// `None` if the file does not exist.
    async fn read(self: &Arc<Self>, raft: &RaftNode) -> anyhow::Result<Option<Reading>> {
        let this = self.clone();
        let raft = raft.clone();
        let read = move || this.path.exists().then(|| this.read_and_compare(&raft)).transpose();
        tokio::task::spawn_blocking(read).await?
    }

    fn read_and_compare(&self, raft: &RaftNode) -> anyhow::Result<Reading> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let Cache { parsed, last_match, saved } = &mut *cache;
        let text = cluster_file::read_text(&self.path)?;
        let is_edited = parsed.as_ref().is_some_and(|parsed| parsed.text != text);
        let parsed = match parsed {
            Some(parsed) if parsed.text == text => parsed,
            other => {
                let file = Arc::new(ClusterFile::parse(&self.path, &text)?);
                let contents = file.contents();
                other.insert(Parsed { text, file, contents })
            }
        };
        let state = raft.state().borrow().clone();
        let compared = parsed.contents.clone().map(|contents| {
            let record = last_match.get_or_insert_with(|| LastMatch::assume(&contents, &state));
            let comparison = record.compare(&contents, &state, Settings::of(&state, raft.timing()));
            let joined = cluster_section(&state, raft.timing()).members();
            record.members.record(&parsed.file.members, &joined, is_edited);
            record.had_secret |= parsed.file.secret_path.exists();
            (contents, comparison)
        });
        // On a full disk the next reading tries again. An older record only refuses more reloads.
        if saved != last_match
            && Directory::save_last_match(&self.data_dir, &serde_json::to_vec(last_match)?).is_ok()
        {
            saved.clone_from(last_match);
        }
        let had_secret = last_match.as_ref().is_some_and(|record| record.had_secret);
        Ok(Reading { file: parsed.file.clone(), state, compared, had_secret })
    }
}

impl ConfigService {
    /// Records a match at once, since the operator's next edit may come before the next poll.
    pub(crate) async fn compare_file(&self, after: Revision) -> CompareClusterFileResponse {
        let Some(local) = &self.file else { return CompareClusterFileResponse::default() };
        if self.has_started(&self.state()) && self.has_revision_soon(after).await {
            // `follow` reports any fault.
            drop(local.read(&self.raft).await);
            local.report_now.notify_one();
        }
        CompareClusterFileResponse { path: local.path.display().to_string() }
    }

    /// Before this, `state` may be any earlier state, replayed from the log.
    fn has_started(&self, state: &State) -> bool {
        state.has_start(self.view.node, self.view.incarnation)
    }
}
