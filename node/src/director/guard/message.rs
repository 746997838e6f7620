//! What a daemon tells its guard, one JSON line each.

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
    /// The timing has changed: from now on, a silence of this length is a hang.
    HungAfter(Duration),
    /// These three replace one part of the [`Charge`] each, so a lease that moves does not have
    /// thousands of VIPs sent again.
    Vips(BTreeSet<IpAddr>),
    Leases(Leases),
    Farewells(Arc<Vec<Farewell>>),
    /// The daemon stops in good order and has cleaned up.
    Goodbye,
}

/// What the guard must finish if the daemon dies.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    /// Every address that the daemon may bind.
    pub(crate) vips: BTreeSet<IpAddr>,
    pub(crate) leases: Leases,
    /// The adverts of priority 0 to send.
    pub(crate) farewells: Arc<Vec<Farewell>>,
}

/// The leases to release, and whom to tell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leases {
    /// All that the log gives to this node, open or not: a dead daemon will open none.
    pub(crate) held: Vec<(GroupId, Epoch)>,
    /// This daemon is the Raft leader.
    pub(crate) leading: bool,
    /// The other members.
    pub(crate) peers: Vec<(NodeId, Peer)>,
}
