//! The difference between two configurations, as a list of changed items.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    Config, Difference, Global, Instance, RealServer, ServerKey, SyncGroup, TrackEndpoint,
    TrackFile, TrackProcess, TrackScript, VirtualServer, VirtualServerGroup,
};

/// The maximum number of real servers in one change. A large virtual server is split into many
/// small changes.
const REAL_SERVERS: usize = 16;

/// Adds, replaces or (with `None`) removes one item. Log entries and snapshots store these.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Global(Box<Global>),
    Instance(String, Option<Box<Instance>>),
    SyncGroup(String, Option<Box<SyncGroup>>),
    Script(String, Option<Box<TrackScript>>),
    Endpoint(String, Option<Box<TrackEndpoint>>),
    Process(String, Option<Box<TrackProcess>>),
    File(String, Option<Box<TrackFile>>),
    Group(String, Option<Box<VirtualServerGroup>>),
    /// Adds a virtual server, or changes its settings. An existing virtual server keeps its real
    /// servers.
    Server(Box<VirtualServer>),
    RemoveServer(ServerKey),
    /// Replaces `remove` real servers, starting at position `at`. The order of real servers matters
    /// to the kernel's hashing schedulers.
    RealServers {
        of: ServerKey,
        at: usize,
        remove: usize,
        insert: Vec<RealServer>,
    },
}

impl Config {
    /// The changes that turn `before` into this configuration, if they are applied in order.
    #[must_use]
    pub fn changes_since(&self, before: &Self) -> Vec<Change> {
        let Self {
            global,
            instances,
            sync_groups,
            scripts,
            endpoints,
            processes,
            files,
            groups,
            virtual_servers,
        } = self;
        let mut all = Vec::new();
        all.extend((*global != before.global).then(|| Change::Global(Box::new(global.clone()))));
        all.extend(named(&before.instances, instances, Change::Instance));
        all.extend(named(&before.sync_groups, sync_groups, Change::SyncGroup));
        all.extend(named(&before.scripts, scripts, Change::Script));
        all.extend(named(&before.endpoints, endpoints, Change::Endpoint));
        all.extend(named(&before.processes, processes, Change::Process));
        all.extend(named(&before.files, files, Change::File));
        all.extend(named(&before.groups, groups, Change::Group));
        for Difference { key, before, after } in virtual_servers.since(&before.virtual_servers) {
            match after {
                Some(after) => server(before, after, &mut all),
                None => all.push(Change::RemoveServer(key)),
            }
        }
        all
    }

    /// A copy of this configuration with `changes` applied. Unchanged virtual servers are shared.
    /// `None` if a change refers to real servers that do not exist.
    #[must_use]
    pub fn with(&self, changes: &[Change]) -> Option<Self> {
        let mut next = self.clone();
        next.virtual_servers.normalize();
        changes.iter().try_for_each(|change| next.change(change))?;
        Some(next)
    }

    fn change(&mut self, change: &Change) -> Option<()> {
        match change {
            Change::Global(global) => self.global.clone_from(global),
            Change::Instance(name, item) => put(&mut self.instances, name, item.as_deref()),
            Change::SyncGroup(name, item) => put(&mut self.sync_groups, name, item.as_deref()),
            Change::Script(name, item) => put(&mut self.scripts, name, item.as_deref()),
            Change::Endpoint(name, item) => put(&mut self.endpoints, name, item.as_deref()),
            Change::Process(name, item) => put(&mut self.processes, name, item.as_deref()),
            Change::File(name, item) => put(&mut self.files, name, item.as_deref()),
            Change::Group(name, item) => put(&mut self.groups, name, item.as_deref()),
            Change::Server(server) => {
                let mut server = VirtualServer::clone(server);
                if let Some(old) = self.virtual_servers.get(&server.key()) {
                    server.real_servers = old.real_servers.clone();
                }
                self.virtual_servers.put(server);
            }
            Change::RemoveServer(key) => self.virtual_servers.remove(key),
            Change::RealServers { of, at, remove, insert } => {
                let reals = &mut self.virtual_servers.get_mut(of)?.real_servers;
                let end = at.checked_add(*remove).filter(|end| *end <= reals.len())?;
                reals.splice(*at..end, insert.iter().cloned());
            }
        }
        Some(())
    }

    /// A copy of this configuration with only the named virtual servers. It lets code that iterates
    /// over all virtual servers process just a few.
    #[must_use]
    pub fn excerpt<'a>(&self, keys: impl IntoIterator<Item = &'a ServerKey>) -> Self {
        Self { virtual_servers: self.virtual_servers.only(keys), ..self.clone() }
    }

    /// The virtual servers whose checks or forwarding may have changed since `before`. Includes
    /// removed virtual servers.
    #[must_use]
    pub fn affected_since(&self, before: &Self) -> BTreeSet<ServerKey> {
        let changed =
            self.virtual_servers.since(&before.virtual_servers).map(|difference| difference.key);
        if self.has_same_dependencies(before) {
            return changed.collect();
        }
        changed.chain(self.virtual_servers.iter().map(VirtualServer::key)).collect()
    }

    /// Whether `other` has the same values for all settings that virtual servers depend on.
    #[must_use]
    pub fn has_same_dependencies(&self, other: &Self) -> bool {
        let mut pairs = self.instances.values().zip(other.instances.values());
        (&self.global, &self.groups, &self.files) == (&other.global, &other.groups, &other.files)
            && self.sync_groups == other.sync_groups
            && self.instances.keys().eq(other.instances.keys())
            && pairs.all(|(own, other)| own.shared == other.shared && own.vips().eq(other.vips()))
    }
}

