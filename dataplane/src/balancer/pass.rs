//! What a balancer is given for one pass, and what it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane_core::service::{Key, Loads, Table};
use leasehold_dataplane_core::tickle::ClientConnection;
use leasehold_model::LvsTimeouts;

use crate::connections::ipvs_listing::FlowSource;

/// The desired state for one reconcile pass.
#[derive(Debug)]
pub struct DesiredServices<'a> {
    pub table: &'a Table,
    /// The services that we own. An owned service is removed if it is not in `table`.
    pub owned: &'a BTreeSet<Key>,
    /// Spares IPVS the reading of its table.
    pub flows: Option<&'a Arc<dyn FlowSource>>,
    pub timeouts: Option<LvsTimeouts>,
    /// How long a real server that was removed from the configuration may keep its connections.
    pub drain_for: Duration,
}

/// The error message of each service that could not be programmed or removed.
pub type Failures = BTreeMap<Key, String>;

/// The result of one reconcile pass.
#[derive(Debug, Default)]
pub struct PassResult {
    pub failures: Failures,
    pub loads: Loads,
    /// The TCP connections that were ended since the last pass. Their clients do not know yet.
    pub ended: Vec<ClientConnection>,
    /// IPVS has any services that are not ours.
    pub has_others: bool,
}
