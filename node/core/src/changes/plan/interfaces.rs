//! Finds configured interfaces that no director has, for example because of a typo.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Config, Instance, Weight};

use crate::placement::interfaces;

/// One warning for each configured interface that is down or missing on the directors. `directors`
/// has the name of each running director, and its interfaces that are up.
#[must_use]
pub fn missing_interfaces(config: &Config, directors: &[(&str, &BTreeSet<String>)]) -> Vec<String> {
    let is_nowhere =
        |name: &str| !directors.is_empty() && directors.iter().all(|(_, up)| !up.contains(name));
    let mut fatal = BTreeMap::new();
    let mut others = BTreeMap::new();
    let mut named = |interface: &str, by: &str| {
        if is_nowhere(interface) {
            let effect = || format!("no running director could use {by}");
            others.entry(interface.to_owned()).or_insert_with(effect);
        }
    };
    for unit in config.units() {
        let directors = || directors.iter().filter(|(director, _)| !unit.excludes(director));
        for &(name, instance) in &unit.members {
            let of_group = unit.sync_group.iter().flat_map(|group| &group.tracking.interfaces);
            let tracked = instance.tracking.interfaces.iter().chain(of_group);
            let tracked: Vec<_> =
                tracked.filter(|(interface, _)| **interface != instance.interface).collect();
            let each = directors().map(|(director, up)| {
                needed(instance, director, &tracked).find(|interface| !up.contains(*interface))
            });
            if let Some(interface) = each.reduce(Option::and).flatten() {
                let effect = format!("no running director could hold {name}");
                fatal.entry(interface.to_owned()).or_insert(effect);
            }
            for (director, _) in directors() {
                let of_instance = instance.directors.get(*director).map(|own| &own.tracking);
                let of_group = unit
                    .sync_group
                    .and_then(|group| Some(&group.directors.get(*director)?.tracking));
                for interface in
                    of_instance.iter().chain(&of_group).flat_map(|own| own.interfaces.keys())
                {
                    named(interface, &format!("{name}'s track_interface for {director}"));
                }
                named(
                    instance.interface_at(director),
                    &format!("{name}'s interface for {director}"),
                );
            }
            let tracked =
                tracked.iter().map(|(interface, _)| (Some(*interface), "track_interface"));
            let vips = instance.vips().map(|vip| (vip.dev.as_ref(), "address"));
            let routes = instance.virtual_routes.iter().map(|route| (route.dev.as_ref(), "route"));
            for (interface, what) in tracked.chain(vips).chain(routes) {
                let Some(written) = interface else { continue };
                for (director, _) in directors() {
                    named(
                        instance.interface_name_at(written, director),
                        &format!("{name}'s {what}"),
                    );
                }
            }
        }
    }
    let reals = config.virtual_servers.iter().flat_map(|server| &server.real_servers);
    for interface in reals.flat_map(|real| &real.checks).flat_map(|check| &check.source.bind_if) {
        named(interface, "a check's bind_if");
    }
    // The directors create the macvlan interfaces themselves.
    for name in config.instances.values().filter_map(vmac_name) {
        others.remove(&name);
    }
    others.extend(fatal);
    let warning = |(interface, effect)| {
        format!("warning: {effect}: the interface {interface} is down or missing; check its name")
    };
    others.into_iter().map(warning).collect()
}

fn vmac_name(instance: &Instance) -> Option<String> {
    Some(instance.use_vmac.as_ref()?.name.clone().unwrap_or_else(|| instance.default_vmac_name()))
}

/// The interfaces without which `director` can't hold the instance.
fn needed<'a>(
    instance: &'a Instance,
    director: &'a str,
    tracked: &'a [(&String, &Weight)],
) -> impl Iterator<Item = &'a str> {
    let vital =
        tracked.iter().filter(|(_, entry)| entry.weight.unwrap_or(0) == 0 && !entry.reverse);
    interfaces(instance, director)
        .into_iter()
        .chain(vital.map(|(name, _)| instance.interface_name_at(name, director)))
}
