//! The status document, which the daemon writes and commands and peers read.
//!
//! - Fields are declared in alphabetical order, which is the order of the keys in the JSON.
//! - The writer may be older than the reader, so a missing field has its default. If the default
//!   would mislead a reader, the field is an `Option`.
//! - The writer may be newer, so unknown keys are ignored. States and other words that are shown
//!   as they come are strings.
//! - A struct with `remote = "Self"` is also listed in `objects.rs`, which says why.

mod holder_calls;
mod holders;
mod instances;
mod objects;
mod readiness;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{NodeId, Revision, Role};
use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Deserializer, Serialize};

use crate::observability::cluster_health::{ClusterHealth, ListedCondition};
pub use holder_calls::HolderCalls;
pub use holders::{Counters, HolderAnswer, Holders, OnHolder};
pub use instances::{
    Adverts, Check, FailedCheck, ForeignMaster, Instance, Priority, RealServer, SorryServer,
    VirtualServer,
};
pub use readiness::Readiness;

/// The cluster as one member sees it. The daemon gives its own `Servers`, which builds one virtual
/// server at a time while it is written.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status<Servers = Vec<VirtualServer>> {
    pub cluster: Cluster,
    /// `None` in a [`Membership`].
    pub health: Option<ClusterHealth>,
    pub instances: Vec<Instance>,
    pub node: Node,
    pub nodes: Vec<Member>,
    /// The items that this member tracks.
    pub tracked: Vec<Check>,
    /// The adverts that are malformed or match no instance, by reason.
    pub vrrp_unknown: BTreeMap<String, u64>,
    /// Last in the JSON, out of the alphabetical order.
    pub virtual_servers: Servers,
}

impl Status {
    /// The conditions behind the verdict, if the daemon gives one.
    #[must_use]
    pub fn conditions(&self) -> &[ListedCondition] {
        self.health.as_ref().map_or(&[], |health| &health.conditions)
    }
}

/// The reply to a request for the members only. It is read as a [`Status`].
#[derive(Debug, Serialize)]
pub struct Membership {
    pub cluster: Cluster,
    pub node: Node,
    pub nodes: Vec<Member>,
}

/// A holder's reply to a request for the virtual servers that it serves. It is read as a [`Status`].
#[derive(Debug, Serialize)]
pub struct Served<Servers> {
    pub virtual_servers: Servers,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Cluster {
    pub applied: u64,
    /// Whether the leader knows that both directors of a pair can count on the spare vote.
    pub armed: bool,
    pub id: String,
    pub last_leader: Option<String>,
    pub leader: Option<String>,
    pub leader_heard_ms_ago: Option<u64>,
    /// The others may serve the instances that this member shows as unserved.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_outdated: bool,
    /// Whether a group or a single vote is moving. Only the leader can tell.
    pub moving: Option<bool>,
    pub no_quorum: Option<NoQuorum>,
    pub pause: Option<Pause>,
    /// `fixed` or `dynamic`.
    pub quorum: String,
    pub quorum_auto: bool,
    pub revision: Revision,
    pub silence: Option<Silence>,
    pub term: u64,
    pub timing: Timing,
    pub voters_settled: bool,
    pub warnings: Option<Vec<String>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct NoQuorum {
    /// The highest log index that this member knows to be committed. 0 from older versions.
    pub committed: u64,
    pub leases_renewed: bool,
    /// This member is cut off from enough voters for a quorum.
    pub others_may_serve: bool,
    pub silent: Vec<String>,
    pub since_unix_ms: u64,
    pub text: String,
    pub voters: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Pause {
    pub author: String,
    pub index: u64,
    pub left_ms: u64,
    pub message: String,
    pub until_unix_ms: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Silence {
    pub author: String,
    pub message: String,
    pub until_unix_ms: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Timing {
    pub auto: bool,
    /// The previous ttl, while some holder may still use it.
    pub longer_ttl_ms: Option<u64>,
    /// `None` for a ttl that no profile has.
    pub profile: Option<String>,
    pub renew_ms: u64,
    pub ttl_ms: u64,
}

/// What the member that wrote the status says about itself.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Node {
    pub connectivity_faults: Option<BTreeSet<String>>,
    pub disk_full: Option<String>,
    pub fork_lost: bool,
    /// Whether its renewals reach a majority.
    pub has_quorum: bool,
    pub id: NodeId,
    pub lease_thread_late: Lateness,
    pub name: String,
    /// If the machine lacks the member's address: a message with the remedy.
    pub notice: Option<String>,
    pub paths: Vec<Path>,
    pub removed: bool,
    /// Whether it has applied the log up to its own start.
    pub started: bool,
    /// It lacks the first result of a check that a takeover would wait for.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub starting: bool,
    /// It reaches the leader, but the leader does not reach it.
    pub unreached: bool,
}

/// How late the lease thread has woken up.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Lateness {
    pub count: u64,
    pub max_ns: u64,
    pub up_to: Vec<Bucket>,
}

/// How many wake-ups were at most `le_us` late.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Bucket {
    pub count: u64,
    pub le_us: u64,
}

/// A path for renewals to a voter.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Path {
    pub degraded: bool,
    pub path: String,
    pub up: bool,
    pub voter: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Member {
    pub absent: Option<Absence>,
    pub address: String,
    /// Whether it lacks the first result of a tracked item.
    pub checking: Option<bool>,
    pub drained: bool,
    /// The newest log format that it reads. `None` until it has started.
    pub format: Option<u8>,
    pub has_vote: bool,
    pub holds: usize,
    pub id: NodeId,
    pub name: String,
    pub real_servers_down: Option<usize>,
    #[serde(deserialize_with = "if_known")]
    pub role: Option<Role>,
    pub spare_addresses: Vec<String>,
    /// `up`, `drained`, `joining`, `stopping`, `silent` or `unknown`.
    pub state: String,
    pub troubles: Option<BTreeSet<String>>,
    pub unreached_voters: Option<BTreeSet<String>>,
    pub version: Option<String>,
    /// The member has a vote, or takes turns with the member that has the only vote.
    pub voter: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Absence {
    pub since_unix_ms: u64,
    pub stopped: bool,
}

/// Reads the name of a variant. `None` if only a newer version has that variant.
fn if_known<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    let name = Option::<String>::deserialize(deserializer)?;
    Ok(name.and_then(|name| T::deserialize(StrDeserializer::<Error>::new(&name)).ok()))
}
