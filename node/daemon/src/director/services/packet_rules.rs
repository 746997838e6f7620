//! Keeps the rules for port sets and source NAT in the kernel, and tracks which groups lack them.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_dataplane::service::PacketRules;
use leasehold_dataplane::{RuleTable, ServiceRecord};
use leasehold_model::{Config, GroupId};
use leasehold_raft::state::State;

#[derive(Default)]
pub(super) struct Rules {
    config: Arc<Config>,
    wanted: PacketRules,
    table: RuleTable,
    failures: BTreeMap<GroupId, String>,
}

impl Rules {
    /// Returns whether the wanted rules have changed. If not, `nft` runs only if `is_periodic`.
    pub(super) fn reconcile(
        &mut self,
        state: &State,
        is_periodic: bool,
        record: &mut ServiceRecord,
    ) -> bool {
        let mut has_changed = false;
        if !Arc::ptr_eq(&self.config, &state.config) {
            let wanted = PacketRules::of(&state.config);
            has_changed = wanted != self.wanted;
            (self.config, self.wanted) = (state.config.clone(), wanted);
        }
        if has_changed || is_periodic {
            let error = self.table.reconcile(&self.wanted, record).err();
            let why = error.map(|error| {
                format!("source_nat, extra_ports and extra_protocols do not work: {error}")
            });
            let failures: BTreeMap<_, _> =
                self.groups(state).filter_map(|group| Some((group, why.clone()?))).collect();
            if let Some(why) = why.filter(|_| failures != self.failures) {
                tracing::error!("{why}");
            }
            self.failures = failures;
        }
        has_changed
    }

    /// The groups that may use source NAT.
    pub(super) fn source_nat_groups(&self, state: &State) -> impl Iterator<Item = GroupId> {
        self.groups(state).filter(|_| self.wanted.has_source_nat())
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.failures.iter().map(|(group, why)| (*group, why.as_str()))
    }

    fn groups(&self, state: &State) -> impl Iterator<Item = GroupId> {
        self.wanted.instances.iter().filter_map(|name| state.groups.get(name).copied())
    }
}
