//! Finds out whether this director can program the services of groups that it does not hold.
//!
//! Without this check, a director that was rebooted without `ip_vs`, a scheduler or `nft` would
//! take VIPs from a working director. One service of each kind is programmed once, in a temporary
//! network namespace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use leasehold_dataplane::probe_services;
use leasehold_dataplane::service::{self, Health, Key, Service, Table};
use leasehold_model::{Config, Family, Forward, GroupId, Overrides, Protocol, Rest, Revision};
use leasehold_node_core::placement::timers::SERVICE_PROBE_INTERVAL;
use leasehold_raft::state::State;

/// Paces the search for new kinds of service during a burst of changes.
const REST: Rest = Rest::new(20, Duration::from_secs(60));

/// Services of one kind need the same kernel modules and programs.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    family: Family,
    protocol: Option<Protocol>,
    scheduler: String,
    engine: Option<String>,
    nat_only: bool,
}

#[derive(Debug, Default)]
pub(super) struct ServiceProbes {
    config: Arc<Config>,
    revision: Revision,
    searched: Option<Instant>,
    took: Duration,
    /// Each kind of service that was probed, with the error if the probe failed.
    results: BTreeMap<Kind, Option<String>>,
    groups: BTreeMap<GroupId, String>,
}

impl ServiceProbes {
    /// The groups with a service that can't be programmed, and why.
    pub(super) fn groups(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.groups.iter().map(|(group, why)| (*group, why.as_str()))
    }

    /// The latest revision that [`groups`](Self::groups) accounts for.
    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    pub(super) fn handle_state(&mut self, state: &State) {
        let config = &state.config;
        if config.virtual_servers.is_empty()
            || config.global.dataplane != self.config.global.dataplane
        {
            *self = Self::default();
        }
        let since = self.searched.map_or(Duration::MAX, |at| at.elapsed());
        let is_new = !Arc::ptr_eq(config, &self.config) && since >= REST.after(self.took);
        let is_retry = !self.groups.is_empty() && since >= SERVICE_PROBE_INTERVAL;
        if !config.virtual_servers.is_empty() && (is_new || is_retry) {
            self.search(state);
        }
        if config.virtual_servers.is_empty() || Arc::ptr_eq(config, &self.config) {
            self.revision = state.revision;
        }
    }

    fn search(&mut self, state: &State) {
        let config = &state.config;
        let begun = Instant::now();
        (self.config, self.searched) = (config.clone(), Some(begun));
        let all = state.groups.values().copied().collect();
        let table =
            service::desired(config, &state.groups, &all, &Health::default(), &Overrides::new());
        self.took = begun.elapsed();
        self.probe_unverified(&table);
        let failure = |(key, service): (&Key, &Service)| {
            let why = self.results.get(&Kind::of(key, service))?.as_ref()?;
            Some((service.group, format!("{}: {why}", service.name(*key))))
        };
        self.groups = table.iter().filter_map(failure).collect();
    }

    fn probe_unverified(&mut self, table: &Table) {
        let mut samples: BTreeMap<Kind, Key> =
            table.iter().map(|(key, service)| (Kind::of(key, service), *key)).collect();
        samples.retain(|kind, _| self.results.get(kind) != Some(&None));
        if samples.is_empty() {
            return;
        }
        let some = samples.values().map(|key| (*key, table[key].clone())).collect();
        let mut failures = probe_services(self.config.global.dataplane, some)
            .inspect_err(
                |error| tracing::info!(%error, "can't test virtual servers before a takeover"),
            )
            .unwrap_or_default();
        self.results.extend(samples.into_iter().map(|(kind, key)| (kind, failures.remove(&key))));
    }
}

impl Kind {
    fn of(key: &Key, Service { settings, servers, .. }: &Service) -> Self {
        Self {
            family: key.family(),
            protocol: if let Key::Address { protocol, .. } = key { Some(*protocol) } else { None },
            scheduler: settings.scheduler.clone(),
            engine: settings
                .persistence
                .as_ref()
                .and_then(|persistence| persistence.engine.clone()),
            nat_only: servers.iter().all(|server| server.forward == Forward::Nat),
        }
    }
}
