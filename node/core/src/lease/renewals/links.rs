//! Learns from the directors' hellos on which links they can be reached.

use std::collections::BTreeMap;

use leasehold_model::NodeId;

use super::Path;

/// The most links that carry renewals to one director. Each link costs a test every second, and a
/// director may have hundreds of VLANs.
pub const LINKS_MAX: usize = 2;

/// The links to each other director.
#[derive(Clone, Debug, Default)]
pub struct SharedLinks(BTreeMap<NodeId, BTreeMap<u32, [u8; 6]>>);

impl SharedLinks {
    /// Records a hello that `director` sent from `mac`, on the interface with this index.
    pub fn handle_hello(&mut self, director: NodeId, interface: u32, mac: [u8; 6]) {
        let links = self.0.entry(director).or_default();
        if links.len() < LINKS_MAX || links.contains_key(&interface) {
            links.insert(interface, mac);
        }
    }

    /// Forgets the directors and interfaces that are no longer in use. A link that has only fallen
    /// silent is kept, so that it is reported as down.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool, is_used: impl Fn(u32) -> bool) {
        self.0.retain(|director, _| is_member(*director));
        self.0.values_mut().for_each(|links| links.retain(|interface, _| is_used(*interface)));
    }

    #[must_use]
    pub fn paths(&self) -> BTreeMap<NodeId, Vec<Path>> {
        let path = |(&interface, &mac)| Path::Link { interface, mac };
        self.0.iter().map(|(node, links)| (*node, links.iter().map(path).collect())).collect()
    }
}
