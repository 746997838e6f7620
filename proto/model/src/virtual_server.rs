//! Virtual servers, as in LVS and keepalived: a service, a scheduler and real servers.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Deserializer, Serialize};

use crate::check::Check;
use crate::config::{is_default, is_yes, yes};
use crate::end_connections::EndConnections;
use crate::pool_check::PoolCheck;
use crate::port_set::PortRange;
use crate::scheduler::{Scheduler, SchedulerFlags};
use crate::sorted::Keyed;
use crate::source_nat::SourceNat;

/// Identifies a virtual server; see [`VirtualServer::key`].
pub type ServerKey = (Service, Protocol);

/// A service that clients reach under a VIP, and the real servers behind it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VirtualServer {
    pub service: Service,
    /// Ignored for firewall marks, including those in a group.
    #[serde(default)]
    pub protocol: Protocol,
    /// See [`Self::port_set`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_ports: Vec<PortRange>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_protocols: Vec<Protocol>,
    /// The instance whose holder serves this virtual server. Default: the instance that has the
    /// address, or the only instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    #[serde(default)]
    pub lb_algo: Scheduler,
    /// The default forwarding method of the real servers.
    #[serde(default)]
    pub lb_kind: Forward,
    /// With NAT, real servers see this address in place of the client's.
    #[serde(default, skip_serializing_if = "is_default")]
    pub source_nat: SourceNat,
    #[serde(default, skip_serializing_if = "SchedulerFlags::is_none")]
    pub flags: SchedulerFlags,
    /// One-packet scheduling: each datagram is scheduled separately. UDP only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ops: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistence: Option<Persistence>,
    /// The check of all real servers, beside any checks of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<Box<PoolCheck>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub end_connections: EndConnections,
    /// The holder copies the connections to the other directors, so that they outlive it.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub keep_connections: bool,
    /// The default `Host` header of HTTP checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtualhost: Option<String>,
    /// A real server counts as down until it has passed a check.
    #[serde(default, skip_serializing_if = "is_default")]
    pub alpha: bool,
    /// Also run `notify_down` and `quorum_down` when a director stops serving the virtual server.
    #[serde(default, skip_serializing_if = "is_default")]
    pub omega: bool,
    /// A real server that fails keeps its entry even where weight 0 does not keep clients away.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inhibit_on_failure: bool,
    /// The total weight of healthy real servers that the service needs; 1 or more.
    #[serde(default = "default_one", skip_serializing_if = "is_one")]
    pub quorum: u32,
    /// The quorum is gained at `quorum + hysteresis` and lost below `quorum - hysteresis`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hysteresis: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_up: Option<Box<Script>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_down: Option<Box<Script>>,
    /// Pause the health checks on directors that do not hold the VIP.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ha_suspend: bool,
    /// Mail when the quorum is gained or lost. Default: [`crate::Alerts::smtp_alert_checker`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smtp_alert: Option<bool>,
    /// Keeps flapping real servers down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub damping: Option<Damping>,
    /// Serves in place of all real servers while the quorum is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sorry_server: Option<SorryServer>,
    /// The real servers, in the order of the configuration file. The kernel gets them in this
    /// order.
    #[serde(rename = "real_server", deserialize_with = "exact")]
    pub real_servers: Vec<RealServer>,
}

/// Flap damping: keeps a real server down if it fails too often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Damping {
    /// The number of up-to-down transitions tolerated within `window_ms`; 1 or more.
    pub flaps: u32,
    pub window_ms: u32,
    /// The minimum time that a damped server stays down after its last failure.
    pub hold_ms: u32,
}

/// Selects the packets that belong to a virtual server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    /// Port 0 matches every port, and requires persistence.
    Address(SocketAddr),
    Fwmark(Fwmark),
    /// A `virtual_server_group`, by its name.
    Group(String),
}

/// Packets that the firewall marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fwmark {
    /// 1 or more.
    pub mark: u32,
    pub family: Family,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Family {
    #[default]
    Inet,
    Inet6,
}

