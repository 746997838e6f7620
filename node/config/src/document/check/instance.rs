//! Validates instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_model::{Candidate, Config, Instance, Vip, VirtualServer, Zoned};

use super::service::unusable;
use super::{Check, MAX_INTERFACE_NAME, Syntax};

/// A VRRP advert counts its addresses in one byte (RFC 9568, 5.2.5).
pub(super) const MAX_VIPS_PER_INSTANCE: usize = 255;

const LOOPBACK: &str = "lo";
const MAX_GATEWAYS: usize = 8;
const MAX_INSTANCE_NAME: usize = 128;
const MAX_PREEMPT_DELAY_MS: u32 = 1_000_000;

impl Check {
    pub(super) fn instance(&mut self, config: &Config, name: &str, instance: &Instance) {
        self.name(name, "instance");
        self.at("interface", |check| check.interface_name(&instance.interface));
        if instance.virtual_router_id == 0 {
            self.error_at(
                "virtual_router_id",
                "virtual_router_id 0 is out of range",
                "expected 1 to 255 (RFC 9568, 5.2.3)",
            );
        }
        if matches!(instance.priority, Some(0 | 255)) {
            self.error_at(
                "priority",
                "the priority of an instance must be 1 to 254",
                "set 255 only as one director's own priority; instead of 0, omit this \
                 setting, and each director without its own priority comes last",
            );
        }
        for (director, own) in &instance.directors {
            self.at_path(&["director", director], |check| {
                check.director_name(director);
                check.candidate(config, instance, own);
            });
        }
        self.preemption(instance);
        self.adverts(instance, &config.global);
        self.vips(instance);
        // Warn only for TOML. For a keepalived.conf, the importer has its own warning.
        if matches!(self.syntax, Syntax::Toml) && is_idle(config, name, instance) {
            let hint = "add virtual_ipaddress, or a notify_master that moves the address";
            self.warn(format!("{name} has no virtual address"), hint);
        }
        self.excluded(instance);
        self.routing(instance);
        self.tracking(config, &instance.tracking);
        self.gateways(instance);
        if instance.client_check.is_some() {
            self.at("client_check", |check| check.client_check(instance));
        }
        self.loopback(instance);
        self.notify(config, &instance.notify);
        if instance.retry_notify_master
            && directors(instance)
                .all(|director| instance.notify_at(director).notify_master.is_none())
        {
            self.warn_at(
                "retry_notify_master",
                "retry_notify_master has no effect without notify_master",
                "",
            );
        }
    }

    fn candidate(&mut self, config: &Config, instance: &Instance, own: &Candidate) {
        if own.priority == Some(0) {
            self.error_at("priority", "priority 0 is out of range", "expected 1 to 255");
        }
        self.if_set("interface", own.interface.as_deref(), Self::interface_name);
        for (written, name) in &own.interface_names {
            self.at_path(&["interface_names", written], |check| {
                check.interface_name(name);
                if *written == instance.interface {
                    let hint = format!("write interface = {name:?} for this director");
                    check.error(format!("{written} is the instance's own interface"), &hint);
                } else if !uses_interface(instance, written) {
                    let hint = "write the instance's name first, and then this director's";
                    check.warn(format!("the instance does not use an interface {written}"), hint);
                }
            });
        }
        self.tracking(config, &own.tracking);
        self.notify(config, &own.notify);
    }

    /// A line in a notify FIFO has the name in double quotes.
    pub(super) fn name(&mut self, name: &str, noun: &str) {
        if name.trim().is_empty() || name.len() > MAX_INSTANCE_NAME || name.contains('"') {
            self.error(
                format!("{name:?} is not a valid {noun} name"),
                &format!("use 1 to {MAX_INSTANCE_NAME} bytes, without double quotes"),
            );
        }
    }

    pub(super) fn director_name(&mut self, name: &str) {
        if name.is_empty() || name.chars().any(|c| c.is_whitespace() || c.is_control()) {
            self.error(format!("{name:?} is not a valid director name"), "use a single word");
        }
    }

    /// If the instance's interface is `lo`, refuses the settings that need neighbours on the link.
    fn loopback(&mut self, instance: &Instance) {
        if !directors(instance).any(|director| instance.interface_at(director) == LOOPBACK) {
            return;
        }
        let settings = [
            ("use_vmac", instance.use_vmac.is_some()),
            ("track_gateway", !instance.track_gateway.is_empty()),
        ];
        for (key, _) in settings.into_iter().filter(|(_, is_set)| *is_set) {
            self.error_at(
                key,
                format!("{key} can't be used on lo, which has no neighbours"),
                "remove it",
            );
        }
    }

