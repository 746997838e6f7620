//! Counts what a new configuration adds, changes and removes.

use std::collections::BTreeMap;

use leasehold_model::Config;

/// One line such as `instances: 1 changed; virtual servers: 9000 added, 2 removed`.
#[must_use]
pub fn summary(before: &Config, after: &Config) -> String {
    let servers = after.virtual_servers.since(&before.virtual_servers);
    let kinds = [
        ("global settings", (before.global != after.global).then(|| "changed".to_owned())),
        ("instances", named(&before.instances, &after.instances)),
        ("sync groups", named(&before.sync_groups, &after.sync_groups)),
        ("scripts", named(&before.scripts, &after.scripts)),
        ("endpoints", named(&before.endpoints, &after.endpoints)),
        ("processes", named(&before.processes, &after.processes)),
        ("files", named(&before.files, &after.files)),
        ("virtual server groups", named(&before.groups, &after.groups)),
        ("virtual servers", counted(servers.map(|server| (server.before, server.after)))),
    ];
    let parts = kinds.into_iter().filter_map(|(kind, counts)| Some(format!("{kind}: {}", counts?)));
    parts.collect::<Vec<_>>().join("; ")
}

fn named<T: PartialEq>(
    before: &BTreeMap<String, T>,
    after: &BTreeMap<String, T>,
) -> Option<String> {
    let names = before.keys().chain(after.keys().filter(|name| !before.contains_key(*name)));
    counted(names.map(|name| (before.get(name), after.get(name))).filter(|(was, is)| was != is))
}

fn counted<T>(differences: impl Iterator<Item = (Option<T>, Option<T>)>) -> Option<String> {
    let mut counts = BTreeMap::new();
    for difference in differences {
        let what = match difference {
            (None, _) => "added",
            (Some(_), Some(_)) => "changed",
            (Some(_), None) => "removed",
        };
        *counts.entry(what).or_insert(0) += 1;
    }
    let each = counts.into_iter().map(|(what, count)| format!("{count} {what}"));
    each.reduce(|all, next| format!("{all}, {next}"))
}
