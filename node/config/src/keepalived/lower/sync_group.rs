//! Reads a `vrrp_sync_group` block, and applies it to the member instances.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{SyncGroup, Tracking};

use super::{Lower, NodeFile, Positions};
use crate::document::tracks::Tracked;
use crate::keepalived::keywords::Block;
use crate::keepalived::report::Pos;
use crate::keepalived::syntax::{Statement, Word};

/// A `vrrp_sync_group` in one director's file.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoweredSyncGroup {
    pub(crate) group: SyncGroup,
    /// `sync_group_tracking_weight` was given; without it keepalived ignores members' weights.
    pub(crate) tracking_weight: bool,
}

impl Lower<'_> {
    pub(super) fn sync_group(
        &mut self,
        name: &Word,
        lines: &[Statement],
        places: &mut Positions,
    ) -> Option<LoweredSyncGroup> {
        self.warn_unsupported(Block::SyncGroup, lines);
        let mut lowered = LoweredSyncGroup::default();
        let group = &mut lowered.group;
        for line in self.effective_lines(Block::SyncGroup, lines) {
            if line.name() == "sync_group_tracking_weight" {
                lowered.tracking_weight = true;
            } else if line.name() == "group" {
                places.record(line);
                for members in self.block(line).unwrap_or_default() {
                    group.members.extend(members.words().map(|word| word.text.clone()));
                }
            } else {
                self.track_line(line, &mut group.tracking, places);
                self.notify_line(line, &mut group.notify, places);
            }
        }
        group.members.sort();
        group.members.dedup();
        if group.members.is_empty() {
            let message = format!("the sync group {} has no members, and is ignored", name.text);
            self.report.warn(
                name.at,
                message,
                "list its instances, for example group { VI_1 VI_2 }",
            );
            return None;
        }
        Some(lowered)
    }

    /// Warns about tracking weights that Leasehold applies but keepalived ignores. keepalived
    /// ignores the weights of a sync group's members unless the group has
    /// `sync_group_tracking_weight`. Both programs apply the weights of the group itself.
    pub(super) fn warn_of_group_weights(&mut self, file: &NodeFile) {
        let weighted =
            file.routers.iter().filter(|router| self.is_weighted(&router.settings.value.tracking));
        let weighted: Vec<(&str, Pos)> =
            weighted.map(|router| (router.name.as_str(), router.at)).collect();
        for group in file.sync_groups.iter().filter(|group| !group.value.tracking_weight) {
            let name = &group.name;
            let members: BTreeSet<&str> =
                group.value.group.members.iter().map(String::as_str).collect();
            for (_, at) in weighted.iter().filter(|(member, _)| members.contains(member)) {
                let message = format!(
                    "Leasehold applies the tracking weights of the members of {name}, but \
                     keepalived ignores them"
                );
                let hint = "to keep the weights, add sync_group_tracking_weight; to enter the \
                     FAULT state on a failure, use weight 0";
                self.report.warn(*at, message, hint);
            }
        }
    }

    /// Fills in `notify_priority_changes`: an instance inherits it from its sync group, or else
    /// from `global_defs`.
    pub(super) fn inherit_priority_changes(&mut self, file: &mut NodeFile) {
        let NodeFile { routers, sync_groups, priority_changes, .. } = file;
        let mut of_groups: BTreeMap<&str, Option<bool>> = BTreeMap::new();
        for group in sync_groups.iter().map(|group| &group.value.group) {
            for member in &group.members {
                of_groups.entry(member).or_insert(group.notify.notify_priority_changes);
            }
        }
        for router in routers {
            let of_group = of_groups.get(router.name.as_str()).copied().flatten();
            let own = &mut router.settings.value.notify.notify_priority_changes;
            *own = own.or(of_group).or(*priority_changes);
        }
        for group in sync_groups {
            let own = &mut group.value.group.notify.notify_priority_changes;
            *own = own.or(*priority_changes);
        }
    }

    /// Whether a tracked interface, script or file has a weight. In a sync group, keepalived
    /// ignores these weights. It does apply the weights of tracked processes.
    fn is_weighted(&self, tracking: &Tracking) -> bool {
        let own = |kind: Tracked, name: &str| {
            let defined = self.weights.get(&(kind, name.to_owned()))?;
            Some(defined.weight.unwrap_or(if kind == Tracked::File { 1 } else { 0 }))
        };
        [Tracked::Interface, Tracked::Script, Tracked::File].into_iter().any(|kind| {
            let mut all = kind.of(tracking).iter();
            all.any(|(name, tracker)| tracker.weight.or_else(|| own(kind, name)).unwrap_or(0) != 0)
        })
    }
}
