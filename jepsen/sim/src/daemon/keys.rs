//! Stands in for a member's keys, which a seed could not repeat. A signature is a hash of the public
//! key and the message.

use leasehold_node_core::quorum::bootstrap::MemberIdentity;
use leasehold_node_lease::forks::Keys;
use leasehold_raft::state::{Predecessor, State, Succession};
use sha2::{Digest, Sha256};

use super::socket::socket_address;
use crate::network::host_of;

pub(super) struct HashKeys {
    pub(super) identity: MemberIdentity,
    pub(super) has_ca_key: bool,
}

impl Keys for HashKeys {
    fn ca_keys(&self) -> Vec<String> {
        vec![self.identity.cluster.clone()]
    }

    fn node_key(&self) -> Option<String> {
        Some(node_key(&self.identity))
    }

    fn sign(&self, message: &[u8]) -> Option<String> {
        self.has_ca_key.then(|| sign(&self.identity.cluster, message))
    }

    fn verify(&self, key: &str, message: &[u8], signature: &str) -> bool {
        sign(key, message) == signature
    }
}

/// What `recover` keeps of the cluster of `survivor`, whose log gives `state`, for the new `cluster`.
pub(crate) fn predecessor(survivor: &MemberIdentity, state: &State, cluster: &str) -> Predecessor {
    let mut succession = Succession::new(state, survivor.node, cluster.to_owned());
    let text = succession.signed_text();
    succession.by_ca = sign(&survivor.cluster, text.as_bytes());
    succession.by_survivor = sign(&node_key(survivor), text.as_bytes());
    let addresses = state.members.values().map(|member| {
        (member.name.clone(), Vec::from_iter(host_of(&member.address).map(socket_address)))
    });
    Predecessor::new(state, succession, vec![survivor.cluster.clone()], addresses.collect())
}

fn node_key(identity: &MemberIdentity) -> String {
    format!("{}-{}", identity.cluster, identity.node)
}

fn sign(key: &str, message: &[u8]) -> String {
    let digest = Sha256::new().chain_update(key).chain_update(message).finalize();
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}
