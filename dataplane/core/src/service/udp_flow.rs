//! Decides which UDP flows must be scheduled again with nftables. A client that keeps its port keeps its
//! conntrack entry, and so would stay with a dead real server for ever.

use std::net::SocketAddr;

use leasehold_model::Protocol;

use super::{Key, Server, Table};

/// A conntrack entry for UDP.
#[derive(Clone, Copy, Debug)]
pub struct UdpFlow {
    /// Where the client sends to.
    pub destination: SocketAddr,
    /// Equals `destination` if the flow began while no real server was up.
    pub translated: SocketAddr,
}

impl UdpFlow {
    /// Whether the flow belongs to a service in `table`, but goes to none of its real servers. A
    /// server of weight 0 keeps its flows.
    #[must_use]
    pub fn is_stale(&self, table: &Table) -> bool {
        let (protocol, address) = (Protocol::Udp, self.destination.ip());
        let service = |port| table.get(&Key::Address { protocol, address, port });
        let receives = |Server { address, .. }: &Server| {
            address.ip() == self.translated.ip()
                && [0, self.translated.port()].contains(&address.port())
        };
        let service = service(self.destination.port()).or_else(|| service(0));
        service.is_some_and(|service| !service.servers.iter().any(receives))
    }
}
