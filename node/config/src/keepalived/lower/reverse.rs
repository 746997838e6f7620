//! Implements `noreverse`, which the model lacks. In the model, `reverse` on a definition applies
//! to every tracker, that is, to every reference to the definition. If one tracker has `noreverse`,
//! `reverse` is removed from the definition and set on each of the other trackers.

use std::collections::BTreeSet;

use leasehold_model::{CheckKind, Weight};

use super::NodeFile;
use crate::document::tracks::Tracked;

/// `unreversed` lists the definitions whose `reverse` is overridden by a tracker's `noreverse`.
pub(super) fn move_to_trackers(unreversed: &BTreeSet<(Tracked, String)>, file: &mut NodeFile) {
    let moves = |kind, name: &String| unreversed.contains(&(kind, name.clone()));
    let clear = |kind, name: &String, weight: &mut Weight| weight.reverse &= !moves(kind, name);
    file.scripts
        .iter_mut()
        .for_each(|script| clear(Tracked::Script, &script.name, &mut script.value.weight));
    for process in &mut file.processes {
        clear(Tracked::Process, &process.name, &mut process.value.weight);
    }
    file.files
        .iter_mut()
        .for_each(|tracked| clear(Tracked::File, &tracked.name, &mut tracked.value.weight));

    // Skip trackers with their own weight: they already inherited `reverse` when their line was
    // read.
    let inherit = |kind, (name, weight): (&String, &mut Weight)| {
        weight.reverse |= weight.weight.is_none() && moves(kind, name);
    };
    let of_routers = file.routers.iter_mut().map(|router| &mut router.settings.value.tracking);
    let of_groups = file.sync_groups.iter_mut().map(|group| &mut group.value.group.tracking);
    for tracking in of_routers.chain(of_groups) {
        tracking.scripts.iter_mut().for_each(|tracker| inherit(Tracked::Script, tracker));
        tracking.processes.iter_mut().for_each(|tracker| inherit(Tracked::Process, tracker));
        tracking.files.iter_mut().for_each(|tracker| inherit(Tracked::File, tracker));
    }
    let reals = file.servers.iter_mut().flat_map(|server| &mut server.value.real_servers);
    for check in reals.flat_map(|real| &mut real.checks) {
        if let CheckKind::File(file_check) = &mut check.kind {
            inherit(Tracked::File, (&file_check.track_file, &mut file_check.weight));
        }
    }
}
