//! Stores the lists of connections, within their bound.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use leasehold_dataplane_core::tickle::ClientConnection;
use leasehold_model::{BootNanos, NodeId};

use super::CONNECTIONS_MAX;

/// A list is kept this long after its VIP has found another holder, who may fail in turn.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// Counts the changes of the lists. The default is earlier than every change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u64);

#[derive(Debug, Default)]
pub(super) struct Lists {
    lists: BTreeMap<(IpAddr, NodeId), List>,
    /// The number of connections in each owner's lists.
    totals: BTreeMap<NodeId, usize>,
    version: Version,
}

#[derive(Debug)]
pub(super) struct List {
    pub(super) connections: Vec<ClientConnection>,
    version: Version,
    /// Since when the VIP has had a holder other than the owner and this director.
    pub(super) superseded_at: Option<BootNanos>,
}

impl Lists {
    pub(super) fn replace(
        &mut self,
        vip: IpAddr,
        owner: NodeId,
        mut connections: Vec<ClientConnection>,
    ) {
        let before = self.get(vip, owner);
        let on_other_vips = self.totals.get(&owner).map_or(0, |total| total - before.len());
        connections.truncate(CONNECTIONS_MAX - on_other_vips);
        if connections == before {
            return;
        }
        connections.shrink_to_fit();
        self.totals.insert(owner, on_other_vips + connections.len());
        self.version.0 += 1;
        let list = List { connections, version: self.version, superseded_at: None };
        self.lists.insert((vip, owner), list);
    }

    /// Adds to a list. At the bound, its earlier entries give way.
    pub(super) fn extend(
        &mut self,
        vip: IpAddr,
        owner: NodeId,
        mut connections: Vec<ClientConnection>,
    ) {
        let added = BTreeSet::from_iter(connections.iter().copied());
        connections.extend(self.get(vip, owner).iter().filter(|known| !added.contains(known)));
        self.replace(vip, owner, connections);
    }

    /// Passes on the lists of those VIPs that have not found another holder.
    pub(super) fn change_owner(&mut self, from: NodeId, to: NodeId) {
        let passed = self
            .lists
            .iter()
            .filter(|((_, owner), list)| *owner == from && list.superseded_at.is_none());
        for vip in Vec::from_iter(passed.map(|((vip, _), _)| *vip)) {
            if let Some(list) = self.remove(vip, from) {
                self.extend(vip, to, list.connections);
            }
        }
    }

    /// Removes all lists of `vip`, and returns them, the newest first.
    pub(super) fn take_all(&mut self, vip: IpAddr) -> Vec<List> {
        let owners = Vec::from_iter(self.totals.keys().copied());
        let mut lists =
            Vec::from_iter(owners.into_iter().filter_map(|owner| self.remove(vip, owner)));
        lists.sort_by_key(|list| Reverse(list.version));
        lists
    }

    pub(super) fn expire(
        &mut self,
        is_superseded: impl Fn(IpAddr, NodeId) -> bool,
        now: BootNanos,
    ) {
        let mut expired = Vec::new();
        for (&(vip, owner), list) in &mut self.lists {
            list.superseded_at =
                is_superseded(vip, owner).then(|| list.superseded_at.unwrap_or(now));
            if list.superseded_at.is_some_and(|since| now.since(since) >= KEPT_FOR) {
                expired.push((vip, owner));
            }
        }
        for (vip, owner) in expired {
            self.remove(vip, owner);
        }
    }

    pub(super) fn changed(
        &self,
        owner: NodeId,
        known: Version,
    ) -> impl Iterator<Item = (IpAddr, &[ClientConnection])> {
        self.lists
            .iter()
            .filter(move |((_, node), list)| *node == owner && list.version > known)
            .map(|((vip, _), list)| (*vip, list.connections.as_slice()))
    }

    pub(super) fn version(&self) -> Version {
        self.version
    }

    fn get(&self, vip: IpAddr, owner: NodeId) -> &[ClientConnection] {
        self.lists.get(&(vip, owner)).map_or(&[], |list| &list.connections)
    }

    fn remove(&mut self, vip: IpAddr, owner: NodeId) -> Option<List> {
        let list = self.lists.remove(&(vip, owner))?;
        self.totals.entry(owner).and_modify(|total| *total -= list.connections.len());
        Some(list)
    }
}
