//! How an instance announces itself: VRRP adverts and gratuitous ARP.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::AuthHmac;
use crate::config::is_default;

/// The priority of an address owner (RFC 9568, 5.2.4). Tracking does not change it.
pub const OWNER: u8 = 255;

/// The VRRP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VrrpVersion {
    /// RFC 3768: IPv4 and whole seconds.
    V2,
    /// RFC 9568: both families, and hundredths of a second.
    V3,
}

/// How an instance sends VRRP adverts, and how it reacts to those from outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Adverts {
    /// Default: the global `vrrp_version`, or 2. IPv6 or a fractional interval forces 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<VrrpVersion>,
    /// Default: the global multicast group of the address family.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mcast_dst_ip: Option<IpAddr>,
    /// If not empty, adverts are unicast to these addresses. The sender skips its own address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unicast_peer: Vec<IpAddr>,
    /// Default: 255 (RFC 9568, 5.1.1.3).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unicast_ttl: Option<u8>,
    /// The checksum of VRRPv3 over IPv4 leaves out the pseudo-header.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub v3_checksum_as_v2: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub foreign_master: ForeignMaster,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_hmac: Option<AuthHmac>,
}

/// The reaction to a VRRP router outside the cluster that uses the instance's VRID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ForeignMaster {
    /// Warn, and keep the instance.
    #[default]
    Warn,
    /// Act like a VRRP router: give up the instance while a master of higher priority is heard.
    Yield,
}

/// When gratuitous ARP and unsolicited neighbour advertisements are sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Garp {
    /// Seconds from the takeover to the second burst; 0 disables the second burst.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_delay_s: Option<u32>,
    /// The number of announcements of each address in a burst.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_repeat: Option<u32>,
    /// Seconds between the holder's periodic announcements; 0 disables them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_refresh_s: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_refresh_repeat: Option<u32>,
    /// Seconds from an advert of lower priority to the second burst.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lower_prio_delay_s: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lower_prio_repeat: Option<u32>,
}

impl Garp {
    /// Fills the unset fields from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            master_delay_s: self.master_delay_s.or(other.master_delay_s),
            master_repeat: self.master_repeat.or(other.master_repeat),
            master_refresh_s: self.master_refresh_s.or(other.master_refresh_s),
            master_refresh_repeat: self.master_refresh_repeat.or(other.master_refresh_repeat),
            lower_prio_delay_s: self.lower_prio_delay_s.or(other.lower_prio_delay_s),
            lower_prio_repeat: self.lower_prio_repeat.or(other.lower_prio_repeat),
        }
    }
}

/// A MAC address that moves with the VIPs: 00:00:5e:00:01:VRID, or :02: for IPv6 (RFC 9568, 7.3).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Vmac {
    /// The macvlan's name. Default: `vrrp.VRID`, or `vrrp6.VRID` for IPv6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Send adverts from the underlying interface, with that interface's MAC address.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub xmit_base: bool,
}
