//! A member's role, and the report that it sends to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::client_check::ClientView;
use crate::cloud::AttachmentStatus;
use crate::condition::{Code, Condition, Conditions, Severity};
use crate::connectivity::Connectivity;
use crate::copies::CopyReport;
use crate::id::{GroupId, NodeId, Revision};
use crate::overriding::RealName;
use crate::{ForeignMaster, Instance, pairs};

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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignRouter {
    /// The source address and priority of the foreign master.
    pub master: Option<(IpAddr, u8)>,
    /// The instance yields, and the director has not listened long enough to know whether
    /// there is a foreign master.
    pub listens: bool,
    /// The instance yields, and another program on this host has bound a VIP, or another
    /// host may still answer for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_use: bool,
}

/// The real servers that one director's checks find down. The list is truncated because it is sent
/// with every report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Down {
    /// The failed real servers, each with a short reason.
    #[serde(with = "pairs")]
    pub named: Arc<BTreeMap<RealName, DownReason>>,
    /// The number of failed real servers that did not fit in `named`.
    #[serde(default)]
    pub unnamed: u32,
    /// The director has just started, and counts some real servers as up without a result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
}

/// Why a real server is down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum DownReason {
    /// It waits for its first results.
    Unproven,
    Failed(String),
}

impl DownReason {
    #[must_use]
    pub fn text(&self) -> &str {
        match self {
            Self::Unproven => crate::phrases::UNPROVEN,
            Self::Failed(why) => why,
        }
    }
}

impl From<DownReason> for String {
    fn from(reason: DownReason) -> Self {
        reason.text().to_owned()
    }
}

impl Down {
    /// The maximum number of entries in `named`.
    pub const NAMED_MAX: usize = 32;
    /// The maximum length of a reason, in bytes.
    pub const REASON_MAX: usize = 80;

    #[must_use]
    pub fn count(&self) -> usize {
        self.named.len().saturating_add(usize::try_from(self.unnamed).unwrap_or(usize::MAX))
    }

    /// Whether a real server that is down in `other` is certainly not down here.
    #[must_use]
    pub fn lacks_some_of(&self, other: &Self) -> bool {
        self.count() < other.count()
            || (self.unnamed == 0 && other.named.keys().any(|name| !self.named.contains_key(name)))
    }
}

/// A director's report on the VIPs that another cluster already serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OtherClusters {
    /// The latest revision for which the director has checked all VIPs.
    pub checked: Revision,
    /// The instances whose VIPs are all in use, each with a message for the operator.
    pub blocked: BTreeMap<String, String>,
    /// The instances with only some VIPs in use, each with a message. The remaining VIPs are
    /// served.
    pub partly_blocked: BTreeMap<String, String>,
}

impl OtherClusters {
    pub fn messages(&self) -> impl Iterator<Item = &String> {
        self.blocked.values().chain(self.partly_blocked.values())
    }

    pub fn conditions(&self) -> impl Iterator<Item = (Option<&str>, Condition)> {
        let lists =
            [(&self.blocked, Severity::Ineligible), (&self.partly_blocked, Severity::Warning)];
        lists.into_iter().flat_map(|(list, severity)| {
            list.iter().map(move |(name, why)| {
                let condition = Condition::new(Code::OtherCluster, why).with_severity(severity);
                (Some(name.as_str()), condition)
            })
        })
    }
}

/// A director's report on the firewall between its NAT services and their real servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardingReport {
    /// The chains that drop forwarded packets by policy.
    pub dropping: BTreeSet<String>,
    /// The held groups with a NAT service that gets no replies, while no other service gets any.
    pub blocked: BTreeSet<GroupId>,
}

