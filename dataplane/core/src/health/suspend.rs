//! Determines which virtual servers this director serves, and which virtual servers have suspended
//! checks (`ha_suspend`).

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Config, GroupId, ServiceMatch, VirtualServer};

use super::Name;

/// The virtual servers that this director serves. It serves a virtual server if it holds the lease
/// of at least one of the server's addresses or firewall marks. `groups` maps instance names to
/// groups.
#[must_use]
pub fn served(
    config: &Config,
    groups: &BTreeMap<String, GroupId>,
    open: &BTreeSet<GroupId>,
) -> BTreeSet<Name> {
    if config.virtual_servers.is_empty() {
        return BTreeSet::new();
    }
    let homes = config.vip_index();
    let is_open = |instance: Option<&str>| {
        instance.and_then(|name| groups.get(name)).is_some_and(|group| open.contains(group))
    };
    let served = config
        .virtual_servers
        .iter()
        .filter(|server| homes.of_server(server).iter().any(|(_, instance)| is_open(*instance)));
    served.map(VirtualServer::key).collect()
}

/// The virtual servers whose checks are suspended: they have `ha_suspend`, and this director holds
/// none of their addresses.
///
/// keepalived tests whether the address is bound, not whether a lease is held. Both programs never
/// suspend the checks of a firewall mark.
///
/// keepalived always suspends the checks of a virtual server group, because `addr_matches` in
/// `check_api.c` ignores groups. Leasehold runs these checks while it holds any address of the
/// group. It always runs them if the group has only marks.
#[must_use]
pub fn suspended(
    config: &Config,
    groups: &BTreeMap<String, GroupId>,
    open: &BTreeSet<GroupId>,
) -> BTreeSet<Name> {
    let homes = config.vip_index();
    let mut names = BTreeSet::new();
    for server in config.virtual_servers.iter().filter(|server| server.ha_suspend) {
        let mut addresses = 0;
        let mut here = 0;
        for (service_match, instance) in homes.of_server(server) {
            match service_match {
                ServiceMatch::Fwmark { .. } => continue,
                ServiceMatch::Address { .. } => addresses += 1,
            }
            let group = instance.and_then(|name| groups.get(name));
            here += usize::from(group.is_some_and(|group| open.contains(group)));
        }
        if addresses > 0 && here == 0 {
            names.insert(server.key());
        }
    }
    names
}
