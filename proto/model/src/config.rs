//! The cluster configuration that Raft replicates, validated and typed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::client_check::ClientCheck;
use crate::cloud::Cloud;
use crate::endpoint::TrackEndpoint;
use crate::load::{Dataplane, LvsTimeouts, SyncDaemon};
use crate::notify::{Alerts, Notify};
use crate::route::{Route, Rule};
use crate::sorted::Sorted;
use crate::track::{SyncGroup, TrackFile, TrackProcess, TrackScript, Tracking};
use crate::virtual_server::{Family, VirtualServer, VirtualServerGroup};
use crate::vrrp::{Adverts, Garp, Vmac, VrrpVersion};
use crate::zoned::Zoned;

/// The whole configuration. It is canonical: two configurations that mean the same are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    pub global: Global,
    /// By instance name.
    #[serde(rename = "instance", skip_serializing_if = "BTreeMap::is_empty")]
    pub instances: BTreeMap<String, Instance>,
    /// By name.
    #[serde(rename = "sync_group", skip_serializing_if = "BTreeMap::is_empty")]
    pub sync_groups: BTreeMap<String, SyncGroup>,
    /// By name.
    #[serde(rename = "script", skip_serializing_if = "BTreeMap::is_empty")]
    pub scripts: BTreeMap<String, TrackScript>,
    /// By name.
    #[serde(rename = "endpoint", skip_serializing_if = "BTreeMap::is_empty")]
    pub endpoints: BTreeMap<String, TrackEndpoint>,
    /// By name.
    #[serde(rename = "process", skip_serializing_if = "BTreeMap::is_empty")]
    pub processes: BTreeMap<String, TrackProcess>,
    /// By name.
    #[serde(rename = "file", skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, TrackFile>,
    /// By group name.
    #[serde(rename = "virtual_server_group", skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<String, VirtualServerGroup>,
    /// Sorted by [`VirtualServer::key`], which is unique.
    #[serde(rename = "virtual_server", skip_serializing_if = "Sorted::is_empty")]
    pub virtual_servers: Sorted<VirtualServer>,
}

/// Cluster-wide settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Global {
    /// What alerts call the cluster. Default: its first VIP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    /// keepalived's `router_id`, per director: a name for humans, in logs and mail.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub router_id: BTreeMap<String, String>,
    /// The multicast group of IPv4 adverts. Default: 224.0.0.18 (RFC 9568, 5.1.1.2).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vrrp_mcast_group4: Option<Ipv4Addr>,
    /// The multicast group of IPv6 adverts. Default: ff02::12 (RFC 9568, 5.1.2.2).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vrrp_mcast_group6: Option<Ipv6Addr>,
    /// The default VRRP version of instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vrrp_version: Option<VrrpVersion>,
    /// The default gratuitous ARP settings of instances.
    #[serde(skip_serializing_if = "is_default")]
    pub garp: Garp,
    /// The pause between gratuitous ARP messages on one interface, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub garp_interval_us: Option<u32>,
    /// The pause between IPv6 neighbour advertisements on one interface, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gna_interval_us: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub alerts: Alerts,
    #[serde(skip_serializing_if = "is_default")]
    pub dataplane: Dataplane,
    /// It has no effect. It is kept so that a configuration can go back to keepalived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lvs_sync_daemon: Option<SyncDaemon>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lvs_timeouts: Option<LvsTimeouts>,
    /// How long a real server keeps its connections after it is removed from the configuration, in
    /// milliseconds. Default: a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain_timeout_ms: Option<u32>,
    /// Whether a new holder tickles the former holder's clients. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tickle: Option<bool>,
    /// Whether the holder may switch on the IPVS sysctl of this name. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_nodest_conn: Option<bool>,
    /// Whether directors may raise conntrack's limit and buckets. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub raise_conntrack_max: Option<bool>,
    /// VIPs behind the BPF fence get a lifetime that needs no renewal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub long_vip_lifetime: bool,
}

