//! Validates the settings for VRRP adverts and virtual MAC addresses.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use leasehold_model::{Config, Family, Global, Instance, VrrpVersion};

use super::Check;
use crate::diagnostic::join_names;

/// VRRPv3 encodes the interval as 12 bits of centiseconds (RFC 9568, 5.2.7).
const ADVERT_INT_V3_MS: std::ops::RangeInclusive<u32> = 10..=40_950;
/// VRRPv2 encodes the interval as one byte of seconds (RFC 3768, 5.3.7).
const MAX_ADVERT_INT_V2_MS: u32 = 255_000;
/// The size of VRRPv2's authentication data (RFC 2338, 5.3.10).
const AUTH_PASS_BYTES: usize = 8;

impl Check {
    pub(super) fn adverts(&mut self, instance: &Instance, global: &Global) {
        let version = instance.version(global);
        self.version(instance);
        self.at("advert_int_ms", |check| check.advert_int(instance, version));
        self.authentication(instance, version);
        self.at("auth_hmac", |check| check.auth_hmac(instance));
        let v4 = instance.family() == Family::Inet;
        if instance.adverts.v3_checksum_as_v2 && (version == VrrpVersion::V2 || !v4) {
            self.warn_at(
                "v3_checksum_as_v2",
                "v3_checksum_as_v2 has no effect: it applies only to VRRPv3 over IPv4",
                "",
            );
        }
        if let Some(group) = instance.adverts.mcast_dst_ip {
            self.at("mcast_dst_ip", |check| check.own_group(instance, group));
        }
        self.unicast(instance);
        self.sources(instance);
        self.vmac(instance);
    }

    fn version(&mut self, instance: &Instance) {
        if instance.adverts.version != Some(VrrpVersion::V2) {
            return;
        }
        self.at("version", |check| {
            if instance.family() == Family::Inet6 {
                check.error("VRRPv2 does not support IPv6", "set version = 3, or remove version");
            }
            let every = instance.advert_int_ms;
            if !every.is_multiple_of(1000) {
                check.error(
                    format!("VRRPv2 supports only whole seconds, but advert_int_ms is {every}"),
                    "use a multiple of 1000, set version = 3, or remove version",
                );
            }
        });
    }

    fn advert_int(&mut self, instance: &Instance, version: VrrpVersion) {
        let every = instance.advert_int_ms;
        let seconds = f64::from(every) / 1000.0;
        let given =
            self.by_syntax(format!("advert_int_ms {every}"), format!("advert_int {seconds}"));
        match version {
            VrrpVersion::V3 => {
                if !every.is_multiple_of(10) {
                    self.error(
                        format!("{given} is not a multiple of {}", self.by_syntax("10", "0.01")),
                        "VRRPv3 measures the interval in hundredths of a second (RFC 9568, 5.2.7)",
                    );
                }
                if !ADVERT_INT_V3_MS.contains(&every) {
                    self.error(
                        format!("{given} is out of range for VRRPv3"),
                        self.by_syntax(
                            "expected 10 to 40950 (RFC 9568, 5.2.7)",
                            "expected 0.01 to 40.95 seconds",
                        ),
                    );
                }
            }
            VrrpVersion::V2 => {
                if !(1000..=MAX_ADVERT_INT_V2_MS).contains(&every) {
                    self.error(
                        format!("{given} is out of range for VRRPv2"),
                        self.by_syntax(
                            "expected a multiple of 1000, from 1000 to 255000",
                            "expected 1 to 255 seconds",
                        ),
                    );
                }
            }
        }
    }

