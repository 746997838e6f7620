//! Keeps the [`PacketRules`] in the kernel, and tracks which groups lack them.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_dataplane::balancer::tables::{RULES, WholeTable};
use leasehold_dataplane::service::{Contents, PacketRules};
use leasehold_model::{Config, GroupId};
use leasehold_raft::state::State;

pub(super) struct Rules {
    config: Arc<Config>,
    has_firewalld: bool,
    wanted: PacketRules,
    contents: Contents,
    /// The wanted rules have changed since the contents were made.
    is_stale: bool,
    pub(super) table: WholeTable,
    failures: BTreeMap<GroupId, String>,
    logged_error: Option<String>,
}

impl Rules {
    pub(super) fn new() -> Self {
        Self {
            config: Arc::default(),
            has_firewalld: false,
            wanted: PacketRules::default(),
            contents: Contents::default(),
            is_stale: false,
            table: WholeTable::with_copy(RULES),
            failures: BTreeMap::new(),
            logged_error: None,
        }
    }

    /// Returns whether the wanted rules have changed. If not, the table is looked at only if
    /// `is_periodic`, or if it is gone.
    ///
    /// firewalld admits untracked packets to an open port. An operator's own rules may not, so DR and
    /// TUN services are exempt from tracking only if this host `has_firewalld`.
    pub(super) fn reconcile(
        &mut self,
        state: &State,
        has_firewalld: bool,
        is_periodic: bool,
    ) -> bool {
        let mut has_changed = false;
        if !Arc::ptr_eq(&self.config, &state.config) || has_firewalld != self.has_firewalld {
            let mut wanted = PacketRules::of(&state.config).with_connections_of(&self.wanted);
            if has_firewalld {
                wanted = wanted.with_untracked_services(&state.config);
            }
            (self.config, self.has_firewalld) = (state.config.clone(), has_firewalld);
            has_changed = wanted != self.wanted;
            self.wanted = wanted;
            self.is_stale |= has_changed;
        }
        if self.is_stale {
            self.contents = self.wanted.contents();
        }
        // Without virtual servers, the kernel need not load nftables just to answer.
        let is_used = !(self.contents.is_empty() && state.config.virtual_servers.is_empty());
        if std::mem::take(&mut self.is_stale)
            || (is_periodic && is_used)
            || self.table.is_disturbed()
        {
            let error = self.table.put(&self.contents).err().map(|error| error.to_string());
            let why =
                |error| format!("source_nat, extra_ports and extra_protocols do not work: {error}");
            let failure = |group| Some((group, why(error.as_ref()?)));
            self.failures =
                groups(self.wanted.instances.iter(), state).filter_map(failure).collect();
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
        self.is_stale |= self.wanted.end_drains();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.contents.is_empty()
    }

    /// The groups that may use source NAT.
    pub(super) fn source_nat_groups(&self, state: &State) -> impl Iterator<Item = GroupId> {
        groups(self.wanted.translated(), state)
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.failures.iter().map(|(group, why)| (*group, why.as_str()))
    }
}

fn groups<'a>(
    instances: impl Iterator<Item = &'a String>,
    state: &State,
) -> impl Iterator<Item = GroupId> {
    instances.filter_map(|name| state.groups.get(name).copied())
}