/// A virtual router: one VRID, one interface and the VIPs that move together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Instance {
    /// 1 to 255 (RFC 9568, 5.2.3).
    pub virtual_router_id: u8,
    /// The interface that the VIPs are bound to, unless a VIP or a director overrides it.
    pub interface: String,
    /// Every eligible director serves the VIPs at the same time, each under its own lease.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// The priority, 1 to 254, of directors that have no priority of their own. If `None`, such
    /// directors are spares, which rank below every director with a priority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Time between adverts, in milliseconds: 10 to 40950 for VRRPv3 (RFC 9568, 5.2.7), whole
    /// seconds for VRRPv2.
    #[serde(default = "advert_int_ms", skip_serializing_if = "is_default_advert_int_ms")]
    pub advert_int_ms: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<Auth>,
    /// Whether a director of higher priority takes the instance from a healthy holder.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub preempt: bool,
    /// How long a director of higher priority must have been eligible before it preempts, in
    /// milliseconds, 0 to 1000000.
    #[serde(default, skip_serializing_if = "is_default")]
    pub preempt_delay_ms: u32,
    /// Whether the instance may move between directors of equal priority, to even out their leases.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub rebalance: bool,
    /// The VIPs, in the order of the configuration file. The first is the primary address. May be
    /// empty.
    pub virtual_ipaddress: Vec<Vip>,
    /// VIPs that are not listed in adverts. They may be IPv4 or IPv6.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub virtual_ipaddress_excluded: Vec<Vip>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub virtual_routes: Vec<Route>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub virtual_rules: Vec<Rule>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub adverts: Adverts,
    #[serde(default, skip_serializing_if = "is_default")]
    pub garp: Garp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub use_vmac: Option<Vmac>,
    #[serde(default, skip_serializing_if = "Tracking::is_empty")]
    pub tracking: Tracking,
    /// The tracked scripts and endpoints without a weight are meant to pass on one director only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follow_role: bool,
    /// Do not treat it as a fault when the instance's own interface is down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dont_track_primary: bool,
    /// Gateways on the instance's interface. A director that reaches no gateway does not hold the
    /// instance, unless the other directors reach no gateway either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub track_gateway: Vec<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_check: Option<ClientCheck>,
    /// Whether the other members ping the VIPs.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub client_ping: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub notify: Notify,
    /// `notify_master` is repeated until it succeeds, because clients depend on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retry_notify_master: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud: Option<Box<Cloud>>,
    /// Per-director overrides, by director name.
    #[serde(default, rename = "director", skip_serializing_if = "BTreeMap::is_empty")]
    pub directors: BTreeMap<String, Candidate>,
}

/// One director's overrides of an instance's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Candidate {
    /// This director never holds the instance, or any other instance of its sync group.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub never_holds: bool,
    /// 1 to 255. Default: the instance's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// This director's name for the instance's interface. Default: the instance's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// This director's names for the instance's other interfaces, by the name in the instance.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub interface_names: BTreeMap<String, String>,
    /// The source address of adverts. Default: the interface's first address that is not a VIP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_ip: Option<IpAddr>,
    /// Tracked in addition to the instance's items; see [`Instance::tracking_at`].
    #[serde(skip_serializing_if = "Tracking::is_empty")]
    pub tracking: Tracking,
    /// Overrides the instance's notify settings; see [`Instance::notify_at`].
    #[serde(skip_serializing_if = "is_default")]
    pub notify: Notify,
}

/// A virtual IP address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Vip {
    pub address: IpAddr,
    /// The prefix length. Default: 32 or 128.
    pub prefix: u8,
    /// Default: the instance's interface.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dev: Option<String>,
    /// IPv4 only; at most 15 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// IPv4 only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broadcast: Option<Ipv4Addr>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub scope: Scope,
}

/// The scope of an address or route (`rt_scope_t`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    #[default]
    Global,
    Site,
    Link,
    Host,
}

