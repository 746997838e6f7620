//! The record of a wait for the VIPs, once nothing but the cluster's own rules can keep them down.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::Nanos;

/// One wait for the VIPs, and the commands that went before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WayOut {
    /// What the cluster has been through, and which fault remains.
    pub after: String,
    pub from_ns: Nanos,
    pub within_ns: Nanos,
    /// From then on every VIP was served. `None` if the wait was given up.
    pub served_ns: Option<Nanos>,
    /// The VIPs that were not served at the last failed try.
    pub down: Vec<IpAddr>,
    /// Empty except after a fork or a lost majority.
    pub remedies: Vec<Remedy>,
    /// The number of the last document that the losers of a fork acknowledged.
    pub acknowledged: Option<u64>,
    /// The numbers of the documents that the remedies saved.
    pub saved: Vec<u64>,
    /// If the wait was for the margin of a cluster without a fault, and in vain: the last headline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub denied_margin: Option<String>,
}

/// A command that a member's `status` printed, and that was run there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remedy {
    pub node: String,
    /// `leasehold status` itself, if that printed no command.
    pub command: String,
    pub error: Option<String>,
}