/// Addresses and firewall marks that share one virtual server's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VirtualServerGroup {
    /// The entries, in the order of the configuration file.
    pub entries: Vec<GroupEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupEntry {
    /// From the first address to the last, both included.
    Range {
        first: IpAddr,
        last: IpAddr,
        port: u16,
    },
    Fwmark(Fwmark),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

/// The forwarding method.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Forward {
    #[default]
    Nat,
    Dr,
    Tun(Tunnel),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tunnel {
    pub kind: TunnelKind,
    pub checksum: TunnelChecksum,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TunnelKind {
    #[default]
    Ipip,
    Gue {
        port: u16,
    },
    Gre,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TunnelChecksum {
    #[default]
    Nocsum,
    Csum,
    Remcsum,
}

/// Session affinity: a returning client goes to the same real server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Persistence {
    /// How long the affinity outlasts the client's last connection, in seconds; 1 or more.
    pub timeout_s: u32,
    /// Clients that share a prefix of this length count as one client. Default: each address is a
    /// separate client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granularity: Option<u8>,
    /// `sip` keys the affinity on the SIP Call-ID instead of the client's address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SorryServer {
    pub address: SocketAddr,
    /// The forwarding method. Default: that of the virtual server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lb_kind: Option<Forward>,
    /// Keep the sorry server in the kernel's table, with weight 0, while it is not needed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inhibit: bool,
    /// Set only by [`crate::Config::masquerade_to`], and never stored.
    #[serde(skip)]
    pub is_director: bool,
}

/// A command line, and the user and group to run it as.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Script {
    pub command: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RealServer {
    /// With port 0, packets keep the destination port that the client used.
    pub address: SocketAddr,
    /// 0 to 65535. A server with weight 0 gets no new connections.
    #[serde(default = "default_one", skip_serializing_if = "is_one")]
    pub weight: u16,
    /// The forwarding method. Default: that of the virtual server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lb_kind: Option<Forward>,
    /// Masquerade, whatever the virtual server's setting is.
    #[serde(default, skip_serializing_if = "is_default")]
    pub source_nat: bool,
    /// Above this number of connections the server gets no new ones; 0: no limit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub uthreshold: u32,
    /// Below this number the server gets new connections again; 0: three quarters of `uthreshold`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lthreshold: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub inhibit_on_failure: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub alpha: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtualhost: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify_up: Option<Box<Script>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify_down: Option<Box<Script>>,
    /// Mail when the server goes up or down. Default: [`crate::Alerts::smtp_alert_checker`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smtp_alert: Option<bool>,
    /// The server is up if all checks pass, or if it has none.
    #[serde(default, rename = "check", skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "exact")]
    pub checks: Vec<Check>,
}

// The history can hold hundreds of thousands of servers, so large and rare settings are boxed.
const _: () = assert!(size_of::<RealServer>() <= 128 && size_of::<VirtualServer>() <= 344);

impl Protocol {
    pub const ALL: [Self; 3] = [Self::Tcp, Self::Udp, Self::Sctp];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

impl Family {
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Inet } else { Self::Inet6 }
    }

    /// The prefix length of a single address.
    #[must_use]
    pub fn longest_prefix(self) -> u8 {
        if self == Self::Inet { 32 } else { 128 }
    }
}

impl SorryServer {
    /// A sorry server with default settings.
    #[must_use]
    pub fn new(address: SocketAddr) -> Self {
        Self { address, lb_kind: None, inhibit: false, is_director: false }
    }
}

impl RealServer {
    /// A real server with weight 1 and no checks.
    #[must_use]
    pub fn new(address: SocketAddr) -> Self {
        Self {
            address,
            weight: 1,
            lb_kind: None,
            source_nat: false,
            uthreshold: 0,
            lthreshold: 0,
            inhibit_on_failure: false,
            alpha: false,
            virtualhost: None,
            notify_up: None,
            notify_down: None,
            smtp_alert: None,
            checks: Vec::new(),
        }
    }
}

impl VirtualServer {
    /// A virtual server with default settings.
    #[must_use]
    pub fn new(service: Service, protocol: Protocol) -> Self {
        Self {
            service,
            protocol,
            extra_ports: Vec::new(),
            extra_protocols: Vec::new(),
            instance: None,
            lb_algo: Scheduler::default(),
            lb_kind: Forward::default(),
            source_nat: SourceNat::Off,
            flags: SchedulerFlags::default(),
            ops: false,
            persistence: None,
            check: None,
            end_connections: EndConnections::default(),
            keep_connections: true,
            virtualhost: None,
            alpha: false,
            omega: false,
            inhibit_on_failure: false,
            quorum: 1,
            hysteresis: 0,
            quorum_up: None,
            quorum_down: None,
            ha_suspend: false,
            smtp_alert: None,
            damping: None,
            sorry_server: None,
            real_servers: Vec::new(),
        }
    }

    /// The unique key of a virtual server. A firewall mark has no protocol and always uses TCP
    /// here.
    #[must_use]
    pub fn key(&self) -> ServerKey {
        let protocol = match self.service {
            Service::Fwmark(_) => Protocol::Tcp,
            Service::Address(_) | Service::Group(_) => self.protocol,
        };
        (self.service.clone(), protocol)
    }

    /// This virtual server without its real servers.
    #[must_use]
    pub fn settings(&self) -> Self {
        Self { real_servers: Vec::new(), ..self.clone() }
    }
}

impl Keyed for VirtualServer {
    type Key = ServerKey;

    fn key(&self) -> ServerKey {
        self.key()
    }
}

/// The arguments of `virtual_server` in keepalived.conf.
impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "{} {}", address.ip(), address.port()),
            Self::Fwmark(Fwmark { mark, family: Family::Inet }) => write!(f, "fwmark {mark}"),
            Self::Fwmark(Fwmark { mark, family: Family::Inet6 }) => {
                write!(f, "fwmark {mark} inet6")
            }
            Self::Group(name) => write!(f, "group {name}"),
        }
    }
}

/// Deserializes a list without spare capacity. Most lists have one or two large items, and a `Vec`
/// would allocate space for four.
fn exact<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    Box::<[T]>::deserialize(from).map(Vec::from)
}

pub(crate) fn default_one<T: From<u8>>() -> T {
    T::from(1)
}
// serde's `skip_serializing_if` passes a reference.
pub(crate) fn is_one<T: From<u8> + PartialEq>(value: &T) -> bool {
    *value == T::from(1)
}