/// VRRPv2 authentication, as in keepalived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Auth {
    pub auth_type: AuthType,
    /// Only the first eight bytes go on the wire.
    pub auth_pass: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum AuthType {
    Pass,
    Ah,
}

/// What one lease covers: a sync group, or an instance that is in none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit<'a> {
    /// The sync group's name, or the lone instance's.
    pub name: &'a str,
    pub sync_group: Option<&'a SyncGroup>,
    /// The instances, in the order of the sync group. Never empty.
    pub members: Vec<(&'a str, &'a Instance)>,
}

impl Config {
    /// Every list of tracked items: of instances, of sync groups, and of their directors.
    pub fn all_tracking(&self) -> impl Iterator<Item = &Tracking> {
        let of_groups = self.sync_groups.values().flat_map(|group| {
            group.directors.values().map(|own| &own.tracking).chain([&group.tracking])
        });
        self.instances.values().flat_map(Instance::all_tracking).chain(of_groups)
    }

    /// All units: sync groups first, then lone instances, each sorted by name.
    #[must_use]
    pub fn units(&self) -> Vec<Unit<'_>> {
        let mut grouped = BTreeSet::new();
        let mut units = Vec::new();
        for (name, group) in &self.sync_groups {
            let members: Vec<_> = group
                .members
                .iter()
                .filter(|member| grouped.insert(member.as_str()))
                .filter_map(|member| self.instances.get_key_value(member))
                .map(|(member, instance)| (member.as_str(), instance))
                .collect();
            if !members.is_empty() {
                units.push(Unit { name, sync_group: Some(group), members });
            }
        }
        let lone = self.instances.iter().filter(|(name, _)| !grouped.contains(name.as_str()));
        units.extend(lone.map(|(name, instance)| Unit {
            name,
            sync_group: None,
            members: vec![(name.as_str(), instance)],
        }));
        units
    }
}

impl Instance {
    /// An instance with default settings and no addresses.
    #[must_use]
    pub fn new(virtual_router_id: u8, interface: &str) -> Self {
        Self {
            virtual_router_id,
            interface: interface.to_owned(),
            shared: false,
            priority: None,
            advert_int_ms: advert_int_ms(),
            authentication: None,
            preempt: true,
            preempt_delay_ms: 0,
            rebalance: true,
            virtual_ipaddress: Vec::new(),
            virtual_ipaddress_excluded: Vec::new(),
            virtual_routes: Vec::new(),
            virtual_rules: Vec::new(),
            adverts: Adverts::default(),
            garp: Garp::default(),
            use_vmac: None,
            tracking: Tracking::default(),
            follow_role: false,
            dont_track_primary: false,
            track_gateway: Vec::new(),
            client_check: None,
            client_ping: true,
            notify: Notify::default(),
            retry_notify_master: false,
            cloud: None,
            directors: BTreeMap::new(),
        }
    }

    /// The interface of `vip` on the director called `director`.
    #[must_use]
    pub fn interface_of<'a>(&'a self, vip: &'a Vip, director: &str) -> &'a str {
        self.interface_name_at(vip.dev.as_deref().unwrap_or(&self.interface), director)
    }

    /// What `director` calls the interface that the instance's settings call `written`.
    #[must_use]
    pub fn interface_name_at<'a>(&'a self, written: &'a str, director: &str) -> &'a str {
        if written == self.interface {
            return self.interface_at(director);
        }
        let own = self.directors.get(director).and_then(|own| own.interface_names.get(written));
        own.map_or(written, String::as_str)
    }

    /// `vip` with its zone, derived from the interface's name on `director`.
    #[must_use]
    pub fn zoned_at(&self, vip: &Vip, director: &str) -> Zoned {
        Zoned::new(vip.address, self.interface_of(vip, director))
    }

    /// `vip` with its zone, derived from the interface's name without per-director overrides.
    #[must_use]
    pub fn zoned(&self, vip: &Vip) -> Zoned {
        Zoned::new(vip.address, vip.dev.as_deref().unwrap_or(&self.interface))
    }

