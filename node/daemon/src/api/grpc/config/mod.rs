//! The calls that read and change the configuration. Start reading at [`apply`].

pub(super) mod apply;
pub(crate) mod checks;
mod commit;
pub(crate) mod confirm;
pub mod edit;
pub(crate) mod file;
pub(super) mod history;
mod listed_members;
mod migration;
mod parse;
pub mod plan;
mod preflight;
mod public;
mod rollback;
pub(super) mod safeguards;
mod settings;
mod validate;
pub(crate) mod watch;

use std::sync::Arc;

use leasehold_dataplane::Sources;
use leasehold_dataplane::link::pace::Pace;
use leasehold_node_core::host::tracking::Facts;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::{FORMAT, State};
use tokio::sync::RwLock;

use crate::api::peers::Peers;
use crate::api::status::view::View;
use crate::api::timing::ClusterTiming;
use crate::director::holding::Holding;
use file::LocalFile;

/// Reads and changes the configuration, for calls and for the tasks that apply the cluster file.
#[derive(Clone)]
pub(crate) struct ConfigService {
    pub(crate) raft: RaftNode,
    pub(crate) view: View,
    pub(crate) peers: Arc<Peers>,
    pub(crate) timing: ClusterTiming,
    /// This host's cluster file, which need not exist.
    pub(crate) file: Option<Arc<LocalFile>>,
    /// The lock that each configuration change takes; see `commit.rs`.
    pub(crate) writers: Arc<RwLock<()>>,
    /// For a preflight: the results of the running checks, the leases, and the source addresses.
    pub(crate) tracked: tokio::sync::watch::Receiver<Facts>,
    pub(crate) holding: Holding,
    pub(crate) sources: Sources,
    pub(crate) pace: Pace,
}

impl ConfigService {
    fn state(&self) -> Arc<State> {
        self.raft.state().borrow().clone()
    }

    /// Whether a member runs the previous release. As the leader, it would ignore the options that it
    /// does not know, and read and write a document with its own defaults.
    fn is_upgrading(&self) -> bool {
        self.state().common_format() < FORMAT
    }
}
