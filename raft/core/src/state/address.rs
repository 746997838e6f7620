//! Changes of a member's address.

use leasehold_model::NodeId;

use super::{Outcome, State};

impl State {
    /// The reason to refuse `address` for `node`, if another member already has it.
    #[must_use]
    pub fn address_taken(&self, node: NodeId, address: &str) -> Option<String> {
        let mut others = self.members.iter().filter(|(id, _)| **id != node);
        let (_, owner) = others.find(|(_, member)| member.address == address)?;
        Some(format!("{address} is already the address of {}", owner.name))
    }

    /// The addresses at which `node` is reached if its first address fails.
    #[must_use]
    pub fn spare_addresses_of(&self, node: NodeId) -> &[String] {
        self.spare_addresses.get(&node).map_or(&[], Vec::as_slice)
    }

    pub(super) fn set_spares(&mut self, node: NodeId, addresses: &[String]) -> Outcome {
        if !self.members.contains_key(&node) {
            return Outcome::Refused(format!("id {node} is not a member"));
        }
        self.spare_addresses.insert(node, addresses.to_vec());
        self.spare_addresses.retain(|_, addresses| !addresses.is_empty());
        Outcome::Done
    }

    pub(super) fn change_address(&mut self, node: NodeId, address: &str) -> Outcome {
        if let Some(why) = self.address_taken(node, address) {
            return Outcome::Refused(why);
        }
        let Some(member) = self.members.get_mut(&node) else {
            return Outcome::Refused(format!("id {node} is not a member"));
        };
        if member.address != address {
            address.clone_into(&mut member.address);
            self.record_new_address(node);
            self.drop_inherited_overrules();
        }
        Outcome::Done
    }
}