    /// The label of `vip` on `director`: `eth0:1` becomes `ens3:1` if that director calls the
    /// interface `ens3`.
    #[must_use]
    pub fn label_of(&self, vip: &Vip, director: &str) -> Option<String> {
        let label = vip.label.as_deref()?;
        let written = vip.dev.as_deref().unwrap_or(&self.interface);
        let rest = label.strip_prefix(written);
        let own = self.interface_of(vip, director);
        Some(rest.map_or_else(|| label.to_owned(), |rest| format!("{own}{rest}")))
    }

    /// All VIPs: `virtual_ipaddress`, followed by `virtual_ipaddress_excluded`.
    pub fn vips(&self) -> impl Iterator<Item = &Vip> {
        self.virtual_ipaddress.iter().chain(&self.virtual_ipaddress_excluded)
    }

    /// The instance's interface on `director`, from which it sends adverts.
    #[must_use]
    pub fn interface_at<'a>(&'a self, director: &str) -> &'a str {
        let own = self.directors.get(director).and_then(|candidate| candidate.interface.as_deref());
        own.unwrap_or(&self.interface)
    }

    /// What `director` tracks for this instance, apart from its sync group's items.
    #[must_use]
    pub fn tracking_at(&self, director: &str) -> Tracking {
        let own = self.directors.get(director).map(|own| own.tracking.clone());
        self.tracking.clone().with(own.unwrap_or_default())
    }

    /// The instance's list of tracked items, and those of its directors.
    pub fn all_tracking(&self) -> impl Iterator<Item = &Tracking> {
        self.directors.values().map(|own| &own.tracking).chain([&self.tracking])
    }

    /// The notify settings of `director`: its own overrides, with the instance's settings as
    /// defaults.
    #[must_use]
    pub fn notify_at(&self, director: &str) -> Notify {
        let own = self
            .directors
            .get(director)
            .map(|candidate| candidate.notify.clone())
            .unwrap_or_default();
        own.or(&self.notify)
    }

    /// The address family of the adverts and of the VIPs in them. If there are no VIPs, the family
    /// of the adverts' destination address is used.
    #[must_use]
    pub fn family(&self) -> Family {
        let vip = self.virtual_ipaddress.first().map(|vip| vip.address);
        let destination = self.adverts.unicast_peer.first().copied().or(self.adverts.mcast_dst_ip);
        vip.or(destination).map_or(Family::Inet, Family::of)
    }

    /// The default name of the `use_vmac` macvlan interface.
    #[must_use]
    pub fn default_vmac_name(&self) -> String {
        let prefix = match self.family() {
            Family::Inet => "vrrp",
            Family::Inet6 => "vrrp6",
        };
        format!("{prefix}.{}", self.virtual_router_id)
    }

    /// The VRRP version of the adverts. IPv6 or a fractional `advert_int` forces version 3.
    #[must_use]
    pub fn version(&self, global: &Global) -> VrrpVersion {
        if self.family() == Family::Inet6 || !self.advert_int_ms.is_multiple_of(1000) {
            return VrrpVersion::V3;
        }
        self.adverts.version.or(global.vrrp_version).unwrap_or(VrrpVersion::V2)
    }

    /// The configured priority of the director called `director`; 0 for a spare.
    #[must_use]
    pub fn priority_of(&self, director: &str) -> u8 {
        let own = self.directors.get(director).and_then(|candidate| candidate.priority);
        own.or(self.priority).unwrap_or(0)
    }
}

fn advert_int_ms() -> u32 {
    1000
}
// serde's `skip_serializing_if` passes a reference.
fn is_default_advert_int_ms(value: &u32) -> bool {
    *value == advert_int_ms()
}
pub(crate) fn yes() -> bool {
    true
}
pub(crate) fn is_yes(value: &bool) -> bool {
    *value
}
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