fn put<T: Clone>(map: &mut BTreeMap<String, T>, name: &str, item: Option<&T>) {
    match item {
        Some(item) => map.insert(name.to_owned(), item.clone()),
        None => map.remove(name),
    };
}

fn named<'a, T: Clone + PartialEq>(
    before: &'a BTreeMap<String, T>,
    after: &'a BTreeMap<String, T>,
    change: fn(String, Option<Box<T>>) -> Change,
) -> impl Iterator<Item = Change> {
    let removed = before.keys().filter(|name| !after.contains_key(*name));
    let written = after.keys().filter(|name| before.get(*name) != after.get(*name));
    removed
        .chain(written)
        .map(move |name| change(name.clone(), after.get(name).cloned().map(Box::new)))
}

fn server(before: Option<&VirtualServer>, after: &VirtualServer, all: &mut Vec<Change>) {
    let reals = &after.real_servers;
    let known = match before {
        Some(before) => {
            let settings = after.settings();
            all.extend((before.settings() != settings).then(|| Change::Server(Box::new(settings))));
            &before.real_servers
        }
        None => {
            let first = &reals[..reals.len().min(REAL_SERVERS)];
            let server = VirtualServer { real_servers: first.to_vec(), ..after.settings() };
            all.push(Change::Server(Box::new(server)));
            first
        }
    };
    if known != reals {
        real_servers(&after.key(), known, reals, all);
    }
}

/// Appends the changes between two lists of real servers, which are paired by address. A real
/// server that changed position is removed and inserted again.
fn real_servers(
    of: &ServerKey,
    before: &[RealServer],
    after: &[RealServer],
    all: &mut Vec<Change>,
) {
    let positions: BTreeMap<_, _> = before.iter().map(|real| real.address).zip(0..).collect();
    let mut splice = |at: usize, remove: usize, real: Option<&RealServer>| match all.last_mut() {
        _ if remove == 0 && real.is_none() => {}
        Some(Change::RealServers { of: same, at: from, remove: removed, insert })
            if same == of && *from + insert.len() == at && insert.len() < REAL_SERVERS =>
        {
            *removed += remove;
            insert.extend(real.cloned());
        }
        _ => {
            let insert = real.map_or_else(Vec::new, |real| vec![real.clone()]);
            all.push(Change::RealServers { of: of.clone(), at, remove, insert });
        }
    };
    let mut passed = 0;
    for (at, real) in after.iter().enumerate() {
        match positions.get(&real.address).filter(|position| **position >= passed) {
            Some(&position) => {
                let changed = (before[position] != *real).then_some(real);
                splice(at, position - passed + usize::from(changed.is_some()), changed);
                passed = position + 1;
            }
            None => splice(at, 0, Some(real)),
        }
    }
    splice(after.len(), before.len() - passed, None);
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::{Protocol, Service};

    fn server(
        port: u16,
        alpha: bool,
        reals: impl IntoIterator<Item = (u16, u16)>,
    ) -> VirtualServer {
        let at = |port| ([10, 0, 0, 1], port).into();
        let real = |(port, weight)| RealServer { weight, ..RealServer::new(at(port)) };
        let real_servers = reals.into_iter().map(real).collect();
        VirtualServer {
            alpha,
            real_servers,
            ..VirtualServer::new(Service::Address(at(port)), Protocol::Tcp)
        }
    }

    prop_compose! {
        fn config()(
            drain_timeout_ms in prop::option::of(0..2_u32),
            instances in btree_map("[a-c]", (1..3_u8).prop_map(|id| Instance::new(id, "eth0")), 0..3),
            servers in btree_map(0..5_u16, (any::<bool>(), vec((0..40_u16, 0..2_u16), 0..40)), 0..5),
        ) -> Config {
            let servers = servers.into_iter().map(|(port, (alpha, reals))| server(port, alpha, reals));
            let global = Global { drain_timeout_ms, ..Global::default() };
            Config { global, instances, virtual_servers: servers.collect(), ..Config::default() }
        }
    }

    proptest! {
        #[test]
        fn the_changes_lead_from_any_configuration_to_any_other(before in config(), after in config()) {
            prop_assert_eq!(after.changes_since(&after), []);
            prop_assert_eq!(before.with(&after.changes_since(&before)), Some(after));
        }
    }

    #[test]
    fn a_changed_real_server_is_a_single_small_change() {
        let large = server(80, false, (0..1600).map(|port| (port, 1)));
        let before = Config { virtual_servers: vec![large].into(), ..Config::default() };
        assert_eq!(before.changes_since(&Config::default()).len(), 1600 / REAL_SERVERS);
        let mut after = before.clone();
        let changed = &mut after.virtual_servers[0];
        changed.real_servers[700].weight = 5;
        let (of, insert) = (changed.key(), vec![changed.real_servers[700].clone()]);
        let changes = after.changes_since(&before);
        assert_eq!(changes, [Change::RealServers { of, at: 700, remove: 1, insert }]);
        assert_eq!(Config::default().with(&changes), None);
    }
}
