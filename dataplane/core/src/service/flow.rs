//! Relates the entries of conntrack, or of IPVS's table of connections, to the services.

use std::net::SocketAddr;
use std::time::Duration;

use leasehold_model::{Family, PortSet, Protocol};

use super::{Ending, Key, Table};
use crate::tickle::ClientConnection;

/// How long a connection counts as open after its last packet, if it may be closed already.
const QUIET_FOR: Duration = Duration::from_secs(10);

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
    /// With DR and TUN, a director sees only the client's FIN.
    MaybeClosed {
        idle: Duration,
    },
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
    /// show its firewall mark. With persistence, a flow of a firewall mark keeps its own port.
    #[must_use]
    pub fn is_of(
        &self,
        key: Key,
        port_set: Option<&PortSet>,
        may_persist: bool,
        address: SocketAddr,
    ) -> bool {
        let matches = |wanted: SocketAddr, is: SocketAddr| {
            wanted.ip() == is.ip() && [0, is.port()].contains(&wanted.port())
        };
        match (key, port_set) {
            (Key::Address { protocol, address: vip, port }, _) => {
                protocol == self.protocol
                    && matches((vip, port).into(), self.destination)
                    && matches(address, self.translated)
            }
            (Key::Fwmark { .. }, ports) => {
                let port = if may_persist { 0 } else { address.port() };
                matches((address.ip(), port).into(), self.translated)
                    && ports.is_none_or(|set| set.contains(self.protocol, self.destination))
            }
        }
    }

    /// Whether this is a TCP connection that can still carry data. The kernel's own count of active
    /// connections leaves out the half-closed connections.
    #[must_use]
    pub fn is_open_connection(&self) -> bool {
        self.protocol == Protocol::Tcp
            && match self.state {
                FlowState::Established | FlowState::HalfClosed => true,
                FlowState::MaybeClosed { idle } => idle < QUIET_FOR,
                FlowState::Unanswered | FlowState::Opening | FlowState::Closed => false,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    fn flow(destination: &str, translated: &str, state: FlowState) -> Flow {
        Flow {
            protocol: Protocol::Tcp,
            state,
            client: at("10.0.2.1:40000"),
            destination: at(destination),
            translated: at(translated),
        }
    }

    #[test]
    fn a_half_closed_connection_is_open() {
        use FlowState::{Established, HalfClosed, MaybeClosed, Opening};
        let idle = |seconds| MaybeClosed { idle: Duration::from_secs(seconds) };
        let found = [Established, HalfClosed, idle(9), idle(10), Opening]
            .map(|state| flow("10.0.0.1:80", "10.0.1.1:8080", state).is_open_connection());
        assert_eq!(found, [true, true, true, false, false]);
    }

    #[test]
    fn a_flow_belongs_to_one_service_and_one_real_server() {
        let key = "-t 10.0.0.1:80".parse().unwrap();
        let found = [
            ("10.0.0.1:80", "10.0.1.1:8080"),
            ("10.0.0.1:443", "10.0.1.1:8080"),
            ("10.0.0.1:80", "10.0.1.1:8081"),
            ("10.0.0.1:80", "10.0.1.2:8080"),
        ]
        .map(|(destination, translated)| {
            let flow = flow(destination, translated, FlowState::Established);
            flow.is_of(key, None, true, at("10.0.1.1:8080"))
        });
        assert_eq!(found, [true, false, false, false]);
    }

    #[test]
    fn a_flow_of_a_firewall_mark_has_its_real_servers_port_unless_it_may_persist() {
        let key = Key::Fwmark { mark: 1, family: Family::Inet };
        let flow = flow("10.0.0.1:443", "10.0.1.1:443", FlowState::Established);
        let servers = ["10.0.1.1:443", "10.0.1.1:0", "10.0.1.1:80", "10.0.1.2:443"];
        let found = |may_persist| servers.map(|real| flow.is_of(key, None, may_persist, at(real)));
        assert_eq!(found(false), [true, true, false, false]);
        assert_eq!(found(true), [true, true, true, false]);
    }
}
