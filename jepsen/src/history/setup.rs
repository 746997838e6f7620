//! The setup of a run, and its final state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_lab::Mac;
use serde::{Deserialize, Serialize};

use super::{Nanos, Revision, Version};

/// What the checkers need to know about a run, apart from its history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// The command that repeats the run.
    #[serde(default)]
    pub command: String,
    pub seed: u64,
    pub profile: String,
    /// The profile's ttl: how long a lease lasts from the sending of its renewal.
    pub ttl_ns: Nanos,
    /// The configured maximum difference between clock rates, in parts per million.
    pub drift_ppm: u64,
    /// The maximum error of the observer's timestamps; this is not its probe interval.
    pub error_bound_ns: Nanos,
    /// The members that can hold a VIP.
    pub directors: Vec<Director>,
    /// The voters at the start of the run, including a witness.
    pub voters: Vec<String>,
    /// The voters are a pair with a dynamic quorum, so either may have the only vote.
    #[serde(default)]
    pub shares_a_vote: bool,
    /// The group that each VIP belongs to.
    pub vips: BTreeMap<IpAddr, String>,
    /// True if the lease reports include every grant. A reply that no grant explains is then a
    /// violation, and not a gap in the record.
    #[serde(default)]
    pub grants_complete: bool,
    /// The least time in which a VIP can move away and back. Used if grant reports are incomplete.
    #[serde(default)]
    pub quickest_return_ns: Nanos,
    /// The configuration when the run begins.
    pub first: Version,
    #[serde(default)]
    pub limits: Limits,
    /// The number of operations that were not recorded because the history was full.
    #[serde(default)]
    pub refused: u64,
}

/// A director's name and MAC addresses. VRRP's virtual MACs are shared by all directors, so they
/// are not listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Director {
    pub name: String,
    #[serde(with = "macs_text")]
    pub macs: Vec<Mac>,
}

/// How long a VIP may go unanswered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// The limit from the heal of the last active fault until every VIP replies. `None`: no limit.
    #[serde(default)]
    pub after_heal_ns: Option<Nanos>,
    /// For each kind of fault, the outage limit after the fault begins. The limit applies only if
    /// no other fault is active.
    #[serde(default)]
    pub after_fault_ns: BTreeMap<String, Nanos>,
}

/// The state of the cluster after the last heal, once it has settled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Final {
    pub members: Vec<Member>,
    pub kernels: Vec<Kernel>,
    pub plan: Planned,
    /// The oldest first.
    #[serde(default)]
    pub outages: Vec<RecordedOutage>,
}

/// A grant or a lapse in the cluster's events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedOutage {
    pub at_ns: Nanos,
    pub instances: Vec<String>,
    /// `None` for a lapse.
    pub epoch: Option<u64>,
    /// `None` if the grant has no record of an outage.
    pub length_ns: Option<Nanos>,
    pub precision: Precision,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Precision {
    Exact,
    About,
    AtLeast,
}

/// A member's applied state, from `history` and `export --local`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    pub in_force: Version,
    /// The revisions that the member keeps, in any order.
    pub history: Vec<Config>,
    /// The member has dropped the revisions up to this one; 0 if it has dropped none.
    #[serde(default)]
    pub dropped_up_to: Revision,
}

/// A revision in a member's history, with the number in its document if known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    pub revision: Revision,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<u64>,
}

/// The state of one director's kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kernel {
    pub node: String,
    pub taken_ns: Nanos,
    /// The VIPs that are bound on this director.
    pub addresses: BTreeSet<IpAddr>,
    /// The lines of the IPVS table, in this form: `TCP 192.0.2.1:80 wrr -> 10.0.0.1:80 masq 1`.
    pub services: BTreeSet<String>,
    /// The fence's entry for each VIP.
    pub gates: BTreeMap<IpAddr, FenceEntry>,
}

/// Whether the fence lets a VIP's traffic pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceEntry {
    /// The fence lets the traffic pass until this instant.
    pub deadline_ns: Nanos,
}

/// The expected state of the kernels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    /// The holder of each VIP. A VIP that should have no holder is left out.
    pub holders: BTreeMap<IpAddr, String>,
    /// The expected lines of each director's IPVS table, in the form of [`Kernel::services`]. A
    /// director with an empty table may be left out.
    pub services: BTreeMap<String, BTreeSet<String>>,
}

impl Setup {
    /// The name of the director that has this MAC address.
    #[must_use]
    pub fn director(&self, mac: Mac) -> Option<&str> {
        let whose = self.directors.iter().find(|director| director.macs.contains(&mac));
        whose.map(|director| director.name.as_str())
    }
}

/// Serializes a MAC address as text.
pub(super) mod mac_text {
    use leasehold_lab::Mac;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(mac: &Mac, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(mac)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Mac, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Serializes a list of MAC addresses as text.
mod macs_text {
    use leasehold_lab::Mac;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(macs: &[Mac], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(macs.iter().map(Mac::to_string))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Mac>, D::Error> {
        let words = Vec::<String>::deserialize(from)?;
        words.iter().map(|word| word.parse().map_err(serde::de::Error::custom)).collect()
    }
}
