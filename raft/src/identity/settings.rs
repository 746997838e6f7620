//! `node.json`: the settings that a node needs before it has read its log.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use leasehold_raft_core::model::{NodeId, Role};
use serde::{Deserialize, Serialize};

use super::{Error, names};

/// The format that this version writes, and the newest that it reads.
pub(super) const FORMAT: u64 = 1;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    pub(super) format: u64,
    pub cluster: String,
    pub node: NodeId,
    pub name: String,
    /// host:port, where the node listens. Its peers reach it there, unless `advertise` is set.
    pub listen: String,
    /// Further addresses to listen on, which the peers use if the first fails.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also_listen: Vec<String>,
    /// The address at which the peers reach `listen`, if the node is behind NAT.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    pub role: Role,
    /// The cluster's timing, as JSON that this module does not interpret.
    #[serde(default)]
    pub timing: serde_json::Value,
    /// Identifies the daemon's latest start on this directory; 0 before the first.
    #[serde(default)]
    pub incarnation: u64,
    /// The peers to contact after a start. This list may be out of date; the log is authoritative.
    #[serde(default)]
    pub peers: Vec<KnownPeer>,
    /// The operator's overrides of members' addresses in the log. Omitted when empty, so that
    /// versions without this field can read the file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moved: Vec<Moved>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownPeer {
    pub id: NodeId,
    pub name: String,
    pub address: String,
}

/// An address override: the member is dialled at `to` as long as the log has `from`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    pub id: NodeId,
    pub from: String,
    pub to: String,
}

/// The addresses of a new node. The fields are those of [`Settings`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    pub listen: String,
    pub also_listen: Vec<String>,
    pub advertise: Option<String>,
}

impl From<&str> for Addresses {
    fn from(listen: &str) -> Self {
        Self { listen: listen.to_owned(), ..Self::default() }
    }
}

impl Addresses {
    /// The address that the cluster records for the node.
    #[must_use]
    pub fn public(&self) -> &str {
        self.advertise.as_ref().unwrap_or(&self.listen)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let mut seen = BTreeSet::new();
        for address in [&self.listen].into_iter().chain(&self.also_listen) {
            check_address(address)?;
            if !seen.insert(address) {
                return Err(Error::Address { address: address.clone(), why: "it is given twice" });
            }
        }
        self.advertise.as_deref().map_or(Ok(()), check_address)
    }
}

#[derive(Deserialize)]
struct Format {
    format: u64,
}

impl Settings {
    /// The settings of a member that has never started, and knows no peer and no timing.
    pub(super) fn new(
        cluster: &str,
        node: NodeId,
        name: &str,
        role: Role,
        addresses: Addresses,
    ) -> Self {
        Self {
            format: FORMAT,
            cluster: cluster.to_owned(),
            node,
            name: name.to_owned(),
            listen: addresses.listen,
            also_listen: addresses.also_listen,
            advertise: addresses.advertise,
            role,
            timing: serde_json::Value::Null,
            incarnation: 0,
            peers: Vec::new(),
            moved: Vec::new(),
        }
    }

    #[must_use]
    pub fn addresses(&self) -> Addresses {
        let Self { listen, also_listen, advertise, .. } = self.clone();
        Addresses { listen, also_listen, advertise }
    }

    /// The address that the cluster records for this node.
    #[must_use]
    pub fn address(&self) -> &str {
        self.advertise.as_ref().unwrap_or(&self.listen)
    }

    /// Changes the address that the cluster records. A node behind NAT keeps its listen address.
    pub fn set_address(&mut self, address: String) {
        self.also_listen.retain(|spare| *spare != address);
        *self.advertise.as_mut().unwrap_or(&mut self.listen) = address;
    }

    pub(super) fn parse(text: &str, path: &Path) -> Result<Self, Error> {
        let Format { format } =
            serde_json::from_str(text).map_err(|error| Error::damaged(path, error))?;
        if format != FORMAT {
            let path = path.to_owned();
            return Err(Error::FutureFormat { path, found: format, known: FORMAT });
        }
        serde_json::from_str(text).map_err(|error| Error::damaged(path, error))
    }

    /// Checks the values, beyond what parsing checks.
    pub(super) fn check(&self) -> Result<(), String> {
        if !names::is_cluster(&self.cluster) {
            return Err(format!("`{}` is not a valid cluster id", self.cluster));
        }
        if self.node == NodeId(0) {
            return Err("0 is not a valid member id".to_owned());
        }
        check_name(&self.name).map_err(|error| error.to_string())?;
        self.addresses().check().map_err(|error| error.to_string())
    }

    pub(super) fn to_text(&self) -> String {
        let mut text =
            serde_json::to_string_pretty(self).expect("strings, numbers and JSON are JSON");
        text.push('\n');
        text
    }
}

/// Validates a node's name, which must be usable as one word in commands, the configuration and
/// logs.
pub fn check_name(name: &str) -> Result<(), Error> {
    let fits = (1..=63).contains(&name.len())
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if fits {
        return Ok(());
    }
    let rule = "1 to 63 letters, digits, `-`, `_` or `.`, starting with a letter or digit";
    Err(Error::Name { what: "member", name: name.to_owned(), rule })
}

/// Validates a listen address. Peers dial the same address, so it must not be a wildcard.
pub fn check_address(address: &str) -> Result<(), Error> {
    let refuse = |why| Err(Error::Address { address: address.to_owned(), why });
    let Some((host, port)) = address.rsplit_once(':') else {
        return refuse("it has no port");
    };
    if !port.parse::<u16>().is_ok_and(|port| port > 0) {
        return refuse("its port is not a number from 1 to 65535");
    }
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if bare.is_none() && host.contains(':') {
        return refuse("an IPv6 address must be in brackets");
    }
    if let Ok(ip) = bare.unwrap_or(host).parse::<IpAddr>() {
        return if ip.is_unspecified() {
            refuse("other members cannot connect to a wildcard address")
        } else {
            Ok(())
        };
    }
    let word = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if bare.is_some() || host.is_empty() || !host.chars().all(word) {
        return refuse("its host is neither an IP address nor a host name");
    }
    Ok(())
}
