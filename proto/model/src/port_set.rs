//! Virtual servers with several ports or protocols.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::virtual_server::{Protocol, Service, VirtualServer};

/// The ports from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

/// The packets to any of these ports, in any of these protocols. The kernel balances them as one
/// service, so persistence spans all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortSet {
    pub address: IpAddr,
    pub protocols: Vec<Protocol>,
    pub ports: Vec<PortRange>,
}

impl PortSet {
    /// The packets of a service with a single port. Port 0 stands for all ports.
    #[must_use]
    pub fn of_service(protocol: Protocol, address: IpAddr, port: u16) -> Self {
        let ports = if port == 0 { PortRange { first: 1, last: u16::MAX } } else { port.into() };
        Self { address, protocols: vec![protocol], ports: vec![ports] }
    }

    #[must_use]
    pub fn contains(&self, protocol: Protocol, destination: SocketAddr) -> bool {
        self.address == destination.ip()
            && self.protocols.contains(&protocol)
            && self
                .ports
                .iter()
                .any(|range| (range.first..=range.last).contains(&destination.port()))
    }
}

impl VirtualServer {
    #[must_use]
    pub fn has_port_set(&self) -> bool {
        !self.extra_ports.is_empty() || !self.extra_protocols.is_empty()
    }

    /// `None` without `extra_ports` and `extra_protocols`.
    #[must_use]
    pub fn port_set(&self) -> Option<PortSet> {
        let Service::Address(first) = self.service else { return None };
        self.has_port_set().then(|| PortSet {
            address: first.ip(),
            protocols: [&[self.protocol], &*self.extra_protocols].concat(),
            ports: [&[first.port().into()], &*self.extra_ports].concat(),
        })
    }

    /// The firewall mark by which IPVS knows the port set. Synced connections carry it, so it is the
    /// same on every director and in every version: a hash of the name. It is above the marks that
    /// people choose, and below 2³¹, which `ipvsadm` shows as negative.
    #[must_use]
    pub fn port_set_mark(&self) -> Option<u32> {
        self.has_port_set().then(|| crate::fnv1a(&self.name()) >> 2 | 1 << 30)
    }

    /// A real server's address in the kernel's table, where port 0 keeps each packet's port.
    #[must_use]
    pub fn destination(&self, real_server: SocketAddr) -> SocketAddr {
        if self.has_port_set() { (real_server.ip(), 0).into() } else { real_server }
    }
}

impl From<u16> for PortRange {
    fn from(port: u16) -> Self {
        Self { first: port, last: port }
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last } = self;
        if first == last { write!(f, "{first}") } else { write!(f, "{first}-{last}") }
    }
}
