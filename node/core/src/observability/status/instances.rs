//! The instances and virtual servers of the status document.

use std::collections::BTreeMap;

use leasehold_model::{Cause, Epoch, GroupId};
use leasehold_raft_core::state::Precision;
use serde::{Deserialize, Serialize};

use super::{Counters, Holders, OnHolder};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Instance {
    #[serde(deserialize_with = "super::if_known")]
    pub cause: Option<Cause>,
    /// How far each other director's copy of the balanced connections is: `current`, `behind` or
    /// `unsupported`. An instance that copies none lacks the key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<String, String>,
    pub epoch: Epoch,
    pub group: GroupId,
    pub holder: Option<String>,
    /// The directors that serve a shared instance. Other instances lack the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holders: Option<Vec<String>>,
    /// Only the holder knows this.
    pub lease_ms_left: Option<u64>,
    pub name: String,
    /// The director that would take over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// If the quorum needs the holder: the director that would take over in a clean stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_if_stopped: Option<String>,
    /// Why no director would take over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_next: Option<String>,
    /// How long the instance has been down, as far as this member knows. A served one lacks the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "super::if_known")]
    pub outage_precision: Option<Precision>,
    pub pin: Option<String>,
    /// By director.
    pub priorities: BTreeMap<String, Priority>,
    pub since_unix_ms: u64,
    /// `held` or `waiting` on the holder, `assigned` on other members, `unassigned`, or `unknown`.
    pub state: String,
    /// The faults and remarks from tracking, by director.
    pub tracking: BTreeMap<String, Vec<String>>,
    /// Why nobody serves the instance.
    pub unserved: Option<String>,
    /// Each address with its prefix length.
    pub vips: Vec<String>,
    pub vrrp: Option<Adverts>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Priority {
    pub configured: u8,
    /// After tracking, if the leader has said so.
    pub effective: Option<u8>,
}

/// One member's counters of an instance's VRRP adverts.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Adverts {
    /// By reason.
    pub dropped: BTreeMap<String, u64>,
    pub foreign_master: Option<ForeignMaster>,
    pub heard: u64,
    pub sent: u64,
    /// Why the last advert could not be sent.
    pub unsent: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct ForeignMaster {
    pub address: String,
    pub priority: u8,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct VirtualServer {
    pub address: String,
    pub forward: String,
    /// Present if the holders were asked. All other fields are this member's own view.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holders: Option<Holders>,
    pub instances: Vec<String>,
    pub name: String,
    /// Only a server with a port set has this key and `protocols`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ports: Option<Vec<String>>,
    pub protocol: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocols: Option<Vec<String>>,
    /// False if too few real servers are known to be up.
    pub quorum: bool,
    pub real_servers: Vec<RealServer>,
    pub scheduler: String,
    pub sorry_server: Option<SorryServer>,
    /// `up`, `down` or `unknown`. `None` up to 0.3.0.
    pub state: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct RealServer {
    /// The connections. `None`, like `inactive`, if this member does not serve the virtual server.
    pub active: Option<u32>,
    pub address: String,
    /// Empty if this member does not run the checks.
    pub check_results: Vec<Check>,
    pub checks: usize,
    pub configured_weight: u16,
    /// One entry for each holder that has counters, if the holders were asked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub counters: Vec<Counters>,
    pub down_for: Vec<FailedCheck>,
    pub forward: String,
    pub inactive: Option<u32>,
    /// Present if a holder other than this member has answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_holder: Option<OnHolder>,
    pub r#override: Option<String>,
    pub state: String,
    /// The directors whose checks pass.
    pub up_for: Vec<String>,
    pub weight: u16,
    /// Why this member's checks fail.
    pub why: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct FailedCheck {
    pub director: String,
    pub why: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct SorryServer {
    pub address: String,
    pub serves: bool,
}

/// The last run of a real server's check, or of a tracked item. Empty keys are left out, because
/// there can be tens of thousands of checks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Check {
    /// Why it did not pass, or what a file contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u32>,
    /// Such as `tcp` or `script`.
    pub kind: String,
    /// The name of a tracked item.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Only a tracked item that does not pass has this key, if it has passed since the daemon's start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub passed_before: bool,
    /// `pending`, `passed`, `failed`, `error` or `read`.
    pub result: String,
    /// Since when every run has had this result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_unix_ms: Option<u64>,
}
