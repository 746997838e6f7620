//! What a recovered cluster keeps of the cluster that it replaces, in order to recognise that
//! cluster's members and to prove its succession to them. Keys and signatures are in hex.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use leasehold_model::NodeId;
use serde::{Deserialize, Serialize};

use super::State;

/// How many recoveries in a row a cluster remembers.
const PREDECESSORS_KEPT: usize = 8;

/// The cluster that this cluster was recovered from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    pub succession: Succession,
    /// The public keys of its CAs.
    pub ca_keys: Vec<String>,
    /// The addresses of its members, by name.
    pub addresses: BTreeMap<String, Vec<SocketAddr>>,
    /// That cluster's own predecessors, the latest first. Since format 10.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Predecessor>,
}

impl Predecessor {
    /// What a successor keeps of the cluster whose log gives `state`.
    #[must_use]
    pub fn new(
        state: &State,
        succession: Succession,
        ca_keys: Vec<String>,
        addresses: BTreeMap<String, Vec<SocketAddr>>,
    ) -> Self {
        let earlier = state.predecessors().take(PREDECESSORS_KEPT - 1);
        let earlier = earlier.map(|known| Self { earlier: Vec::new(), ..known.clone() }).collect();
        Self { succession, ca_keys, addresses, earlier }
    }
}

impl State {
    /// The clusters that this cluster descends from, the latest first.
    pub fn predecessors(&self) -> impl DoubleEndedIterator<Item = &Predecessor> {
        self.predecessor.iter().flat_map(|latest| [&**latest].into_iter().chain(&latest.earlier))
    }
}

/// A director's signed word that it has left its cluster, and has founded a successor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// The old cluster's id.
    pub cluster: String,
    /// The director's id in the old cluster.
    pub survivor: NodeId,
    /// The director's last start, and the last index, in the log that it recovered from.
    pub incarnation: u64,
    pub last_index: u64,
    /// The public key of the successor's CA.
    pub ca_key: String,
    /// The signature by the old cluster's CA.
    pub by_ca: String,
    /// The signature by the director's own key in the old cluster.
    pub by_survivor: String,
}

impl Succession {
    /// The unsigned succession of `survivor`, whose whole log gives `state`.
    #[must_use]
    pub fn new(state: &State, survivor: NodeId, ca_key: String) -> Self {
        Self {
            cluster: state.cluster.clone(),
            survivor,
            incarnation: state.position(survivor).incarnation,
            last_index: state.applied,
            ca_key,
            ..Self::default()
        }
    }

    /// What both signatures cover.
    #[must_use]
    pub fn signed_text(&self) -> String {
        let Self { cluster, survivor, incarnation, last_index, ca_key, .. } = self;
        format!("succession {cluster} {} {incarnation} {last_index} {ca_key}", survivor.0)
    }
}
