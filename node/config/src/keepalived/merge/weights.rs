//! Keeps a director's own weight for a script or a process. Directors share the definition, so what
//! differs between the files moves to the `track_*` entries, which are per director.

use std::collections::BTreeMap;

use leasehold_model::Weight;

use super::Files;
use crate::document::tracks::Tracked;
use crate::keepalived::lower::NodeFile;

pub(super) fn move_to_trackers(files: &mut Files<'_>) {
    let mut shared = BTreeMap::new();
    for (item, own) in files.iter_mut().flat_map(|(_, file)| definitions(file)) {
        // An entry can set `reverse`, but can't clear it.
        shared.entry(item).or_insert(*own).reverse &= own.reverse;
    }
    for (_, file) in files {
        let replaced = definitions(file).filter(|(item, own)| **own != shared[item]);
        let replaced: Vec<_> =
            replaced.map(|(item, own)| (std::mem::replace(own, shared[&item]), item)).collect();
        let of_routers = file.routers.iter_mut().map(|router| &mut router.settings.value.tracking);
        let of_groups = file.sync_groups.iter_mut().map(|group| &mut group.value.group.tracking);
        for tracking in of_routers.chain(of_groups) {
            for (own, (kind, name)) in &replaced {
                let entries = if *kind == Tracked::Script {
                    &mut tracking.scripts
                } else {
                    &mut tracking.processes
                };
                if let Some(entry) = entries.get_mut(name) {
                    entry.weight.get_or_insert(own.weight.unwrap_or(0));
                    entry.reverse |= own.reverse;
                }
            }
        }
    }
}

fn definitions(file: &mut NodeFile) -> impl Iterator<Item = ((Tracked, String), &mut Weight)> {
    let scripts = file
        .scripts
        .iter_mut()
        .map(|script| ((Tracked::Script, script.name.clone()), &mut script.value.weight));
    let processes = file
        .processes
        .iter_mut()
        .map(|process| ((Tracked::Process, process.name.clone()), &mut process.value.weight));
    scripts.chain(processes)
}
