//! Cluster-wide load balancing settings.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::config::is_default;

/// The kernel subsystem that forwards packets to real servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dataplane {
    /// IPVS if the kernel has it, otherwise nftables.
    #[default]
    Auto,
    Ipvs,
    Nftables,
}

/// keepalived's `lvs_sync_daemon`, which Leasehold stores and ignores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SyncDaemon {
    pub interface: String,
    /// Names that replace `interface`, by director name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub interface_at: BTreeMap<String, String>,
    /// The instance whose holder sends its connections. Default: the holder of any instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The sync id; receivers ignore messages with another id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub id: u8,
    /// The maximum message size in bytes. Default: derived from the interface's MTU.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maxlen: Option<u16>,
    /// Default: 8848.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u8>,
    /// Default: 224.0.0.81.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<IpAddr>,
}

impl SyncDaemon {
    /// The settings as `director` uses them.
    #[must_use]
    pub fn at(&self, director: &str) -> Self {
        let interface = self.interface_at.get(director).unwrap_or(&self.interface).clone();
        Self { interface, interface_at: BTreeMap::new(), ..self.clone() }
    }
}

/// The IPVS idle timeouts in seconds (`lvs_timeouts`). `None` keeps the kernel's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LvsTimeouts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp: Option<u32>,
    /// The timeout of a TCP connection after a FIN.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcpfin: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub udp: Option<u32>,
}
