//! Messages from the daemon to its guard, sent as one JSON line each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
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
    /// This variant and the next each replace one part of the [`Cleanup`].
    Vips(BTreeSet<IpAddr>),
    Cluster(Cluster),
    /// This variant and the next name only the groups that have changed, so that a move costs the same
    /// among thousands. `None` removes a group.
    Held(Vec<(GroupId, Option<Epoch>)>),
    Farewells(Vec<(GroupId, Option<Vec<Farewell>>)>),
    /// The daemon has cleaned up and is stopping normally.
    Goodbye,
}

/// What the guard must clean up if the daemon dies.
#[derive(Debug, Default)]
pub(crate) struct Cleanup {
    /// Every address that the daemon may bind.
    pub(crate) vips: BTreeSet<IpAddr>,
    /// All leases that the log grants to this node, whether or not the daemon has opened them.
    pub(crate) held: BTreeMap<GroupId, Epoch>,
    pub(crate) cluster: Cluster,
    /// The heartbeat timeout, which follows the cluster's timing.
    pub(crate) hung_after: Duration,
    /// The adverts of priority 0 to send.
    pub(crate) farewells: BTreeMap<GroupId, Vec<Farewell>>,
}

pub(crate) fn apply<T>(all: &mut BTreeMap<GroupId, T>, changes: Vec<(GroupId, Option<T>)>) {
    for (group, value) in changes {
        match value {
            Some(value) => all.insert(group, value),
            None => all.remove(&group),
        };
    }
}

/// The peers to notify.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cluster {
    /// This daemon is the Raft leader.
    pub(crate) leading: bool,
    /// The other members.
    pub(crate) peers: Vec<(NodeId, Peer)>,
    /// The peers that get the list of this host's connections.
    pub(crate) list_recipients: Vec<NodeId>,
}