    fn authentication(&mut self, instance: &Instance, version: VrrpVersion) {
        let Some(auth) = &instance.authentication else { return };
        self.at("authentication", |check| {
            if version == VrrpVersion::V3 {
                let why = if !instance.advert_int_ms.is_multiple_of(1000) {
                    "a fractional advert interval requires VRRPv3"
                } else if instance.family() == Family::Inet6 {
                    "an IPv6 address requires VRRPv3"
                } else {
                    "the instance uses VRRPv3"
                };
                check.warn(
                    format!(
                        "authentication has no effect: {why}, and VRRPv3 has no authentication"
                    ),
                    "remove authentication; in Leasehold, adverts do not decide which director \
                     holds the VIP",
                );
            }
            check.at("auth_pass", |check| {
                if auth.auth_pass.is_empty() {
                    check.error(
                        "auth_pass is empty",
                        "give a password of 1 to 8 bytes, or remove authentication",
                    );
                } else if auth.auth_pass.len() > AUTH_PASS_BYTES {
                    check.warn("only the first 8 bytes of auth_pass are used", "");
                }
            });
        });
    }

    fn own_group(&mut self, instance: &Instance, group: IpAddr) {
        if !group.is_multicast() {
            let hint = "use an address in 224.0.0.0/4 or ff00::/8, or remove it to use the \
                        cluster's multicast group";
            self.error(format!("{group} is not a multicast address"), hint);
        } else {
            self.family_of_vips(instance, group);
        }
        if !instance.adverts.unicast_peer.is_empty() {
            let message = "mcast_dst_ip has no effect: adverts go to unicast_peer";
            self.warn(message, "remove one of them");
        }
    }

    fn family_of_vips(&mut self, instance: &Instance, address: IpAddr) {
        if Family::of(address) != instance.family() {
            let reference = match instance.virtual_ipaddress.first() {
                Some(vip) => format!("the VIP {}", vip.address),
                None => "the adverts' destination".to_owned(),
            };
            let message = format!("{address} and {reference} are of different families");
            self.error(message, "adverts must use the same address family as the VIPs");
        }
    }

    fn unicast(&mut self, instance: &Instance) {
        let peers = &instance.adverts.unicast_peer;
        if peers.is_empty() {
            if instance.adverts.unicast_ttl.is_some() {
                self.warn_at(
                    "unicast_ttl",
                    "unicast_ttl has no effect: there is no unicast_peer",
                    "",
                );
            }
            return;
        }
        self.at("unicast_peer", |check| {
            for peer in peers {
                check.at(&peer.to_string(), |check| {
                    check.family_of_vips(instance, *peer);
                    check.own_address(instance, *peer, "a unicast peer");
                });
            }
            let far = peers
                .iter()
                .any(|peer| matches!(peer, IpAddr::V6(v6) if !v6.is_unicast_link_local()));
            let without: Vec<&str> = instance
                .directors
                .iter()
                .filter(|(_, director)| director.src_ip.is_none())
                .map(|(name, _)| name.as_str())
                .collect();
            if far
                && instance.family() == Family::Inet6
                && (!without.is_empty() || instance.directors.is_empty())
            {
                let key = check.by_syntax("src_ip", "unicast_src_ip");
                let whose = match without.as_slice() {
                    [] => "no director has one".to_owned(),
                    names => format!("it is missing for {}", join_names(names.iter())),
                };
                check.error(
                    format!("IPv6 unicast needs the {key} of every director: {whose}"),
                    check.by_syntax(
                        "set director.NAME.src_ip, or use link-local peers (fe80::/10)",
                        "set unicast_src_ip in each file, and import all files with leasehold \
                         import MEMBER=FILE ...",
                    ),
                );
            }
        });
    }

    /// Validates each director's source address for adverts.
    fn sources(&mut self, instance: &Instance) {
        let mut seen: BTreeMap<IpAddr, &str> = BTreeMap::new();
        let peers = &instance.adverts.unicast_peer;
        for (director, own) in &instance.directors {
            let Some(source) = own.src_ip else { continue };
            self.at_path(&["director", director, "src_ip"], |check| {
                check.family_of_vips(instance, source);
                check.own_address(
                    instance,
                    source,
                    check.by_syntax("src_ip", "the source address"),
                );
                let key = check.by_syntax("src_ip", "source address");
                if let Some(first) = seen.insert(source, director) {
                    let message = format!("{source} is already the {key} of {first}");
                    check.error(message, "use an address that only this director has");
                }
                if !peers.is_empty() && !peers.contains(&source) {
                    check.warn(
                        format!(
                            "{source} is not in unicast_peer, so the other directors send it no \
                             adverts"
                        ),
                        "list the src_ip of every director; a director sends no adverts to itself",
                    );
                }
            });
        }
    }

