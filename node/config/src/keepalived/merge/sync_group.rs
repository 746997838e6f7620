//! Merges the `vrrp_sync_group` blocks of the same name, whose notify scripts may differ.

use std::collections::BTreeMap;

use leasehold_model::Notify;

use super::{Files, Merge, differences, first_indices};
use crate::document::write::sync_group_settings;
use crate::keepalived::lower::{LoweredSyncGroup, Named};
use crate::keepalived::report::Report;

/// The notify scripts that get the same arguments for a sync group as for an instance. `notify` is
/// excluded, because its arguments name the group or instance.
const MOVABLE_SCRIPTS: [&str; 4] =
    ["notify_master", "notify_backup", "notify_fault", "notify_stop"];

/// If a sync group's notify script differs between the files, moves the script to a member
/// instance. The instance must not have such a script yet. This works because an instance can have
/// a different script per director, and all members change state together.
pub(super) fn keep_own_scripts(files: &mut Files<'_>, report: &mut Report) {
    // For each sync group: the index of every file that defines it, and the group's index in that
    // file.
    let mut groups: BTreeMap<String, Vec<(usize, usize)>> = BTreeMap::new();
    let mut routers = Vec::new();
    for (number, (_, file)) in files.iter().enumerate() {
        for (index, group) in file.sync_groups.iter().enumerate() {
            groups.entry(group.name.clone()).or_default().push((number, index));
        }
        routers.push(first_indices(file.routers.iter().map(|router| router.name.clone())));
    }
    let keys = Notify::default().scripts().map(|(key, _)| key);
    for (slot, key) in keys.into_iter().enumerate().filter(|(_, key)| MOVABLE_SCRIPTS.contains(key))
    {
        for (name, copies) in &groups {
            let mut all = copies.iter().map(|(file, index)| &files[*file].1.sync_groups[*index]);
            let Some(first) = all.next() else { continue };
            let script = first.value.group.notify.scripts()[slot].1;
            let Some(other) =
                all.find(|group| group.value.group.notify.scripts()[slot].1 != script)
            else {
                continue;
            };
            let vacant = |member: &String, file: usize| {
                let index = *routers[file].get(member)?;
                let notify = &files[file].1.routers[index].settings.value.notify;
                notify.scripts()[slot].1.is_none().then_some(index)
            };
            let Some((member, indices)) = first.value.group.members.iter().find_map(|member| {
                let indices = copies.iter().map(|(file, _)| vacant(member, *file));
                Some((member, indices.collect::<Option<Vec<usize>>>()?))
            }) else {
                continue;
            };
            let message = format!(
                "{key} of sync group {name} differs between the files; Leasehold moves the \
                 setting to instance {member}, so that each director keeps its own script"
            );
            report.warn(other.places.find(key).unwrap_or(other.at), message, "");
            for (&(file, group), router) in copies.iter().zip(indices) {
                let file = &mut files[file].1;
                let (group, to) =
                    (&mut file.sync_groups[group], &mut file.routers[router].settings);
                *to.value.notify.scripts_mut()[slot] =
                    group.value.group.notify.scripts_mut()[slot].take();
                to.places.0.extend(group.places.find(key).map(|at| (key.to_owned(), at)));
            }
        }
    }
}

impl Merge<'_> {
    /// Reports an error if the notify scripts differ. A sync group has one set of scripts for all
    /// directors, and a script written for one director could move an address to the wrong
    /// director.
    pub(super) fn compare_sync_groups(
        &mut self,
        first: &Named<LoweredSyncGroup>,
        other: &Named<LoweredSyncGroup>,
    ) {
        let settings = |group: &Named<LoweredSyncGroup>| sync_group_settings(&group.value.group);
        let scripts = first.value.group.notify.scripts().map(|(key, _)| key);
        for (key, mine, theirs) in differences(&settings(first), &settings(other)) {
            let [there, here] =
                [first, other].map(|group| group.places.find(key).unwrap_or(group.at));
            if scripts.contains(&key) {
                let message =
                    format!("{key} differs from the value at {}", self.report.place(there));
                let hint =
                    "move it to a vrrp_instance, where each director can have its own script";
                self.report.error(here, message, hint);
            } else {
                self.report_difference(key, &mine, there, &theirs, here);
            }
        }
    }
}