    pub(super) fn interface_name(&mut self, name: &str) {
        let odd = |c: char| c.is_whitespace() || c.is_control() || c == '/';
        if name.is_empty() || name.len() > MAX_INTERFACE_NAME || name.contains(odd) {
            self.error(
                format!("{name:?} is not a valid interface name"),
                "use 1 to 15 bytes, without spaces or slashes",
            );
        }
    }

    fn gateways(&mut self, instance: &Instance) {
        let gateways = &instance.track_gateway;
        if gateways.len() > MAX_GATEWAYS {
            let message =
                format!("too many gateways: {}, the limit is {MAX_GATEWAYS}", gateways.len());
            self.error_at(
                "track_gateway",
                message,
                "list fewer gateways; each is probed 2.5 times a second",
            );
        }
        self.each("track_gateway", gateways, |check, address| {
            let is_vip = instance.vips().any(|vip| vip.address == *address);
            if is_vip || unusable(*address).is_some() {
                check.error(
                    format!("{address} can't be a gateway"),
                    "use the address of a router on the instance's interface",
                );
            }
        });
    }

    fn preemption(&mut self, instance: &Instance) {
        let delay = instance.preempt_delay_ms;
        self.at("preempt_delay_ms", |check| {
            if delay > MAX_PREEMPT_DELAY_MS {
                check.error(
                    format!("preempt_delay_ms {delay} is out of range"),
                    "expected 0 to 1000000",
                );
            } else if delay > 0 && !instance.preempt {
                check.warn("preempt_delay_ms has no effect: preempt is false", "");
            }
        });
    }

    fn vips(&mut self, instance: &Instance) {
        let vips = &instance.virtual_ipaddress;
        if vips.len() > MAX_VIPS_PER_INSTANCE {
            self.error_at(
                "virtual_ipaddress",
                format!(
                    "too many virtual addresses in one instance: {}, the limit is 255",
                    vips.len()
                ),
                "spread them over several instances",
            );
        }
        self.each("virtual_ipaddress", vips, |check, vip| {
            if vip.address.is_ipv4() != vips[0].address.is_ipv4() {
                let own = vip.address;
                let first = vips[0].address;
                check.error(
                    format!("{own} and {first} are of different families"),
                    "an advert can list only one address family; move this address to \
                     virtual_ipaddress_excluded",
                );
            }
            check.vip(instance, vip);
        });
    }

    /// Excluded VIPs are not in adverts, so neither their family nor their number is restricted.
    fn excluded(&mut self, instance: &Instance) {
        let vips = &instance.virtual_ipaddress_excluded;
        self.each("virtual_ipaddress_excluded", vips, |check, vip| check.vip(instance, vip));
    }

    fn vip(&mut self, instance: &Instance, vip: &Vip) {
        let address = vip.address;
        let loopback = address.is_loopback().then_some("is a loopback address");
        if let Some(why) = unusable(address).map(|(_, why)| why).or(loopback) {
            let hint = match &vip.dev {
                Some(dev) if address.is_unspecified() => &format!(
                    "to fail over when {dev} goes down, list it in track_interface instead"
                ),
                Some(_) | None => "a VIP must be a unicast address",
            };
            self.error_at("address", format!("{address} {why}"), hint);
        } else if is_broadcast(vip) {
            self.warn(
                format!("{address} is the broadcast address of its /{} network", vip.prefix),
                "clients can't connect to a broadcast address; choose another VIP, or write /32 \
                 if the VIP is routed to the directors",
            );
        }
        let longest = if address.is_ipv4() { 32 } else { 128 };
        if vip.prefix > longest || vip.prefix == 0 {
            let hint = format!("expected 1 to {longest}");
            self.error_at("prefix", format!("prefix {} is out of range", vip.prefix), &hint);
        } else if directors(instance)
            .any(|director| instance.interface_of(vip, director) == LOOPBACK)
        {
            self.vip_on_loopback(vip, longest);
        }
        self.if_set("dev", vip.dev.as_deref(), Self::interface_name);
        if let Some(label) = &vip.label {
            self.at("label", |check| {
                check.label(label, address);
                check.label_on_directors(instance, vip, label);
            });
        }
        if vip.broadcast.is_some() && address.is_ipv6() {
            self.error_at("broadcast", "IPv6 has no broadcast address", "");
        }
    }