    /// Validates a director's own address, which must be a unicast address and not a VIP.
    fn own_address(&mut self, instance: &Instance, address: IpAddr, what: &str) {
        if address.is_multicast() || address.is_unspecified() || address.is_loopback() {
            self.error(format!("{address} can't be {what}"), "use a unicast address of a director");
        } else if instance.vips().any(|vip| vip.address == address) {
            let message = format!("{address} is a VIP of this instance, and can't be {what}");
            self.error(message, "use a permanent address of the director");
        }
    }

    fn vmac(&mut self, instance: &Instance) {
        let Some(vmac) = &instance.use_vmac else { return };
        self.at("use_vmac", |check| {
            check.if_set("name", vmac.name.as_deref(), Self::interface_name);
            if !vmac.xmit_base && !instance.adverts.unicast_peer.is_empty() {
                check.error(
                    "unicast adverts can't be sent from a virtual MAC address",
                    "set use_vmac = { xmit_base = true }",
                );
            }
        });
    }

    /// Refuses two instances with the same VRID on one link: they would receive each other's
    /// adverts.
    pub(super) fn unique_routers(&mut self, config: &Config) {
        let mut seen: BTreeMap<Router<'_>, &str> = BTreeMap::new();
        for (name, instance) in &config.instances {
            let own =
                instance.directors.values().filter_map(|director| director.interface.as_deref());
            let wires: std::collections::BTreeSet<&str> =
                own.chain([instance.interface.as_str()]).collect();
            let vrid = instance.virtual_router_id;
            let clash = wires.iter().find_map(|wire| {
                let router = Router {
                    interface: wire,
                    v6: instance.family() == Family::Inet6,
                    vrid,
                    to: destinations(instance, &config.global),
                };
                Some((wire, seen.insert(router, name)?))
            });
            if let Some((wire, first)) = clash {
                self.at_path(&[name, "virtual_router_id"], |check| {
                    check.clash(
                        first,
                        format!("virtual_router_id {vrid} on {wire}"),
                        "choose another virtual_router_id; two instances can share one only if \
                         they differ in interface, address family or multicast group",
                    );
                });
            }
        }
        self.unique_vmacs(config);
    }

    fn unique_vmacs(&mut self, config: &Config) {
        let mut seen: BTreeMap<String, &str> = BTreeMap::new();
        for (name, instance) in &config.instances {
            let Some(vmac) = &instance.use_vmac else { continue };
            let interface = vmac.name.clone().unwrap_or_else(|| instance.default_vmac_name());
            if let Some(first) = seen.insert(interface.clone(), name) {
                self.at_path(&[name, "use_vmac"], |check| {
                    check.clash(
                        first,
                        format!("a macvlan called {interface}"),
                        check.by_syntax(
                            "choose another name: use_vmac = { name = \"NAME\" }",
                            "choose another name: use_vmac NAME",
                        ),
                    );
                });
            }
        }
    }
}

/// The identity of a virtual router on the wire.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Router<'a> {
    interface: &'a str,
    v6: bool,
    vrid: u8,
    to: Vec<IpAddr>,
}

/// The destination addresses of adverts, which can distinguish two routers with the same VRID.
/// Empty with `use_vmac`, because the virtual MAC address depends on the VRID alone.
fn destinations(instance: &Instance, global: &Global) -> Vec<IpAddr> {
    let adverts = &instance.adverts;
    if instance.use_vmac.is_some() {
        return Vec::new();
    }
    if !adverts.unicast_peer.is_empty() {
        return adverts.unicast_peer.clone();
    }
    let of_cluster = match instance.family() {
        Family::Inet => global.vrrp_mcast_group4.unwrap_or([224, 0, 0, 18].into()).into(),
        Family::Inet6 => {
            let vrrp = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x12);
            global.vrrp_mcast_group6.unwrap_or(vrrp).into()
        }
    };
    vec![adverts.mcast_dst_ip.unwrap_or(of_cluster)]
}
