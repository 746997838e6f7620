//! Deletes the conntrack entries of the SYNs that a failed real server of IPVS has swallowed.
//!
//! While IPVS keeps conntrack entries, it drops a repeated SYN that finds such an entry, and moves only
//! the next repeat to another server. That would cost the client 7 s in place of 3 s.

use leasehold_dataplane_core::service::{Key, Service, Table};
use leasehold_model::Protocol;

use crate::connections::stale_flows::StaleFlows;

#[derive(Debug, Default)]
pub struct SwallowedSyns {
    search: Option<StaleFlows>,
    /// The TCP services that have a quiescent server.
    watched: Table,
}

impl SwallowedSyns {
    /// Follows the services of `table`, without waiting. Call it after IPVS has got them.
    pub fn reconcile(&mut self, table: &Table) {
        let mut watched = Table::new();
        for (key, service) in table.iter().filter(|(_, service)| !service.quiescent.is_empty()) {
            if matches!(key, Key::Address { protocol: Protocol::Tcp, .. }) {
                // Ending connections is left to IPVS, so only unanswered entries are read.
                let service = Service { keeps_connections: true, ..service.clone() };
                watched.entry(*key).or_insert(service).stand_by();
            }
        }
        if watched.is_empty() {
            *self = Self::default();
        } else if watched != self.watched {
            let spawn = || {
                let spawned = StaleFlows::spawn();
                spawned.inspect_err(|error| tracing::debug!(%error, "cannot search conntrack")).ok()
            };
            self.search = self.search.take().or_else(spawn);
            self.search.iter().for_each(|search| search.handle_table(watched.clone()));
            self.watched = watched;
        }
    }
}
