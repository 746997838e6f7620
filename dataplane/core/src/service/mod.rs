//! Virtual services: a lease holder's desired kernel table, and the requests that reconcile it.
//!
//! [`desired`] derives the table from the configuration, the leases and the health of real servers.
//! [`diff`] compares it with the kernel's table. Both work for IPVS and for nftables.

mod desired;
mod diff;
mod drain;
mod events;
mod fallback;
mod flow;
mod host_sysctl;
mod nft;
mod packet_rules;
mod port_lookups;
mod refusals;
mod removals;
mod replies;
mod source_nat;
mod sync;
mod takeovers;
mod timeouts;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use leasehold_model::{
    Family, Forward, GroupId, PortSet, Protocol, SchedulerFlags, ServiceMatch, VirtualServer,
};

pub use crate::health::{Finding, Findings, Health, Name, Verdict};
pub use desired::{Table, desired};
pub use diff::{Op, Put, amend, diff};
pub use drain::{Drains, Load, Loads, Traffic};
pub use events::{backup_table, event_table};
pub use fallback::{BarredInstances, Fallback};
pub use flow::{Flow, FlowState};
pub use host_sysctl::{SysctlChange, sysctl_change};
pub use nft::{
    Change, Contents, Ruleset, Tags, Unservable, client_set, counted_server, refused, reload_table,
    unservable,
};
pub(crate) use nft::{header, set};
pub use packet_rules::PacketRules;
pub use refusals::{closed_ports, closed_table, refusal_table};
pub use removals::{Expiry, Removals};
pub use replies::ReplyMonitor;
pub use sync::SyncPace;
pub use takeovers::Takeovers;
pub use timeouts::{SOURCE_PORT_RESTS_S, timeout_table};

/// The key by which the kernel identifies a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Address { protocol: Protocol, address: IpAddr, port: u16 },
    Fwmark { mark: u32, family: Family },
}

/// How a service chooses among its real servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The kernel's name for the scheduler. An actual service may use a scheduler that cannot be
    /// configured.
    pub scheduler: String,
    pub flags: SchedulerFlags,
    pub one_packet: bool,
    pub persistence: Option<Stickiness>,
}

/// Persistence: a returning client is sent to the same real server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stickiness {
    pub timeout_s: u32,
    /// Clients that share a prefix of this length count as one client.
    pub prefix: u8,
    pub engine: Option<String>,
}

/// A real server of one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server {
    pub address: SocketAddr,
    pub forward: Forward,
    pub weight: u32,
    pub upper: u32,
    pub lower: u32,
}

/// The desired state of a service on the lease holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The group whose lease covers this service.
    pub group: GroupId,
    /// The packets of a service whose key is a generated firewall mark.
    pub port_set: Option<PortSet>,
    pub settings: Settings,
    /// The real servers, in configuration order.
    pub servers: Vec<Server>,
    /// Those of `servers` that have weight 0.
    pub quiescent: BTreeMap<SocketAddr, Quiescent>,
    /// The VIP and port from which no refusal of a SYN may reach a client, because the client's
    /// repeated SYN will find another server.
    pub hides_refusals_at: Option<SocketAddr>,
    /// Its connections are learnt, and copied to the other directors.
    pub keeps_connections: bool,
    /// This director does not hold the lease, and only prepares for a takeover.
    pub is_standby: bool,
}

/// A real server that has weight 0, and so gets no new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quiescent {
    /// Its weight when it serves. A hash keeps that share for it, so that no other client moves.
    pub usual_weight: u32,
    /// It is neither drained nor inhibited. IPVS removes such a server where weight 0 would not keep
    /// new clients away, or where a sysctl that is needed to end its connections is off.
    pub is_removable: bool,
    pub ending: Ending,
}

/// Which of a quiescent server's connections must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Nothing,
    UdpFlows,
    /// The clients of its TCP connections are told.
    Everything,
}

impl Service {
    /// What a message calls the service with this key.
    #[must_use]
    pub fn name(&self, key: Key) -> String {
        key.name(self.port_set.as_ref())
    }

    /// Makes this a standby's service. Only the holder's checks may end connections or hide
    /// refusals.
    pub fn stand_by(&mut self) {
        self.quiescent.values_mut().for_each(|server| server.ending = Ending::Nothing);
        self.hides_refusals_at = None;
        self.is_standby = true;
    }

