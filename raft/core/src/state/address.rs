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

    pub(super) fn change_address(&mut self, node: NodeId, address: &str) -> Outcome {
        if let Some(why) = self.address_taken(node, address) {
            return Outcome::Refused(why);
        }
        let Some(member) = self.members.get_mut(&node) else {
            return Outcome::Refused(format!("node {node} is not a member"));
        };
        address.clone_into(&mut member.address);
        Outcome::Done
    }
}
