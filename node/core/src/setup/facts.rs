//! What a survey finds on a host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use leasehold_model::{Config, Network, Role};
use leasehold_node_config::cluster_file::ListedMember;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug)]
pub struct Host {
    /// What ssh was given. Messages call the host by it.
    pub destination: String,
    /// The name that the operator chose.
    pub name: Option<String>,
    /// A finished cluster file overrides this.
    pub role: Role,
    pub facts: HostFacts,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HostFacts {
    pub hostname: String,
    /// In the kernel's order.
    pub addresses: Vec<HostAddress>,
    /// The address at which ssh reached the host.
    pub ssh_address: Option<IpAddr>,
    /// The members' addresses, as the known cluster files list them, that resolve to this host.
    pub listed_addresses: BTreeSet<String>,
    pub interfaces: BTreeSet<String>,
    pub macs: BTreeSet<String>,
    /// The virtual routers whose adverts it has heard.
    pub vrids: BTreeSet<u8>,
    pub installation: Installation,
    pub firewall: Option<Firewall>,
    /// Why the host cannot be a director.
    pub director_obstacle: Option<String>,
    pub witness_obstacle: Option<String>,
    pub director: UnitFacts,
    /// By the instance of the witness's unit.
    pub witnesses: BTreeMap<String, UnitFacts>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAddress {
    pub interface: String,
    pub address: IpAddr,
    pub prefix: u8,
    /// Whether it is global, primary, lasting, and on a link that is up.
    pub suits_member: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Installation {
    #[default]
    Missing,
    WithoutUnits,
    Complete,
}

/// A running firewall that can keep a new rule over a reboot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Firewall {
    Firewalld,
    Ufw,
}

/// What belongs to one systemd unit: the director's, or a witness's.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UnitFacts {
    /// The text of its cluster file.
    pub file: Option<String>,
    pub secret: Option<SecretFacts>,
    pub membership: Option<Membership>,
    pub is_enabled: bool,
    pub is_active: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretFacts {
    /// The same for the directors' secret and the witnesses' secret that is derived from it.
    pub fingerprint: u64,
    pub is_directors: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Membership {
    pub cluster: String,
    /// host:port.
    pub listen: String,
    /// What the cluster runs or rehearses, if this member knows of a configuration.
    pub config: Option<Config>,
}

impl HostAddress {
    #[must_use]
    pub fn network(&self) -> Network {
        Network::of(self.address, self.prefix)
    }
}

impl HostFacts {
    #[must_use]
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|own| own.address == address)
    }

    pub(super) fn is_listed_as(&self, member: &ListedMember) -> bool {
        let socket = member.address.parse::<SocketAddr>();
        socket.is_ok_and(|socket| self.has_address(socket.ip()))
            || self.listed_addresses.contains(&member.address)
    }
}

impl Firewall {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Firewalld => "firewalld",
            Self::Ufw => "ufw",
        }
    }
}