    /// The packets of the service with this key. `None` for an operator's firewall mark.
    #[must_use]
    pub fn ports(&self, key: Key) -> Option<PortSet> {
        match key {
            Key::Address { protocol, address, port } => {
                Some(PortSet::of_service(protocol, address, port))
            }
            Key::Fwmark { .. } => self.port_set.clone(),
        }
    }
}

/// The actual state of a service in the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Existing {
    pub settings: Settings,
    pub servers: Vec<ExistingServer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExistingServer {
    pub address: SocketAddr,
    /// `None`: a forwarding method that cannot be configured.
    pub forward: Option<Forward>,
    pub weight: u32,
    pub upper: u32,
    pub lower: u32,
    pub load: Load,
}

impl Key {
    #[must_use]
    pub fn new(at: ServiceMatch, server: &VirtualServer) -> Self {
        match at {
            ServiceMatch::Address { address, port } => match server.port_set_mark() {
                Some(mark) => Self::Fwmark { mark, family: Family::of(address) },
                None => Self::Address { protocol: server.protocol, address, port },
            },
            ServiceMatch::Fwmark { mark, family } => Self::Fwmark { mark, family },
        }
    }

    /// What a message calls the service with this key. The mark of a port set means nothing to an
    /// operator, so such a service is called by its first port and protocol, as `status` calls it.
    #[must_use]
    pub fn name(self, port_set: Option<&PortSet>) -> String {
        let first = port_set.and_then(|set| {
            let address = SocketAddr::new(set.address, set.ports.first()?.first);
            Some(leasehold_model::Service::Address(address).name(*set.protocols.first()?))
        });
        first.unwrap_or_else(|| self.to_string())
    }

    /// The protocols of the service with this key. An operator's firewall mark may stand for any.
    pub(crate) fn protocols<'a>(&'a self, port_set: Option<&'a PortSet>) -> &'a [Protocol] {
        match (self, port_set) {
            (Self::Address { protocol, .. }, _) => std::slice::from_ref(protocol),
            (Self::Fwmark { .. }, Some(ports)) => &ports.protocols,
            (Self::Fwmark { .. }, None) => &Protocol::ALL,
        }
    }

    /// Whether the service with this key is configured for SCTP.
    #[must_use]
    pub fn has_sctp(&self, port_set: Option<&PortSet>) -> bool {
        (port_set.is_some() || matches!(self, Self::Address { .. }))
            && self.protocols(port_set).contains(&Protocol::Sctp)
    }

    #[must_use]
    pub fn family(&self) -> Family {
        match self {
            Self::Address { address, .. } => Family::of(*address),
            Self::Fwmark { family, .. } => *family,
        }
    }
}

/// Formats the key as `ipvsadm` arguments.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address { protocol, address, port } => {
                let flag = match protocol {
                    Protocol::Tcp => "-t",
                    Protocol::Udp => "-u",
                    Protocol::Sctp => "--sctp-service",
                };
                write!(f, "{flag} {}", SocketAddr::new(*address, *port))
            }
            Self::Fwmark { mark, family: Family::Inet } => write!(f, "-f {mark}"),
            Self::Fwmark { mark, family: Family::Inet6 } => write!(f, "-f {mark} -6"),
        }
    }
}

impl std::str::FromStr for Key {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let address = |protocol, text: &str| {
            let at: SocketAddr = text.parse().map_err(drop)?;
            Ok(Self::Address { protocol, address: at.ip(), port: at.port() })
        };
        match words.as_slice() {
            ["-t", text] => address(Protocol::Tcp, text),
            ["-u", text] => address(Protocol::Udp, text),
            ["--sctp-service", text] => address(Protocol::Sctp, text),
            ["-f", mark] => {
                Ok(Self::Fwmark { mark: mark.parse().map_err(drop)?, family: Family::Inet })
            }
            ["-f", mark, "-6"] => {
                Ok(Self::Fwmark { mark: mark.parse().map_err(drop)?, family: Family::Inet6 })
            }
            _ => Err(()),
        }
    }
}

impl ExistingServer {
    /// Whether this server matches `wanted` in every setting.
    #[must_use]
    pub fn is(&self, wanted: &Server) -> bool {
        let Server { address, forward, weight, upper, lower } = *wanted;
        (self.address, self.forward) == (address, Some(forward))
            && (self.weight, self.upper, self.lower) == (weight, upper, lower)
    }
}
