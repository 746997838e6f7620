//! A renamed instance keeps its group, so what is known about it follows that group.

use std::collections::BTreeMap;

use leasehold_model::GroupId;

/// The group of each instance, as the replicated state has it.
pub type Groups = BTreeMap<String, GroupId>;

/// Moves the entry of each name that is gone to a new name in the same group.
pub fn carry_over<T>(entries: &mut BTreeMap<String, T>, before: &Groups, after: &Groups) {
    let mut added: BTreeMap<GroupId, Vec<&String>> = BTreeMap::new();
    for (name, group) in after.iter().rev().filter(|(name, _)| !before.contains_key(*name)) {
        added.entry(*group).or_default().push(name);
    }
    for (old, group) in before.iter().filter(|(name, _)| !after.contains_key(*name)) {
        if let Some(new) = added.get_mut(group).and_then(Vec::pop)
            && let Some(entry) = entries.remove(old)
        {
            entries.entry(new.clone()).or_insert(entry);
        }
    }
}
