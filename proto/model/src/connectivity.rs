//! A director's report on whether it can reach the clients of the VIPs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Code, Condition, ConditionCause, Network, NodeId, Problem, Revision};

/// One director's connectivity. The leader compares the reports: a problem counts against a
/// director only if other directors do not have it too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connectivity {
    /// The director has just started and has not examined its routes yet.
    #[serde(default)]
    pub looking: bool,
    /// The report reflects this revision of the configuration, or a later one.
    #[serde(default)]
    pub revision: Revision,
    #[serde(default)]
    pub lacks: Vec<ConnectivityFault>,
    /// The hello results, by interface. An interface is listed once the director has listened on it
    /// long enough.
    #[serde(default)]
    pub hearing: BTreeMap<String, HelloResults>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_firewalld: bool,
}

/// A reason why a director can't reply to clients: a missing address, a missing route or a firewall
/// rule. The fault applies to the VIPs of one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectivityFault {
    /// The interface and network of the affected VIPs.
    pub interface: String,
    pub network: Network,
    /// The problem affects all clients, not just some.
    pub cut_off: bool,
    /// The cause is the firewall, not routing. The leader compares the two kinds separately.
    #[serde(default)]
    pub firewall: bool,
    /// The revision under which the problem was first seen.
    #[serde(default)]
    pub since: Revision,
    /// The problem may be part of how the site was built. Earlier releases never say so.
    #[serde(default)]
    pub is_longstanding: bool,
    /// The problem has vanished while the director holds a VIP. It was repaired, or the lease has
    /// brought a route. So it counts neither against the holder, nor against standbys that have it.
    #[serde(default)]
    pub is_hidden: bool,
    /// A description of the problem, for the operator.
    pub why: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

impl ConnectivityFault {
    /// The subject of the condition of a guess about the firewall.
    const FIREWALL: &str = "firewall";

    /// A fault that is caused by a missing address or route, not by the firewall.
    #[must_use]
    pub fn new(interface: &str, network: Network, cut_off: bool, why: impl Into<Problem>) -> Self {
        let Problem { reason: why, remedy } = why.into();
        let interface = interface.to_owned();
        let since = Revision::default();
        Self {
            interface,
            network,
            cut_off,
            firewall: false,
            since,
            is_longstanding: false,
            is_hidden: false,
            why,
            remedy,
        }
    }

    #[must_use]
    pub fn condition(&self) -> Condition {
        let cause = Some(ConditionCause::Interface(self.interface.clone()));
        let remedy = self.remedy.clone();
        let condition =
            Condition { cause, remedy, ..Condition::new(Code::ClientNetwork, &self.why) };
        if self.firewall { condition.about(Self::FIREWALL) } else { condition }
    }

    /// Whether both describe the same problem. Interface names may differ between directors.
    #[must_use]
    pub fn is_same_problem(&self, other: &Self) -> bool {
        (self.network, self.firewall) == (other.network, other.firewall)
    }
}

impl Condition {
    /// Whether it rests only on the policy of a firewall's chain. Such a guess is no fault.
    #[must_use]
    pub fn is_firewall_guess(&self) -> bool {
        self.code == Code::ClientNetwork && self.subject == ConnectivityFault::FIREWALL
    }
}

/// The other directors that are reachable on a link with VIPs. Directors send each other hellos
/// there, so missing hellos indicate a fault even on an idle network. A director is in neither set
/// if it never sent a hello, or if its hellos have only just stopped or resumed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelloResults {
    /// The directors whose hellos arrive.
    pub directors: BTreeSet<NodeId>,
    /// The directors whose hellos have stopped.
    #[serde(default)]
    pub lost: BTreeSet<NodeId>,
    /// No hello has ever arrived on this link.
    #[serde(default)]
    pub never: bool,
}