/// A member's report. The leader uses it for placement, and keeps it in memory only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReport {
    /// What the member knows to be wrong with itself.
    #[serde(flatten, with = "crate::report_format")]
    pub conditions: Conditions,
    /// Interfaces that exist, are up and have carrier.
    pub interfaces_up: BTreeSet<String>,
    /// Interfaces without neighbours, such as `lo` or a dummy. Only these can have a shared VIP.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub without_neighbours: BTreeSet<String>,
    /// The amount that tracking adds to or subtracts from the configured priority, per instance.
    pub priority_delta: BTreeMap<String, i16>,
    /// The latest revision for which every tracked item has a result. `None` if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracked: Option<Revision>,
    /// The latest revision whose virtual servers were checked. `None` if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services_checked: Option<Revision>,
    /// The latest revision whose VIPs were checked for use by another cluster. `None` if no link
    /// has hellos from another cluster, and from witnesses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_clusters_checked: Option<Revision>,
    /// VRRP routers outside the cluster, per instance.
    pub foreigners: BTreeMap<String, ForeignRouter>,
    /// From a director that has keepalived, and has yet to serve with this cluster: the VIPs that
    /// it has seen the cluster hold. It leaves all others to keepalived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub taken_from_keepalived: Option<BTreeSet<IpAddr>>,
    /// The first few permanent addresses of the director's machine. Using one as a VIP would cause
    /// an address conflict.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub own_addresses: BTreeSet<IpAddr>,
    /// Whether the kernel has IPVS or can load it; `None` if unknown.
    pub ipvs: Option<bool>,
    /// The real servers that fail the director's checks; `None` if unknown, as just after a start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down: Option<Down>,
    /// Whether the director can reach clients. `None` from witnesses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ways: Option<Connectivity>,
    /// Whether the VIPs of the other members answer this member.
    #[serde(skip_serializing_if = "crate::config::is_default")]
    pub client_view: ClientView,
    /// For each instance with `cloud`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attachments: BTreeMap<String, AttachmentStatus>,
    /// The peers that have not responded since this member last searched for a leader.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub silent_peers: BTreeSet<NodeId>,
    /// Peers could not connect to this member the last time it was the leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub avoids_leading: bool,
    /// Equal on members with the same secret. `None` without a secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_fingerprint: Option<u64>,
    /// The voters from which no IP path brings replies to this member's renewals.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unreached_voters: BTreeSet<NodeId>,
    /// In a pair with an arbiter: the peer has failed lately, and takes nothing by mere preference.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub delays_failback: bool,
    /// The tracked items that have a result, by [key](crate::TrackedItem::key).
    #[serde(rename = "scripts", skip_serializing_if = "BTreeMap::is_empty")]
    pub items: BTreeMap<String, crate::ItemResult>,
    /// From a holder that copies its connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<CopyReport>,
    /// From a director, if there are NAT services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarding: Option<ForwardingReport>,
    /// The daemon is stopping.
    pub stopping: bool,
    /// The daemon's version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

impl MemberReport {
    /// Whether the director yields `instance` to keepalived, although it is not set to yield.
    #[must_use]
    pub fn yields_to_keepalived(&self, instance: &Instance) -> bool {
        let Some(taken) = &self.taken_from_keepalived else { return false };
        instance.vips().next().is_some()
            && instance.vips().all(|vip| !taken.contains(&vip.address))
            && !instance.shared
            && instance.adverts.foreign_master != ForeignMaster::Yield
    }

    /// Whether the director has yet to find out if another cluster serves a VIP of `revision`.
    #[must_use]
    pub fn probes_other_clusters(&self, revision: Revision) -> bool {
        self.other_clusters_checked.is_some_and(|checked| checked < revision)
    }

    /// Whether the director has yet to finish a check of `revision` that a takeover would wait for.
    #[must_use]
    pub fn lacks_first_results(&self, revision: Revision) -> bool {
        let checked = [self.tracked, self.services_checked, self.other_clusters_checked];
        checked.into_iter().flatten().any(|checked| checked < revision)
    }

    /// What to free, if the disk has no space for another configuration.
    #[must_use]
    pub fn full_disk(&self) -> Option<&str> {
        self.conditions.find(None, Code::DiskFull).map(|condition| condition.reason.as_str())
    }
}
