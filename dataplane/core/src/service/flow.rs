//! Relates the entries of conntrack, or of IPVS's table of connections, to the services.

use std::net::SocketAddr;

use leasehold_model::{Family, Protocol};

use super::{Ending, Key, Service, Table};
use crate::tickle::ClientConnection;

/// A connection or UDP flow that the kernel tracks.
#[derive(Clone, Copy, Debug)]
pub struct Flow {
    pub protocol: Protocol,
    pub state: FlowState,
    pub client: SocketAddr,
    /// Where the client sends to.
    pub destination: SocketAddr,
    /// Equals `destination` if the flow began while no real server was up.
    pub translated: SocketAddr,
}

/// The state of a TCP connection. A flow of another protocol is always established.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlowState {
    /// The real server has not answered the SYN.
    Unanswered,
    Opening,
    Established,
    HalfClosed,
    Closed,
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

    /// Whether the flow may belong to the real server at `address` of this service. An entry does not
    /// show its firewall mark.
    pub(super) fn is_of(&self, key: Key, service: &Service, address: SocketAddr) -> bool {
        let matches = |wanted: SocketAddr, is: SocketAddr| {
            wanted.ip() == is.ip() && [0, is.port()].contains(&wanted.port())
        };
        match (key, &service.port_set) {
            (Key::Address { protocol, address: vip, port }, _) => {
                protocol == self.protocol
                    && matches((vip, port).into(), self.destination)
                    && matches(address, self.translated)
            }
            (Key::Fwmark { .. }, ports) => {
                // With persistence, such a flow keeps its port, whichever port the real server has.
                address.ip() == self.translated.ip()
                    && ports
                        .as_ref()
                        .is_none_or(|set| set.contains(self.protocol, self.destination))
            }
        }
    }

    /// The flow as a TCP connection whose client may be waiting for the real server.
    #[must_use]
    pub fn waiting_client(&self) -> Option<ClientConnection> {
        let is_open = !matches!(self.state, FlowState::Unanswered | FlowState::Closed);
        (self.protocol == Protocol::Tcp && is_open)
            .then(|| ClientConnection::new(self.destination, self.client))
    }

    /// Whether the conntrack entry must go, so that nftables schedules the client's next packet anew.
    /// `before` is the table of the previous search.
    #[must_use]
    pub fn is_stale(&self, table: &Table, before: &Table) -> bool {
        let is_udp = self.protocol == Protocol::Udp;
        let Some((key, address)) = self.real_server(table) else {
            // A UDP client that keeps its port would stay with a removed real server for ever.
            return is_udp && (self.service(table).is_some() || self.real_server(before).is_some());
        };
        table[&key].quiescent.get(&address).is_some_and(|server| match server.ending {
            _ if self.state == FlowState::Unanswered => true,
            Ending::Nothing => false,
            Ending::UdpFlows => is_udp,
            Ending::Everything => true,
        })
    }
}
