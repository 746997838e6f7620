//! Decides which clients a new holder tickles, so that they learn that their connections have ended.
//!
//! Each director keeps one list of connections for each VIP and each *owner*, the director on which
//! the connections ended. A holder refreshes its own lists by scans, and sends them to the other
//! directors. Whoever holds a VIP next tickles all lists of it, and any list that arrives later.
//!
//! A stale entry does no harm, since a tickle leaves a working connection alone.

mod lists;
mod rounds;
mod scans;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_dataplane_core::tickle::ClientConnection;
use leasehold_model::{BootNanos, Epoch, GroupId, NodeId, Role};
use leasehold_raft_core::state::{Member, State};

use lists::Lists;
pub use lists::Version;
use rounds::Rounds;
pub use scans::Scans;

/// The most connections in the lists of one owner, and the most that are being tickled.
pub const CONNECTIONS_MAX: usize = 65_536;

/// Members that read only earlier formats have no service for the lists.
const FIRST_FORMAT: u8 = 11;

pub type ByVip = BTreeMap<IpAddr, Vec<ClientConnection>>;

pub fn by_vip(connections: impl IntoIterator<Item = ClientConnection>) -> ByVip {
    let mut lists = ByVip::new();
    for connection in connections {
        lists.entry(connection.vip).or_default().push(connection);
    }
    lists
}

/// The members that get the lists of `owner`.
pub fn recipients(state: &State, owner: NodeId) -> impl Iterator<Item = (NodeId, &Member)> {
    state.members.iter().map(|(node, member)| (*node, member)).filter(move |(node, member)| {
        let is_director = member.role == Role::Director;
        is_enabled(state) && *node != owner && is_director && member.format >= FIRST_FORMAT
    })
}

fn is_enabled(state: &State) -> bool {
    state.config.global.tickle.unwrap_or(true)
}

#[derive(Debug)]
pub struct Tickles {
    node: NodeId,
    /// The VIPs whose clients are tickled, each with its holder in the log.
    holders: BTreeMap<IpAddr, Option<NodeId>>,
    /// Those of them that this director serves.
    served: BTreeMap<IpAddr, (GroupId, Epoch)>,
    /// All VIPs that this director has bound, also those without lists.
    bound: BTreeMap<IpAddr, GroupId>,
    /// Each other director's latest start.
    incarnations: BTreeMap<NodeId, u64>,
    lists: Lists,
    rounds: Rounds,
}

impl Tickles {
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        let (holders, served, bound, incarnations, lists, rounds) = Default::default();
        Self { node, holders, served, bound, incarnations, lists, rounds }
    }

    /// Follows the log, and the leases under which this director has bound its VIPs.
    pub fn handle_leases(
        &mut self,
        state: &State,
        taken: &BTreeMap<GroupId, Epoch>,
        now: BootNanos,
    ) {
        for (owner, member) in recipients(state, self.node) {
            let known = self.incarnations.insert(owner, member.incarnation);
            if known.is_some_and(|known| known != member.incarnation) {
                // The owner may have lost its lists in a reboot, and may be the next holder.
                self.lists.change_owner(owner, self.node);
            }
        }
        let before = std::mem::take(&mut self.served);
        self.holders.clear();
        self.bound.clear();
        for (name, group) in state.groups_at(self.node).iter() {
            if let Some(instance) =
                state.config.instances.get(name).filter(|_| taken.contains_key(group))
            {
                self.bound.extend(instance.vips().map(|vip| (vip.address, *group)));
            }
        }
        let instances = state.instances().filter(|_| is_enabled(state));
        for (_, group, instance, lease) in instances.filter(|(_, _, instance, _)| !instance.shared)
        {
            for vip in instance.vips() {
                self.holders.insert(vip.address, lease.holder);
                self.served.extend(taken.get(&group).map(|epoch| (vip.address, (group, *epoch))));
            }
        }
        for (vip, _) in self.served.iter().filter(|(vip, lease)| before.get(vip) != Some(lease)) {
            for list in self.lists.take_all(*vip) {
                match list.superseded_at {
                    Some(_) => self.rounds.add_repeats(list.connections, now),
                    None => self.rounds.add(list.connections, now),
                }
            }
        }
    }

    /// Forgets the lists that no later holder needs. Call it about once a second.
    pub fn handle_tick(&mut self, now: BootNanos) {
        let is_superseded = |vip, owner| match self.holders.get(&vip) {
            Some(holder) => holder.is_some_and(|holder| holder != owner && holder != self.node),
            None => true,
        };
        self.lists.expire(is_superseded, now);
    }

    /// Takes the connections that this host has on the [served VIPs](Self::served_vips).
    pub fn handle_scan(&mut self, mut found: ByVip) {
        for vip in self.served.keys() {
            self.lists.replace(*vip, self.node, found.remove(vip).unwrap_or_default());
        }
    }

    /// Takes balanced connections that this director has ended. The setting `tickle` is about
    /// failovers, and does not apply.
    pub fn handle_ended(&mut self, connections: Vec<ClientConnection>, now: BootNanos) {
        self.rounds.add(connections, now);
    }

    /// Takes connections that were on this host when their VIP left.
    pub fn handle_stranded(&mut self, stranded: ByVip, now: BootNanos) {
        for (vip, connections) in stranded {
            if self.served.contains_key(&vip) {
                self.rounds.add(connections, now);
            } else {
                self.lists.extend(vip, self.node, connections);
            }
        }
    }

    /// Takes the lists of another director.
    pub fn handle_received(&mut self, owner: NodeId, lists: ByVip, now: BootNanos) {
        for (vip, connections) in lists {
            if self.served.contains_key(&vip) {
                self.rounds.add(connections, now);
            } else {
                self.lists.replace(vip, owner, connections);
            }
        }
    }

    /// The connections to tickle now.
    pub fn take_due(&mut self, now: BootNanos) -> ByVip {
        let mut due = by_vip(self.rounds.take_due(now));
        due.retain(|vip, _| self.bound.contains_key(vip));
        due
    }

    /// When to call [`take_due`](Self::take_due).
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        self.rounds.poll_timeout()
    }

    /// This director's lists that have changed since `known`.
    pub fn own_lists(&self, known: Version) -> impl Iterator<Item = (IpAddr, &[ClientConnection])> {
        self.lists.changed(self.node, known).filter(|(vip, _)| self.holders.contains_key(vip))
    }

    /// The version of the latest change.
    #[must_use]
    pub fn version(&self) -> Version {
        self.lists.version()
    }

    /// The VIPs whose clients are tickled, wherever they are served.
    #[must_use]
    pub fn vips(&self) -> BTreeSet<IpAddr> {
        self.holders.keys().copied().collect()
    }

    #[must_use]
    pub fn served_vips(&self) -> BTreeSet<IpAddr> {
        self.served.keys().copied().collect()
    }

    #[must_use]
    pub fn is_serving(&self) -> bool {
        !self.served.is_empty()
    }

    /// The group of a VIP that this director has bound.
    #[must_use]
    pub fn group_of(&self, vip: IpAddr) -> Option<GroupId> {
        self.bound.get(&vip).copied()
    }
}
