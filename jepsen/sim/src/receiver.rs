//! The receiver of alerts, which is at times slow or out of a host's reach.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::HealthVerdict;
use leasehold_raft::state::AlertLog;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub(crate) struct Receiver {
    /// In the order of their arrival.
    pub(crate) messages: Vec<Received>,
    /// The host that can't connect.
    pub(crate) unreached_from: Option<usize>,
    pub(crate) replies_after: Duration,
    /// What each host keeps in its data directory.
    pub(crate) unrecorded: BTreeMap<usize, watch::Sender<AlertLog>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Received {
    /// The member that raised the alert, and when by its clock. Copies have the same.
    pub(crate) id: (String, u64),
    pub(crate) verdict: HealthVerdict,
    pub(crate) subject: String,
}
