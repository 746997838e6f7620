//! An index of the instances by their groups, which is rebuilt only when the groups change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_model::{Config, GroupId, Instance, Unit};
use leasehold_raft_core::state::{Shares, State};

#[derive(Clone, Debug, Default)]
pub(crate) struct GroupIndex {
    config: Arc<Config>,
    groups: Arc<BTreeMap<String, GroupId>>,
    shares: Arc<Shares>,
    names: BTreeMap<GroupId, BTreeSet<String>>,
    /// The name of the sync group, for each group that is one.
    sync_groups: BTreeMap<GroupId, String>,
}

impl GroupIndex {
    /// Returns whether any instance or group may have changed.
    pub(crate) fn update(&mut self, state: &State) -> bool {
        let has_same_groups = self.groups == state.groups && self.shares == state.shares;
        if !has_same_groups {
            self.names.clear();
            for (name, group) in state.all_groups() {
                self.names.entry(*group).or_default().insert(name.clone());
            }
        }
        (self.groups, self.shares) = (state.groups.clone(), state.shares.clone());
        let before = std::mem::replace(&mut self.config, state.config.clone());
        let has_changed = !(has_same_groups && Arc::ptr_eq(&before, &self.config));
        if has_changed {
            let named = self.config.sync_groups.iter().filter_map(|(name, sync_group)| {
                let group = sync_group.members.iter().find_map(|member| self.groups.get(member))?;
                Some((*group, name.clone()))
            });
            self.sync_groups = named.collect();
        }
        has_changed
    }

    /// What the group's lease covers.
    pub(crate) fn unit(&self, group: GroupId) -> Option<Unit<'_>> {
        let names = self.names.get(&group)?;
        let sync_group = self.sync_groups.get(&group);
        let members =
            names.iter().filter_map(|name| Some((&**name, self.config.instances.get(name)?)));
        Some(Unit {
            name: sync_group.or(names.first())?,
            sync_group: sync_group.and_then(|name| self.config.sync_groups.get(name)),
            members: members.collect(),
        })
    }

    /// The group's instances, sorted by name.
    pub(crate) fn instances(&self, group: GroupId) -> impl Iterator<Item = &Instance> {
        let names = self.names.get(&group).into_iter().flatten();
        names.filter_map(|name| self.config.instances.get(name))
    }
}
