//! Relates conntrack entries to the services of the nftables backend.

use std::net::SocketAddr;

use leasehold_model::{Family, Protocol};

use super::{Key, Table};

/// A conntrack entry.
#[derive(Clone, Copy, Debug)]
pub struct Flow {
    pub protocol: Protocol,
    /// Where the client sends to.
    pub destination: SocketAddr,
    /// Equals `destination` if the flow began while no real server was up.
    pub translated: SocketAddr,
}

impl Flow {
    /// The service that would schedule this flow.
    #[must_use]
    pub fn service(&self, table: &Table) -> Option<Key> {
        let Self { protocol, destination, .. } = *self;
        let at = |port| {
            Some(Key::Address { protocol, address: destination.ip(), port })
                .filter(|key| table.contains_key(key))
        };
        let mut marked = table.range(Key::Fwmark { mark: 0, family: Family::Inet }..);
        let by_port_set = || {
            marked.find_map(|(key, service)| {
                service.port_set.as_ref()?.contains(protocol, destination).then_some(*key)
            })
        };
        at(destination.port()).or_else(by_port_set).or_else(|| at(0))
    }

    /// The service and the real server of this flow, if `table` has both.
    #[must_use]
    pub fn real_server(&self, table: &Table) -> Option<(Key, SocketAddr)> {
        let key = self.service(table)?;
        let any_port = SocketAddr::new(self.translated.ip(), 0);
        let mut addresses = table[&key].servers.iter().map(|server| server.address);
        Some((key, addresses.find(|address| [self.translated, any_port].contains(address))?))
    }

    /// Whether the flow must be scheduled again: a UDP client that keeps its port would otherwise
    /// stay with a dead real server for ever. `before` is the table of the previous search.
    #[must_use]
    pub fn is_stale(&self, table: &Table, before: &Table) -> bool {
        self.protocol == Protocol::Udp
            && self.real_server(table).is_none()
            && (self.service(table).is_some() || self.real_server(before).is_some())
    }
}
