//! Keeps the [`PacketRules`] in the kernel, and tracks which groups lack them.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_dataplane::service::PacketRules;
use leasehold_dataplane::{RuleTable, ServiceRecord};
use leasehold_model::{Config, GroupId};
use leasehold_raft::state::State;

#[derive(Default)]
pub(super) struct Rules {
    config: Arc<Config>,
    has_firewalld: bool,
    wanted: PacketRules,
    table: RuleTable,
    failures: BTreeMap<GroupId, String>,
    logged_error: Option<String>,
}

impl Rules {
    /// Returns whether the wanted rules have changed. If not, `nft` runs only if `is_periodic`.
    ///
    /// firewalld admits untracked packets to an open port. An operator's own rules may not, so DR and
    /// TUN services are exempt from tracking only if this host `has_firewalld`.
    pub(super) fn reconcile(
        &mut self,
        state: &State,
        has_firewalld: bool,
        is_periodic: bool,
        record: &mut ServiceRecord,
    ) -> bool {
        let mut has_changed = false;
        if !Arc::ptr_eq(&self.config, &state.config) || has_firewalld != self.has_firewalld {
            let mut wanted = PacketRules::of(&state.config).with_connections_of(&self.wanted);
            if has_firewalld {
                wanted = wanted.with_untracked_services(&state.config);
            }
            self.has_firewalld = has_firewalld;
            has_changed = wanted != self.wanted;
            (self.config, self.wanted) = (state.config.clone(), wanted);
        }
        if has_changed || is_periodic {
            let error = self.table.reconcile(&self.wanted, record).err();
            let error = error.map(|error| error.to_string());
            let why =
                |error| format!("source_nat, extra_ports and extra_protocols do not work: {error}");
            let failure = |group| Some((group, why(error.as_ref()?)));
            self.failures = self.groups(state).filter_map(failure).collect();
            if error != self.logged_error {
                match &error {
                    Some(error) if self.failures.is_empty() => {
                        tracing::error!("can't update the rules beside the balancer: {error}");
                    }
                    Some(error) => tracing::error!("{}", why(error)),
                    None => {}
                }
                self.logged_error = error;
            }
        }
        has_changed
    }

    /// Lets the next periodic reconcile remove what only removed real servers have needed.
    pub(super) fn end_drains(&mut self) {
        self.wanted.end_drains();
    }

    /// The groups that may use source NAT.
    pub(super) fn source_nat_groups(&self, state: &State) -> impl Iterator<Item = GroupId> {
        self.wanted.translated().filter_map(|name| state.groups.get(name).copied())
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.failures.iter().map(|(group, why)| (*group, why.as_str()))
    }

    fn groups(&self, state: &State) -> impl Iterator<Item = GroupId> {
        self.wanted.instances.iter().filter_map(|name| state.groups.get(name).copied())
    }
}
