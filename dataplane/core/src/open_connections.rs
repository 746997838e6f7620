//! Decides which entries of the kernel's tables are open connections of a real server.
//!
//! The kernel's own count of active connections leaves out the half-closed ones, which may still
//! carry a whole reply. UDP flows have no end to wait for, and do not count.

use std::net::SocketAddr;
use std::time::Duration;

use leasehold_model::{PortSet, Protocol, ServiceMatch};

/// How long a connection counts after its last packet, if it may be closed already.
const QUIET_FOR: Duration = Duration::from_secs(10);

/// How far a TCP connection has come, as the director sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Established,
    HalfClosed,
    /// With DR and TUN, a director sees only the client's FIN.
    MaybeClosed {
        idle: Duration,
    },
    /// Closed, or not yet established.
    Other,
}

#[derive(Clone, Copy, Debug)]
pub struct TcpEntry {
    /// Where the client sends to.
    pub service: SocketAddr,
    pub real: SocketAddr,
    pub phase: Phase,
}

/// One real server of one virtual server.
#[derive(Clone, Debug)]
pub struct Destination {
    pub matches: Vec<ServiceMatch>,
    /// Replaces the ports of `matches`.
    pub port_set: Option<PortSet>,
    /// Port 0 stands for any port.
    pub real: SocketAddr,
}

impl Destination {
    /// Whether `entry` is an open connection to this real server.
    #[must_use]
    pub fn is_kept_busy_by(&self, entry: &TcpEntry) -> bool {
        let is_open = match entry.phase {
            Phase::Established | Phase::HalfClosed => true,
            Phase::MaybeClosed { idle } => idle < QUIET_FOR,
            Phase::Other => false,
        };
        let is_for = |found: &ServiceMatch| match (found, &self.port_set) {
            (_, Some(set)) => set.contains(Protocol::Tcp, entry.service),
            (ServiceMatch::Address { address, port }, None) => {
                covers((*address, *port).into(), entry.service)
            }
            // The tables do not show a connection's mark.
            (ServiceMatch::Fwmark { .. }, None) => true,
        };
        is_open && covers(self.real, entry.real) && self.matches.iter().any(is_for)
    }
}

fn covers(configured: SocketAddr, found: SocketAddr) -> bool {
    configured.ip() == found.ip() && [0, found.port()].contains(&configured.port())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::at;

    fn counts(service: &str, real: &str, phase: Phase) -> bool {
        let matches = vec![ServiceMatch::Address { address: [10, 0, 0, 1].into(), port: 80 }];
        let destination = Destination { matches, port_set: None, real: at("10.0.1.1:8080") };
        destination.is_kept_busy_by(&TcpEntry { service: at(service), real: at(real), phase })
    }

    #[test]
    fn a_half_closed_connection_is_open() {
        let idle = |seconds| Phase::MaybeClosed { idle: Duration::from_secs(seconds) };
        let phases = [Phase::Established, Phase::HalfClosed, idle(9), idle(10), Phase::Other];
        let found = phases.map(|phase| counts("10.0.0.1:80", "10.0.1.1:8080", phase));
        assert_eq!(found, [true, true, true, false, false]);
    }

    #[test]
    fn connections_of_other_servers_do_not_count() {
        assert!(!counts("10.0.0.1:443", "10.0.1.1:8080", Phase::Established));
        assert!(!counts("10.0.0.1:80", "10.0.1.1:8081", Phase::Established));
        assert!(!counts("10.0.0.1:80", "10.0.1.2:8080", Phase::Established));
    }
}
