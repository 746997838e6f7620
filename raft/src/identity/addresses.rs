//! The addresses at which this node dials its peers.
//!
//! Normally the log gives each member's address. If a whole site is renumbered, the log cannot be
//! replicated, so addresses set by the operator apply until the log is updated.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use leasehold_raft_core::model::NodeId;

use super::{Identity, Moved};

#[derive(Debug, Default)]
pub(super) struct PeerAddresses {
    /// Each member's address in the applied state.
    members: BTreeMap<NodeId, String>,
    spares: BTreeMap<NodeId, Vec<String>>,
    moved: Vec<Moved>,
}

impl PeerAddresses {
    pub(super) fn new(moved: Vec<Moved>) -> Self {
        Self { moved, ..Self::default() }
    }

    /// The address at which to dial `node`. The fallback is `address`, which comes from Raft's
    /// membership and is the address that the node joined with.
    fn find<'a>(&'a self, node: NodeId, address: &'a str) -> &'a str {
        let address = self.members.get(&node).map_or(address, String::as_str);
        let moved = self.moved.iter().find(|moved| moved.id == node && moved.from == address);
        moved.map_or(address, |moved| &moved.to)
    }
}

impl Identity {
    /// Updates the members' addresses from the log. Returns the operator's address overrides that
    /// still apply.
    pub fn update_addresses(&self, members: &BTreeMap<NodeId, &str>) -> Vec<Moved> {
        let mut places = self.peer_addresses.lock().unwrap_or_else(PoisonError::into_inner);
        places.members = members.iter().map(|(id, at)| (*id, (*at).to_owned())).collect();
        places.moved.retain(|moved| members.get(&moved.id) == Some(&moved.from.as_str()));
        places.moved.clone()
    }

    /// Updates the members' spare addresses from the log.
    pub fn update_spare_addresses(&self, spares: BTreeMap<NodeId, Vec<String>>) {
        self.peer_addresses.lock().unwrap_or_else(PoisonError::into_inner).spares = spares;
    }

    /// The addresses at which to dial `node` if its first address fails.
    pub fn spare_addresses(&self, node: NodeId) -> Vec<String> {
        let places = self.peer_addresses.lock().unwrap_or_else(PoisonError::into_inner);
        places.spares.get(&node).cloned().unwrap_or_default()
    }

    pub(super) fn peer_address(&self, node: NodeId, address: &str) -> String {
        let places = self.peer_addresses.lock().unwrap_or_else(PoisonError::into_inner);
        places.find(node, address).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::found_in;
    use super::*;

    const FIRST: &str = "192.0.2.1:7400";
    const SECOND: &str = "192.0.2.2:7400";

    #[test]
    fn a_member_is_dialled_at_its_address_in_the_log() {
        let temp = tempfile::tempdir().unwrap();
        let identity = found_in(temp.path()).directory.identity();
        let node = NodeId(7);
        assert_eq!(identity.peer_address(node, FIRST), FIRST);
        identity.update_addresses(&BTreeMap::from([(node, SECOND)]));
        assert_eq!(identity.peer_address(node, FIRST), SECOND);
    }

    #[test]
    fn an_address_override_applies_until_the_log_changes() {
        let temp = tempfile::tempdir().unwrap();
        let mut directory = found_in(temp.path()).directory;
        let note = Moved { id: NodeId(7), from: FIRST.to_owned(), to: SECOND.to_owned() };
        directory.update(|settings| settings.moved = vec![note.clone()]).unwrap();
        drop(directory);
        let (_, identity) = Identity::read(temp.path()).unwrap();
        let at = |address| BTreeMap::from([(note.id, address)]);
        assert_eq!(identity.peer_address(note.id, FIRST), SECOND);
        assert_eq!(identity.update_addresses(&at(FIRST)), std::slice::from_ref(&note));
        assert_eq!(identity.peer_address(note.id, FIRST), SECOND);
        assert_eq!(identity.update_addresses(&at(SECOND)), []);
        // The member returns to its first address, and the override stays dropped.
        assert_eq!(identity.update_addresses(&at(FIRST)), []);
        assert_eq!(identity.peer_address(note.id, FIRST), FIRST);
    }
}
