//! The balancer's nftables table, and how it changes with the services.
//!
//! A standby has the chains of its services too, but no packet reaches them. So a takeover only
//! writes the rules that lead to them, and conntrack is running already.

use std::collections::BTreeMap;

use leasehold_model::{Family, PortSet};

use super::persistence::Tags;
use super::service_chains::{self, are_same, chain_name};
use super::{Change, Contents, header, unservable};
use crate::service::port_lookups::PortLookups;
use crate::service::{Key, Service, Table};

/// The chain that finds a packet's service.
const SERVICES: &str = "services";

/// Later than any other program's NAT.
const LAST_PRIORITY: u32 = 30_000;

/// The services in the table.
#[derive(Debug, Default)]
pub struct Ruleset {
    services: Table,
    /// The chains that lead packets to the services.
    shared: Contents,
    /// Of the services with persistence.
    tags: BTreeMap<Key, Tags>,
    last_tag: u32,
}

impl Ruleset {
    /// Omits the services that nftables cannot serve.
    #[must_use]
    pub fn of(table: &Table) -> Self {
        let mut ruleset = Self::default();
        ruleset.update(table.iter().map(|(key, service)| (*key, Some(service.clone()))).collect());
        ruleset
    }

    /// Puts each service in, or removes it. The work grows with the number of these services, unless
    /// one begins or ceases to get packets.
    pub fn update(&mut self, changed: Vec<(Key, Option<Service>)>) -> Change {
        let [mut before, mut after] = [Contents::default(), Contents::default()];
        let mut is_shared_stale = false;
        for (key, new) in changed {
            let old = match new.filter(|service| unservable(&key, service).is_none()) {
                Some(service) => self.services.insert(key, service),
                None => self.services.remove(&key),
            };
            let old_tags = self.renew_tags(key, old.as_ref());
            let old = old.as_ref();
            let new = self.services.get(&key);
            let tags = self.tags.get(&key);
            is_shared_stale |= old.map(|it| entrance(key, it)) != new.map(|it| entrance(key, it));
            if old_tags.as_ref() != tags || !old.zip(new).is_some_and(|(a, b)| are_same(a, b)) {
                let contents = |service, tags| service_chains::contents(key, service, tags);
                before.append(old.map(|old| contents(old, old_tags.as_ref())).unwrap_or_default());
                after.append(new.map(|new| contents(new, tags)).unwrap_or_default());
            }
        }
        if is_shared_stale {
            before.append(std::mem::replace(&mut self.shared, shared_chains(&self.services)));
            after.append(self.shared.clone());
        }
        // Other services may use these sets, so they stay until the table is written anew.
        Change::new(before.without_objects(), after)
    }

    /// Gives each server that has become usable a new tag, and returns the service's former tags. All
    /// servers get one when the lease ends, because the next holder may send their clients elsewhere.
    fn renew_tags(&mut self, key: Key, old: Option<&Service>) -> Option<Tags> {
        let before = self.tags.remove(&key);
        if let Some(new) = self.services.get(&key).filter(|it| it.settings.persistence.is_some()) {
            let is_given_up = new.is_standby && old.is_some_and(|old| !old.is_standby);
            let kept = if is_given_up { None } else { before.as_ref() };
            let tags = new.servers.iter().filter(|server| server.weight > 0).map(|server| {
                self.last_tag = self.last_tag.wrapping_add(1);
                let tag = kept.and_then(|tags| tags.get(&server.address));
                (server.address, *tag.unwrap_or(&self.last_tag))
            });
            self.tags.insert(key, tags.collect());
        }
        before
    }

    #[must_use]
    pub fn services(&self) -> &Table {
        &self.services
    }

    /// The tags of the services with persistence.
    #[must_use]
    pub fn tags(&self) -> &BTreeMap<Key, Tags> {
        &self.tags
    }

    /// The whole table; empty without services.
    #[must_use]
    pub fn contents(&self) -> Contents {
        let mut contents = self.shared.clone();
        for (key, service) in &self.services {
            contents.append(service_chains::contents(*key, service, self.tags.get(key)));
        }
        contents
    }
}

/// The table that stands in while a reload of the firewall has removed the balancer's table, whose
/// services have these `ports`. Its NAT hook and its use of conntrack keep the open connections
/// translated. A new client would be refused, so its packet is dropped, and it tries again.
///
/// While the balancer's table is there, its chain `untranslated` keeps all packets from this one.
#[must_use]
pub fn reload_table(ports: &[PortSet]) -> Contents {
    let mut contents = Contents::default();
    if !ports.is_empty() {
        let hook = format!("nat hook prerouting priority {}", LAST_PRIORITY + 1);
        let rules = PortLookups::of(ports, "drop").rules("ct state new", "vmap").collect();
        contents.add_base_chain("balancer-is-missing", &hook, rules);
    }
    contents
}

/// The packets that the service gets on this director.
fn entrance(key: Key, service: &Service) -> Option<PortSet> {
    if service.is_standby { None } else { service.ports(key) }
}

fn shared_chains(services: &Table) -> Contents {
    let mut contents = Contents::default();
    if services.is_empty() {
        return contents;
    }
    let mut lookups = PortLookups::default();
    for (key, service) in services {
        if let Some(ports) = entrance(*key, service) {
            lookups.insert(&ports, &format!("goto {}", chain_name(key)));
        }
    }
    contents.add_chain(SERVICES, lookups.rules("", "vmap").collect());
    // The output hook is for connections that this machine itself opens.
    for name in ["prerouting", "output"] {
        let hook = format!("nat hook {name} priority -100");
        contents.add_base_chain(name, &hook, vec![format!("goto {SERVICES}")]);
    }
    // The kernel would do the same next. But once a connection has its translation, it skips later
    // NAT chains. These rules also keep conntrack running while no real server is usable.
    let keep =
        [Family::Inet, Family::Inet6].map(header).map(|ip| format!("dnat {ip} to {ip} daddr"));
    let hook = format!("nat hook prerouting priority {LAST_PRIORITY}");
    contents.add_base_chain("untranslated", &hook, keep.into());
    contents
}
