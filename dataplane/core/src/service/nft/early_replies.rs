//! Drops what real servers send after a takeover, on connections that this host does not know yet.
//!
//! Such a segment would make a conntrack entry without NAT. The client's next segment would then get
//! another source port, and could hang on another connection of that client.
//!
//! The lists of the real servers are loaded beforehand. A group has several, so that a change of one
//! service rewrites only a part of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use leasehold_model::{Family, GroupId, fnv1a};

use super::{Contents, header, set};
use crate::service::removals::has_tcp;
use crate::service::{Key, Service, Table};

const LISTS_PER_GROUP: u32 = 16;

/// Identifies a chain that drops the segments of some services' real servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct List(GroupId, u32);

impl List {
    pub(super) fn of(key: Key, service: &Service) -> Option<Self> {
        has_tcp(key, service)
            .then(|| Self(service.group, fnv1a(&key.to_string()) % LISTS_PER_GROUP))
    }

    fn name(self) -> String {
        format!("early-replies-{}-{}", self.0.0, self.1)
    }
}

/// Whether two versions of a service are the same to the lists.
pub(super) fn are_same(a: &Service, b: &Service) -> bool {
    let [ours, theirs] = [a, b].map(|it| it.servers.iter().map(|server| server.address));
    (a.group, &a.port_set) == (b.group, &b.port_set) && ours.eq(theirs)
}

/// The chain of each `wanted` list that has a service.
pub(super) fn lists(services: &Table, wanted: &BTreeSet<List>) -> BTreeMap<List, Contents> {
    let mut servers: BTreeMap<List, BTreeSet<_>> = BTreeMap::new();
    for (key, service) in services {
        if let Some(list) = List::of(*key, service).filter(|list| wanted.contains(list)) {
            servers.entry(list).or_default().extend(service.servers.iter().map(|it| it.address));
        }
    }
    let chain = |(list, servers): (List, BTreeSet<SocketAddr>)| {
        let mut sources: BTreeMap<(&str, bool), Vec<String>> = BTreeMap::new();
        for (address, port) in servers.iter().map(|server| (server.ip(), server.port())) {
            let element =
                if port == 0 { address.to_string() } else { format!("{address} . {port}") };
            sources.entry((header(Family::of(address)), port != 0)).or_default().push(element);
        }
        let rule = |((ip, has_port), elements)| {
            let port = if has_port { " . tcp sport" } else { "" };
            format!("{ip} saddr{port} {} drop", set(elements))
        };
        let mut contents = Contents::default();
        contents.add_chain(&list.name(), sources.into_iter().map(rule).collect());
        (list, contents)
    };
    servers.into_iter().map(chain).collect()
}

/// Adds the chain that leads to the lists of the services that await their clients.
pub(super) fn add_hook(services: &Table, contents: &mut Contents) {
    let waiting = services.iter().filter(|(_, service)| service.awaits_clients);
    let lists = BTreeSet::from_iter(waiting.filter_map(|(key, service)| List::of(*key, service)));
    let jump = |list: List| format!("ct state new tcp flags & syn == 0 jump {}", list.name());
    let rules = Vec::from_iter(lists.into_iter().map(jump));
    if !rules.is_empty() {
        contents.add_base_chain("early-replies", "filter hook forward priority 0", rules);
    }
}
