//! Keeps a director's own weight for a script or a process. Directors share the definition, so a weight
//! that differs from the first file's moves to the `track_*` entries, which are per director.

use std::collections::BTreeMap;

use super::Files;
use crate::document::tracks::Tracked;

pub(super) fn move_to_trackers(files: &mut Files<'_>) {
    let mut firsts = BTreeMap::new();
    for (_, file) in files {
        let scripts = file
            .scripts
            .iter_mut()
            .map(|script| (Tracked::Script, &script.name, &mut script.value.weight));
        let processes = file
            .processes
            .iter_mut()
            .map(|process| (Tracked::Process, &process.name, &mut process.value.weight));
        for (kind, name, defined) in scripts.chain(processes) {
            let first = *firsts.entry((kind, name.clone())).or_insert(defined.weight);
            let own = std::mem::replace(&mut defined.weight, first).unwrap_or(0);
            if own == first.unwrap_or(0) {
                continue;
            }
            let of_routers =
                file.routers.iter_mut().map(|router| &mut router.settings.value.tracking);
            let of_groups =
                file.sync_groups.iter_mut().map(|group| &mut group.value.group.tracking);
            for tracking in of_routers.chain(of_groups) {
                let entries = if kind == Tracked::Script {
                    &mut tracking.scripts
                } else {
                    &mut tracking.processes
                };
                if let Some(entry) = entries.get_mut(name) {
                    entry.weight.get_or_insert(own);
                }
            }
        }
    }
}
