//! An operator's overrides of real servers, which take precedence over the configuration and the
//! health checks.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{SocketAddr, SocketAddrV6};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::check::FileCheck;
use crate::config::Config;
use crate::virtual_server::{Protocol, RealServer, ServerKey, Service, VirtualServer};

/// Identifies one real server of one virtual server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RealName {
    pub service: Service,
    pub protocol: Protocol,
    pub address: SocketAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Override {
    /// Send no new connections to the server; existing ones continue.
    Drain,
    /// Send no new connections to the server, and reset the existing ones.
    Reset,
    /// Treat the server as down.
    Disable,
    /// Use this weight instead of the weight from the configuration or the health checks.
    Weight(u16),
}

/// The active overrides, by real server.
pub type Overrides = BTreeMap<RealName, Override>;

impl Override {
    /// Whether this keeps new clients away from the server.
    #[must_use]
    pub fn takes_out_of_service(self) -> bool {
        matches!(self, Self::Drain | Self::Reset | Self::Disable | Self::Weight(0))
    }
}

impl RealServer {
    /// Whether an operator keeps new clients away from this server, by an override or by its weight.
    #[must_use]
    pub fn is_out_of_service(&self, overridden: Option<&Override>) -> bool {
        overridden.map_or(self.weight == 0, |overridden| overridden.takes_out_of_service())
    }
}

/// The virtual servers whose overrides differ between `before` and `now`. May contain duplicates.
pub fn overridden_since<'a>(
    now: &'a Overrides,
    before: &'a Overrides,
) -> impl Iterator<Item = ServerKey> {
    let all = before.keys().chain(now.keys());
    all.filter(|name| before.get(name) != now.get(name)).map(RealName::server)
}

impl RealName {
    /// The key range that covers all real servers of one virtual server in a sorted map.
    #[must_use]
    pub fn all_of((service, protocol): &ServerKey) -> RangeInclusive<Self> {
        let at = |address| Self { service: service.clone(), protocol: *protocol, address };
        let last = SocketAddrV6::new(u128::MAX.into(), u16::MAX, u32::MAX, u32::MAX);
        at(([0_u8; 4], 0).into())..=at(last.into())
    }

    /// The key of the virtual server.
    #[must_use]
    pub fn server(&self) -> ServerKey {
        (self.service.clone(), self.protocol)
    }

    #[must_use]
    pub fn new(server: &VirtualServer, address: SocketAddr) -> Self {
        let (service, protocol) = server.key();
        Self { service, protocol, address }
    }

    /// The name of the virtual server; see [`VirtualServer::name`].
    #[must_use]
    pub fn virtual_server(&self) -> String {
        self.service.name(self.protocol)
    }
}

impl VirtualServer {
    /// The name that `status` prints and `rs` accepts: `192.168.1.100:80`, `192.168.1.100:53/udp`,
    /// `fwmark 7`, `group web`.
    #[must_use]
    pub fn name(&self) -> String {
        let (service, protocol) = self.key();
        service.name(protocol)
    }
}

impl Config {
    /// The `FILE_CHECK`s of all real servers.
    pub fn file_checks(&self) -> impl Iterator<Item = &FileCheck> {
        // Every `FILE_CHECK` names a tracked file, so skip the search if no files are tracked.
        let servers = self.virtual_servers.iter().take_while(|_| !self.files.is_empty());
        let reals = servers.flat_map(|server| &server.real_servers);
        reals.flat_map(|real| &real.checks).filter_map(|check| check.kind.file())
    }

    /// Looks up a real server and its virtual server.
    #[must_use]
    pub fn real_server(&self, name: &RealName) -> Option<(&VirtualServer, &RealServer)> {
        let server = self.virtual_servers.get(&name.server())?;
        let real = server.real_servers.iter().find(|real| real.address == name.address)?;
        Some((server, real))
    }
}

impl Service {
    /// [`VirtualServer::name`] for a caller that has only the service and protocol.
    #[must_use]
    pub fn name(&self, protocol: Protocol) -> String {
        let name = match self {
            Self::Address(at) => at.to_string(),
            Self::Fwmark(_) | Self::Group(_) => self.to_string(),
        };
        match protocol {
            Protocol::Tcp => name,
            Protocol::Udp | Protocol::Sctp => format!("{name}/{}", protocol.name()),
        }
    }
}

impl fmt::Display for RealName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.address, self.virtual_server())
    }
}

impl fmt::Display for Override {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drain => f.write_str("drain"),
            Self::Reset => f.write_str("reset"),
            Self::Disable => f.write_str("disable"),
            Self::Weight(weight) => write!(f, "weight {weight}"),
        }
    }
}