    /// The kernel treats a whole IPv4 network on `lo` as local, but the fence covers only the VIP.
    fn vip_on_loopback(&mut self, vip: &Vip, longest: u8) {
        let Vip { address, prefix, .. } = vip;
        if matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local()) {
            self.error(
                format!("{address} is link-local, so clients can't reach it on lo"),
                "use the interface that faces the clients",
            );
        } else if *prefix != longest {
            self.error(
                format!(
                    "{address}/{prefix} on lo would make the holder accept packets for every \
                     address of that network"
                ),
                &format!(
                    "write /{longest} for a routed VIP, or use the interface that faces the \
                     clients"
                ),
            );
        }
    }

    fn label(&mut self, label: &str, address: IpAddr) {
        if address.is_ipv6() {
            self.error("an IPv6 address can't have a label", "remove it");
        } else if label.len() > MAX_INTERFACE_NAME {
            self.error(format!("label {label:?} is longer than 15 bytes"), "shorten it");
        } else if label.is_empty() || label.contains(char::is_control) {
            self.error(format!("{label:?} is not a valid label"), "for example eth0:1");
        }
    }

    /// Checks the label's length on each director. A label begins with the interface name, which
    /// may be longer on some directors.
    fn label_on_directors(&mut self, instance: &Instance, vip: &Vip, label: &str) {
        for director in instance.directors.keys() {
            let there = instance.label_of(vip, director).unwrap_or_default();
            if there != label && there.len() > MAX_INTERFACE_NAME {
                self.error(
                    format!(
                        "on {director} the label becomes {there:?}, which is longer than 15 bytes"
                    ),
                    "shorten the part after the interface name",
                );
            }
        }
    }

    /// Refuses duplicate VIPs: an address in two leases would have two holders. A link-local
    /// address such as `fe80::1` may occur once per link, so link-local addresses are compared per
    /// director and interface.
    pub(super) fn unique_addresses(&mut self, config: &Config) {
        let directors = config.instances.values().flat_map(|instance| instance.directors.keys());
        let directors: BTreeSet<&str> = directors.map(String::as_str).chain([""]).collect();
        let mut seen: BTreeMap<(&str, Zoned), &str> = BTreeMap::new();
        for (name, instance) in &config.instances {
            for (list, index, vip) in listed(instance) {
                let places =
                    directors.iter().map(|director| (*director, instance.zoned_at(vip, director)));
                // An address that is not link-local is the same for all directors: check it once.
                let places = places.take_while(|(of, zoned)| of.is_empty() || zoned.zone != 0);
                let taken = places.filter_map(|place| Some((place.0, seen.insert(place, name)?)));
                let Some((director, first)) = taken.reduce(|first, _| first) else { continue };
                let conflict = if first == name {
                    "is listed twice: this instance already has it".to_owned()
                } else {
                    format!("already belongs to instance {first}")
                };
                let there = if director.is_empty() {
                    String::new()
                } else {
                    format!(", on the same interface of {director}")
                };
                self.at_path(&[name, list, &index.to_string()], |check| {
                    check.error(
                        format!("{} {conflict}{there}", vip.address),
                        "list each address only once, in one instance",
                    );
                });
            }
        }
    }
}

/// The names of the directors with their own settings, plus an empty name that represents all other
/// directors.
fn directors(instance: &Instance) -> impl Iterator<Item = &str> {
    instance.directors.keys().map(String::as_str).chain([""])
}

fn uses_interface(instance: &Instance, name: &str) -> bool {
    let of_routes = instance.virtual_routes.iter().map(|route| &route.dev);
    let of_rules = instance.virtual_rules.iter().flat_map(|rule| [&rule.iif, &rule.oif]);
    let mut all = instance.vips().map(|vip| &vip.dev).chain(of_routes).chain(of_rules).flatten();
    all.any(|dev| dev == name)
        || instance.all_tracking().any(|tracking| tracking.interfaces.contains_key(name))
}

/// Whether holding the instance has no effect: no address, route, script or virtual server.
fn is_idle(config: &Config, name: &str, instance: &Instance) -> bool {
    let own = instance.directors.values().map(|director| &director.notify);
    let mut notify = own.chain([&instance.notify]);
    let is_served = |server: &VirtualServer| {
        server.instance.as_ref().map_or(config.instances.len() == 1, |owner| owner == name)
    };
    instance.vips().next().is_none()
        && instance.cloud.is_none()
        && instance.virtual_routes.is_empty()
        && !notify.any(|scripts| scripts.notify.is_some() || scripts.notify_master.is_some())
        && !config.virtual_servers.iter().any(is_served)
}

/// A /31 or /32 network has no broadcast address (RFC 3021).
fn is_broadcast(vip: &Vip) -> bool {
    let IpAddr::V4(address) = vip.address else { return false };
    (1..31).contains(&vip.prefix) && address.to_bits().trailing_ones() >= u32::from(32 - vip.prefix)
}

/// Every VIP, with the name of its list and its index in that list.
fn listed(instance: &Instance) -> impl Iterator<Item = (&'static str, usize, &Vip)> {
    let lists = [
        ("virtual_ipaddress", &instance.virtual_ipaddress),
        ("virtual_ipaddress_excluded", &instance.virtual_ipaddress_excluded),
    ];
    lists.into_iter().flat_map(|(list, vips)| {
        vips.iter().enumerate().map(move |(index, vip)| (list, index, vip))
    })
}
