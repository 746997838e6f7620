//! A member's role, and the status report that it sends to the leader with each lease renewal.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::connectivity::Connectivity;
use crate::id::{NodeId, Revision};
use crate::overriding::RealName;
use crate::pairs;

/// What a member may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Can hold VIPs.
    Director,
    /// Votes, and never holds a VIP.
    Witness,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Director => "director",
            Self::Witness => "witness",
        })
    }
}

/// A director's report on VRRP routers outside the cluster that use an instance's VRID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignRouter {
    /// The source address and priority of the foreign master.
    pub master: Option<(IpAddr, u8)>,
    /// The instance is set to yield, and the director has not listened long enough to know whether
    /// there is a foreign master.
    pub listens: bool,
}

/// The real servers that one director's checks find down. The list is truncated because it is sent
/// with every renewal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Down {
    /// The failed real servers, each with a short reason.
    #[serde(with = "pairs")]
    pub named: Arc<BTreeMap<RealName, String>>,
    /// The number of failed real servers that did not fit in `named`.
    #[serde(default)]
    pub unnamed: u32,
}

impl Down {
    /// The maximum number of entries in `named`.
    pub const NAMED_MAX: usize = 32;
    /// The maximum length of a reason, in bytes.
    pub const REASON_MAX: usize = 80;
}

/// A director's report on the VIPs that another cluster already serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherClusters {
    /// The latest revision for which the director has checked all VIPs.
    pub checked: Revision,
    /// The instances whose VIPs are all in use, each with a message for the operator.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub blocked: BTreeMap<String, String>,
    /// The instances with only some VIPs in use, each with a message. The remaining VIPs are
    /// served.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub partly_blocked: BTreeMap<String, String>,
}

impl OtherClusters {
    pub fn messages(&self) -> impl Iterator<Item = &String> {
        self.blocked.values().chain(self.partly_blocked.values())
    }
}

/// A director's status report. The leader uses it for placement, and keeps it in memory only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Eligibility {
    /// Interfaces that exist, are up and have carrier.
    pub interfaces_up: BTreeSet<String>,
    /// Interfaces without neighbours, such as `lo` or a dummy. Only these can have a shared VIP.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub without_neighbours: BTreeSet<String>,
    /// The amount that tracking adds to or subtracts from the configured priority, per instance.
    #[serde(default)]
    pub priority_delta: BTreeMap<String, i16>,
    /// The instances that the director must not hold because of a tracking fault, with the reason.
    #[serde(default)]
    pub faults: BTreeMap<String, String>,
    /// Warnings about tracked items, per instance; for display only.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub remarks: BTreeMap<String, String>,
    /// The latest revision for which every tracked item has a result. `None` if unknown, as in a
    /// report from an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tracked: Option<Revision>,
    /// VRRP routers outside the cluster, per instance.
    #[serde(default)]
    pub foreigners: BTreeMap<String, ForeignRouter>,
    /// The instances that the director took over and failed to serve, with the reason. While an
    /// instance is listed, the leader does not grant it to this director again.
    #[serde(default)]
    pub unable: BTreeMap<String, String>,
    /// The instances whose bind probe or check for other clusters is still pending. The director
    /// must not take these instances from a healthy holder.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub untried: BTreeSet<String>,
    /// The instances that the director can serve only in part, with the reason: it can bind the
    /// VIPs, but can't program every virtual server. The director gets such an instance only if no
    /// other director does better.
    #[serde(default)]
    pub impaired: BTreeMap<String, String>,
    /// The latest revision whose virtual servers were checked to compute `impaired`. `None` if
    /// unknown, as in a report from an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services_checked: Option<Revision>,
    /// The first few permanent addresses of the director's machine. Using one as a VIP would cause
    /// an address conflict.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub own_addresses: BTreeSet<IpAddr>,
    /// Whether the kernel has IPVS or can load it; `None` if unknown.
    #[serde(default)]
    pub ipvs: Option<bool>,
    /// The real servers that fail the director's checks; `None` if unknown, as just after a start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub down: Option<Down>,
    /// Whether the director can reach clients. `None` from witnesses and older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ways: Option<Connectivity>,
    /// The VIPs that other clusters serve. `None` if no link has hellos from another cluster.
    /// Witnesses and older versions always report `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_clusters: Option<OtherClusters>,
    /// Advice for the operator if another BPF program keeps getting ahead of the fence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence_displaced: Option<String>,
    /// Advice for the operator if the disk has no space for another configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full: Option<String>,
    /// The peers that have not responded since this member last searched for a leader.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub silent_peers: BTreeSet<NodeId>,
    /// Peers could not connect to this member the last time it was the leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub avoids_leading: bool,
    /// The daemon is stopping.
    #[serde(default)]
    pub stopping: bool,
}

impl Eligibility {
    /// Whether the director has yet to find out if another cluster serves a VIP of `revision`.
    #[must_use]
    pub fn probes_other_clusters(&self, revision: Revision) -> bool {
        self.other_clusters.as_ref().is_some_and(|others| others.checked < revision)
    }
}
