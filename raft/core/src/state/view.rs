//! Read-only queries on the state.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_model::{Epoch, GroupId, Instance, NodeId, Unit, Vip, Zoned};

use super::{Claim, Claims, Lease, Member, State};

/// An instance that a node holds, with the VIPs that the node may answer for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldInstance<'a> {
    pub group: GroupId,
    pub epoch: Epoch,
    pub name: &'a str,
    pub instance: &'a Instance,
    /// The instance's VIPs. A VIP is left out while another node, its previous holder, may still
    /// answer for it.
    pub vips: Vec<&'a Vip>,
    pub handover: Option<NodeId>,
}

/// VIPs that another node may still answer for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetiringVips {
    exclusive: BTreeSet<Zoned>,
    shared: BTreeSet<Zoned>,
    closed: Arc<Claims>,
}

impl RetiringVips {
    /// Adds the VIPs that are left to another history.
    #[must_use]
    pub fn and_claims(self, closed: Arc<Claims>) -> Self {
        Self { closed, ..self }
    }

    /// Whether `instance` must not answer for `vip` yet. A VIP that moves from one share to another
    /// never waits.
    #[must_use]
    pub fn blocks(&self, instance: &Instance, vip: &Vip) -> bool {
        let vip = instance.zoned(vip);
        // Entries from the first release have no zone, so they match every zone.
        self.exclusive.contains(&vip)
            || self.exclusive.contains(&Zoned { zone: 0, ..vip })
            || (!instance.shared && self.shared.contains(&vip))
            || (!self.closed.is_empty() && self.closed.contains(&Claim::of_vip(vip.address)))
    }
}

impl State {
    /// The name, group, instance and lease of every instance in `groups`, sorted by name.
    pub fn instances(&self) -> impl Iterator<Item = (&str, GroupId, &Instance, &Lease)> {
        // Both maps are sorted by name, so one walk pairs them.
        let mut groups = self.groups.iter().peekable();
        self.config.instances.iter().filter_map(move |(name, instance)| {
            while groups.next_if(|(key, _)| *key < name).is_some() {}
            let (_, &group) = groups.next_if(|(key, _)| *key == name)?;
            Some((name.as_str(), group, instance, self.leases.get(&group)?))
        })
    }

    /// For each lease: the instances that it covers, its group, and the lease itself. The shares of
    /// one instance are consecutive.
    pub fn units(&self) -> impl Iterator<Item = (Unit<'_>, GroupId, &Lease)> {
        let exclusive = self.config.units().into_iter().filter_map(|unit| {
            let group = *self.groups.get(unit.members.first()?.0)?;
            Some((unit, group, self.leases.get(&group)?))
        });
        exclusive.chain(self.shared().map(|(name, group, instance, lease)| {
            (Unit { name, sync_group: None, members: vec![(name, instance)] }, group, lease)
        }))
    }

    /// Like [`instances`](Self::instances), but for the shares that are not in `groups`.
    pub fn shared(&self) -> impl Iterator<Item = (&str, GroupId, &Instance, &Lease)> {
        let apart = self.shares.iter().filter(|(name, _)| !self.groups.contains_key(*name));
        apart.flat_map(move |(name, shares)| {
            shares.values().filter_map(move |group| {
                let instance = self.config.instances.get(name)?;
                Some((name.as_str(), *group, instance, self.leases.get(group)?))
            })
        })
    }

    /// The group of the named instance or sync group. For a shared instance, its first share.
    #[must_use]
    pub fn group_named(&self, name: &str) -> Option<GroupId> {
        let of_group = || self.units().find(|(unit, ..)| unit.name == name).map(|found| found.1);
        self.groups.get(name).copied().or_else(of_group)
    }

    /// The instances that the log has granted to `node`.
    #[must_use]
    pub fn held_by(&self, node: NodeId) -> Vec<HeldInstance<'_>> {
        let all = self.instances().chain(self.shared());
        let mine = all.filter(|(.., lease)| lease.holder == Some(node));
        let elsewhere = self.retiring_elsewhere(node);
        mine.map(|(name, group, instance, lease)| {
            let open = |vip: &&Vip| !elsewhere.blocks(instance, vip);
            let vips = instance.vips().filter(open).collect();
            let epoch = lease.epoch;
            let handover = lease.handover;
            HeldInstance { group, epoch, name, instance, vips, handover }
        })
        .collect()
    }

    /// The VIPs that a node other than `node` may still answer for.
    #[must_use]
    pub fn retiring_elsewhere(&self, node: NodeId) -> RetiringVips {
        let vips = |shared| {
            let all =
                self.retiring.iter().filter(|item| item.holder != node && item.shared == shared);
            all.map(|item| item.vip).collect()
        };
        RetiringVips { exclusive: vips(false), shared: vips(true), closed: Arc::default() }
    }

    /// Whether `node` is a member and holds `group` in exactly this epoch.
    #[must_use]
    pub fn is_held(&self, group: GroupId, epoch: Epoch, node: NodeId) -> bool {
        let current = self.leases.get(&group);
        self.members.contains_key(&node)
            && current.is_some_and(|lease| lease.epoch == epoch && lease.holder == Some(node))
    }

    /// Whether messages from `node` are accepted.
    ///
    /// An unknown node is accepted, because otherwise a lagging member would reject a newer leader.
    /// Until the founding entry is applied, every node is accepted, because node 1 gets its id before
    /// that entry exists.
    #[must_use]
    pub fn accepts(&self, node: NodeId) -> bool {
        self.cluster.is_empty() || !self.has_removed(node)
    }

    #[must_use]
    pub fn node_named(&self, name: &str) -> Option<(NodeId, &Member)> {
        self.members
            .iter()
            .find(|(_, member)| member.name == name)
            .map(|(id, member)| (*id, member))
    }

    /// The member's name, or its number if it has been removed.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.members.get(&node).map_or_else(|| format!("node {node}"), |member| member.name.clone())
    }
}
