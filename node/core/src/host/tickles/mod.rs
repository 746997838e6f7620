//! Decides which clients a new holder tickles, so that the connections which have ended on the former
//! holder get an error.
//!
//! Each director keeps one list of connections for each VIP and each *owner*, the director that had
//! the connections. A holder refreshes its own lists by scans, and sends them to the other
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
pub use rounds::Rounds;
pub use scans::Scans;

/// The most connections in the lists of one owner, and the most that are being tickled.
pub const CONNECTIONS_MAX: usize = 65_536;

/// The members that get the lists of `owner`.
pub fn recipients(state: &State, owner: NodeId) -> impl Iterator<Item = (NodeId, &Member)> {
    state.members.iter().map(|(node, member)| (*node, member)).filter(move |(node, member)| {
        is_listed(state) && *node != owner && member.role == Role::Director
    })
}

fn is_listed(state: &State) -> bool {
    state.config.global.tickle.unwrap_or(true)
}

pub type ByVip = BTreeMap<IpAddr, Vec<ClientConnection>>;

pub fn by_vip(connections: impl IntoIterator<Item = ClientConnection>) -> ByVip {
    let mut lists = ByVip::new();
    for connection in connections {
        lists.entry(connection.vip).or_default().push(connection);
    }
    lists
}

#[derive(Debug)]
pub struct Tickles {
    node: NodeId,
    /// The VIPs whose clients are tickled, each with its holder in the log.
    holders: BTreeMap<IpAddr, Option<NodeId>>,
    /// Those of them that this director serves.
    served: BTreeMap<IpAddr, (GroupId, Epoch)>,
    /// Each other director's latest start.
    incarnations: BTreeMap<NodeId, u64>,
    lists: Lists,
    rounds: Rounds,
}

impl Tickles {
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            holders: BTreeMap::new(),
            served: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            lists: Lists::default(),
            rounds: Rounds::new(CONNECTIONS_MAX),
        }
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
        let instances = state.instances().filter(|(_, _, it, _)| is_listed(state) && !it.shared);
        for (_, group, instance, lease) in instances {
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
        due.retain(|vip, _| self.served.contains_key(vip));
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

    /// The group of a VIP that this director serves.
    #[must_use]
    pub fn group_of(&self, vip: IpAddr) -> Option<GroupId> {
        self.served.get(&vip).map(|(group, _)| *group)
    }
}
