//! What a director says of its ways to the clients of VIPs, for the leader to compare.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Network, NodeId, Revision};

/// One director's view. What counts against it is only what others do not say of themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ways {
    /// It has only just started, and does not know its routes yet.
    #[serde(default)]
    pub looking: bool,
    /// It has looked at this configuration, or a later one.
    #[serde(default)]
    pub revision: Revision,
    #[serde(default)]
    pub lacks: Vec<Lack>,
    /// By interface, where it has listened for long enough.
    #[serde(default)]
    pub hearing: BTreeMap<String, Hearing>,
}

/// What a director lacks to answer the clients of VIPs in one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lack {
    /// Where these VIPs are, and in which network.
    pub interface: String,
    pub network: Network,
    /// No client gets an answer.
    pub cut_off: bool,
    /// It is about the firewall, not about routes. The two are compared apart.
    #[serde(default)]
    pub firewall: bool,
    /// The configuration under which it was first seen.
    #[serde(default)]
    pub since: Revision,
    /// What is missing.
    pub why: String,
}

impl Lack {
    /// A lack of an address or a route.
    #[must_use]
    pub fn new(interface: &str, network: Network, cut_off: bool, why: String) -> Self {
        let (interface, since) = (interface.to_owned(), Revision::default());
        Self { interface, network, cut_off, firewall: false, since, why }
    }

    /// Whether both are about the same thing, whatever the directors call their interfaces.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        (self.network, self.firewall) == (other.network, other.firewall)
    }
}

/// Which directors one of them hears on a link that VIPs are on. Each greets the others there, so
/// that silence means something on a quiet network too. One that is in neither set was never heard,
/// or has only just fallen silent or come back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hearing {
    /// Their greetings arrive.
    pub directors: BTreeSet<NodeId>,
    /// They were heard before, and are not any more.
    #[serde(default)]
    pub lost: BTreeSet<NodeId>,
    /// No greeting has ever arrived there.
    #[serde(default)]
    pub never: bool,
}
