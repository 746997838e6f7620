//! A renamed instance keeps its lease, so what a director knows about it must follow the new name.

use std::collections::BTreeMap;

use leasehold_model::{Config, Instance};

/// For each instance of `before` whose name `after` lacks: that name, and the name of the instance that
/// has one of its VIPs now.
pub fn renames<'a>(
    before: impl IntoIterator<Item = (&'a String, &'a Instance)>,
    after: &Config,
) -> Vec<(String, String)> {
    let mut homes = None;
    let all_homes = || -> BTreeMap<_, _> {
        let all = after.instances.iter();
        all.flat_map(|(name, home)| home.vips().map(move |vip| (home.zoned(vip), name))).collect()
    };
    let gone = before.into_iter().filter(|(name, _)| !after.instances.contains_key(*name));
    gone.filter_map(|(old, instance)| {
        let homes = homes.get_or_insert_with(all_homes);
        let new = instance.vips().find_map(|vip| homes.get(&instance.zoned(vip)))?;
        Some((old.clone(), (*new).clone()))
    })
    .collect()
}

/// Moves entries to their new names. An entry that is already there stays.
pub fn carry_over<T>(entries: &mut BTreeMap<String, T>, renames: Vec<(String, String)>) {
    for (old, new) in renames {
        if let Some(entry) = entries.remove(&old) {
            entries.entry(new).or_insert(entry);
        }
    }
}
