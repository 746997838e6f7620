//! Gives one name to an instance or sync group that the files call differently. keepalived pairs
//! routers by VRID and ignores their names; Leasehold identifies them by name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Files;
use crate::keepalived::lower::Router;
use crate::keepalived::report::{Pos, Report};

/// Renames blocks to the name that an earlier file has for them.
pub(super) fn unify(files: &mut Files<'_>, report: &mut Report) {
    let mut instances = FirstNames::new("vrrp_instance");
    let mut groups = FirstNames::new("vrrp_sync_group");
    for (_, file) in files {
        let blocks =
            file.routers.iter_mut().map(|router| (identity(router), router.at, &mut router.name));
        let renamed = instances.rename(blocks.collect(), report);
        let follow = |name: &mut String| {
            if let Some(new) = renamed.get(name) {
                name.clone_from(new);
            }
        };
        file.sync.iter_mut().flat_map(|sync| &mut sync.value.daemon.instance).for_each(follow);
        let blocks = file.sync_groups.iter_mut().map(|group| {
            let members = &mut group.value.group.members;
            members.iter_mut().for_each(follow);
            members.sort();
            (members.clone(), group.at, &mut group.name)
        });
        groups.rename(blocks.collect(), report);
    }
}

fn identity(router: &Router) -> Vec<(u8, IpAddr)> {
    let Some(vrid) = router.virtual_router_id else { return Vec::new() };
    router.addresses.iter().map(|vip| (vrid.value, vip.value.address)).collect()
}

/// The blocks of the files so far. Two blocks are the same if they share a key.
struct FirstNames<K> {
    keyword: &'static str,
    by_key: BTreeMap<K, (String, Pos)>,
    all: BTreeSet<String>,
}

impl<K: Ord> FirstNames<K> {
    fn new(keyword: &'static str) -> Self {
        Self { keyword, by_key: BTreeMap::new(), all: BTreeSet::new() }
    }

    /// Renames the blocks of one file. Returns each old name with its new name.
    fn rename(
        &mut self,
        blocks: Vec<(Vec<K>, Pos, &mut String)>,
        report: &mut Report,
    ) -> BTreeMap<String, String> {
        let mut taken: BTreeSet<String> =
            blocks.iter().map(|(.., name)| (**name).clone()).collect();
        let mut renamed = BTreeMap::new();
        for (keys, at, name) in blocks {
            // A file that has both names has two routers, for example with fe80::1 on two links.
            if !self.all.contains(name)
                && let Some((first, first_at)) = keys.iter().find_map(|key| self.by_key.get(key))
                && taken.insert(first.clone())
            {
                let message = format!(
                    "{} {name} is called {first} at {}; Leasehold uses that name",
                    self.keyword,
                    report.place(*first_at)
                );
                report.warn(at, message, "check the scripts that depend on the name");
                renamed.insert(std::mem::replace(name, first.clone()), first.clone());
            }
            self.all.insert(name.clone());
            for key in keys {
                self.by_key.entry(key).or_insert_with(|| (name.clone(), at));
            }
        }
        renamed
    }
}
