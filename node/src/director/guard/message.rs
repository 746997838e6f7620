//! Messages from the daemon to its guard, sent as one JSON line each.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use leasehold_model::{Epoch, GroupId, NodeId};
use leasehold_raft::Peer;

use crate::director::adverts::Farewell;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Line {
    /// The lease thread is alive.
    Beat,
    /// A new heartbeat timeout, sent when the timing changes.
    HungAfter(Duration),
    /// This variant and the next two each replace one part of the [`Cleanup`]. They are separate so
    /// that thousands of VIPs need not be sent again whenever a lease moves.
    Vips(BTreeSet<IpAddr>),
    Leases(Leases),
    Farewells(Arc<Vec<Farewell>>),
    /// The daemon has cleaned up and is stopping normally.
    Goodbye,
}

/// What the guard must clean up if the daemon dies.
#[derive(Debug, Default)]
pub(crate) struct Cleanup {
    /// Every address that the daemon may bind.
    pub(crate) vips: BTreeSet<IpAddr>,
    pub(crate) leases: Leases,
    /// The adverts of priority 0 to send.
    pub(crate) farewells: Arc<Vec<Farewell>>,
}

/// The leases to release, and the peers to notify.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leases {
    /// All leases that the log grants to this node, whether or not the daemon has opened them.
    pub(crate) held: Vec<(GroupId, Epoch)>,
    /// This daemon is the Raft leader.
    pub(crate) leading: bool,
    /// The other members.
    pub(crate) peers: Vec<(NodeId, Peer)>,
}
