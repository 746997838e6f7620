//! Measures the members' latencies, and changes the cluster's timing profile.

pub(crate) mod change;
mod measure;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_node_core::changes::timing_measurement::DiskTest;
use leasehold_raft::lease::Profile;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use leasehold_raft::store::Probe;
use tokio::sync::watch;

use crate::api::peers::Peers;
use crate::director::lease::Lateness;

/// Measures and checks the timing, for calls, for reloads and for [`change::tune`].
#[derive(Clone)]
pub(crate) struct ClusterTiming {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) raft: RaftNode,
    pub(crate) peers: Arc<Peers>,
    pub(crate) lateness: watch::Receiver<Lateness>,
    pub(crate) claim_time: watch::Receiver<Option<Duration>>,
    pub(crate) disk: Probe,
    pub(crate) last_disk_test: Arc<Mutex<Option<DiskTest>>>,
    /// The profiles that this node can't run with, and why.
    pub(crate) unfit: BTreeMap<Profile, String>,
}

impl ClusterTiming {
    fn state(&self) -> Arc<State> {
        self.raft.state().borrow().clone()
    }
}
