//! Validates services. Each address, firewall mark and group must be unique, and must belong to an
//! instance. The holder of that instance serves the service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_model::{
    Config, GroupEntry, Instance, Protocol, Service, ServiceMatch, VipIndex, VirtualServer,
    VirtualServerGroup, Zoned,
};

use super::Check;
use super::instance::MAX_VIPS_PER_INSTANCE;
use crate::diagnostic::join_names;

/// The limit on kernel services. Each address in a group counts as one service.
pub const MAX_SERVICES: usize = 65_536;
/// The limit on real servers in the kernel. A real server counts once per service.
pub const MAX_DESTINATIONS: usize = 131_072;
/// The limit on addresses in one range of a group.
pub const MAX_RANGE: u128 = 1024;

/// What identifies a service in the kernel. A firewall mark has no protocol.
type Key = (ServiceMatch, Option<Protocol>);

impl Check {
    pub(super) fn virtual_servers(&mut self, config: &Config) {
        // Check the counts first. Otherwise other errors could reach the limit on diagnostics and
        // hide this error.
        let mut fit = true;
        self.at("virtual_server", |check| fit = check.count(config));
        self.at("virtual_server_group", |check| {
            for (name, group) in &config.groups {
                check.at(name, |check| check.group(group));
            }
        });
        self.at("virtual_server", |check| {
            if !fit {
                return;
            }
            check.missing_instance(config);
            check.port_sets(config);
            let vip_index = config.vip_index();
            let mut seen = BTreeMap::new();
            for (index, server) in config.virtual_servers.iter().enumerate() {
                check.at(&index.to_string(), |check| {
                    let matches = service_matches(config, server);
                    check.at(field(server), |check| {
                        check.service(config, server);
                        check.unique_service(server, &matches, &mut seen);
                    });
                    check.owning_instance(config, server, &matches, &vip_index);
                    check.source_vips(config, server, &matches, &vip_index);
                    check.virtual_server(config, server, &matches);
                });
            }
        });
    }

    fn group(&mut self, group: &VirtualServerGroup) {
        if group.entries.is_empty() {
            self.error_at(
                "entries",
                "the virtual server group is empty",
                "add at least one entry, or remove the group",
            );
        }
        self.each("entries", &group.entries, Self::entry);
    }

    fn entry(&mut self, entry: &GroupEntry) {
        match entry {
            GroupEntry::Fwmark(fwmark) if fwmark.mark == 0 => self.mark_0(),
            GroupEntry::Fwmark(_) => {}
            GroupEntry::Range { first, last, .. } => match size(*first, *last) {
                Size::Mixed => self.error(
                    format!("{first} and {last} are of different families"),
                    "use only IPv4 or only IPv6 in one range",
                ),
                Size::Backwards => self.error(
                    format!("the range is backwards: {first} is above {last}"),
                    "write the lower address first",
                ),
                Size::Of(addresses) if addresses > MAX_RANGE => self.error(
                    format!(
                        "too many addresses in the range: {addresses}, the limit is {MAX_RANGE}"
                    ),
                    "use a firewall mark for a larger range",
                ),
                Size::Of(_) => {
                    let unusable = [*first, *last].into_iter().find_map(unusable);
                    if let Some((address, why)) = unusable {
                        self.error(
                            format!("{address} {why}"),
                            "a virtual server must have unicast addresses",
                        );
                    }
                }
            },
        }
    }

    fn mark_0(&mut self) {
        self.error(
            "fwmark 0 is not allowed: it would match every unmarked packet",
            "expected 1 or more",
        );
    }

    /// Whether the numbers of services and real servers are within their limits.
    fn count(&mut self, config: &Config) -> bool {
        let mut services = 0u128;
        let mut destinations = 0u128;
        let sizes: BTreeMap<_, _> =
            config.groups.iter().map(|(name, group)| (name, addresses_of(group))).collect();
        for server in &config.virtual_servers {
            let own = match &server.service {
                Service::Address(_) | Service::Fwmark(_) => 1,
                Service::Group(name) => sizes.get(name).copied().unwrap_or(0),
            };
            let sorry = usize::from(server.sorry_server.is_some());
            services = services.saturating_add(own);
            let reals = (server.real_servers.len() + sorry) as u128;
            destinations = destinations.saturating_add(own.saturating_mul(reals));
        }
        let limits = [
            (services, MAX_SERVICES, "services"),
            (destinations, MAX_DESTINATIONS, "real servers (each counts once per service)"),
        ];
        let mut fit = true;
        for (count, limit, what) in limits {
            if count > limit as u128 {
                self.error(format!("too many {what}: {count}, the limit is {limit}"), "");
                fit = false;
            }
        }
        fit
    }

    fn service(&mut self, config: &Config, server: &VirtualServer) {
        match &server.service {
            Service::Address(address) => {
                if let Some((address, why)) = unusable(address.ip()) {
                    self.error(
                        format!("{address} {why}"),
                        "a virtual server must have a unicast address",
                    );
                }
                if address.port() == 0 && server.persistence.is_none() {
                    self.port_0();
                }
            }
            Service::Fwmark(fwmark) if fwmark.mark == 0 => self.mark_0(),
            Service::Fwmark(_) => {}
            Service::Group(name) => match config.groups.get(name) {
                None => {
                    let hint = match config.groups.is_empty() {
                        true => "none is defined".to_owned(),
                        false => format!("known groups: {}", join_names(config.groups.keys())),
                    };
                    self.error(format!("no virtual_server_group is called {name}"), &hint);
                }
                Some(group) => {
                    let zero =
                        |entry: &GroupEntry| matches!(entry, GroupEntry::Range { port: 0, .. });
                    if server.persistence.is_none() && group.entries.iter().any(zero) {
                        self.port_0();
                    }
                }
            },
        }
    }

    fn port_0(&mut self) {
        self.error(
            "port 0 means all ports, which requires persistence",
            "set persistence_timeout, or give a port",
        );
    }

    fn unique_service(
        &mut self,
        server: &VirtualServer,
        matches: &[ServiceMatch],
        seen: &mut BTreeMap<Key, Service>,
    ) {
        let mut is_reported = false;
        for service_match in matches {
            let protocol = match service_match {
                ServiceMatch::Address { .. } => Some(server.protocol),
                ServiceMatch::Fwmark { .. } => None,
            };
            let Some(first) = seen.insert((*service_match, protocol), server.service.clone())
            else {
                continue;
            };
            if !is_reported {
                let what = match service_match {
                    ServiceMatch::Address { address, port } => {
                        format!("{address} port {port} ({})", server.protocol.name())
                    }
                    ServiceMatch::Fwmark { mark, .. } => format!("fwmark {mark}"),
                };
                self.error(
                    format!("{what} already belongs to virtual_server {first}"),
                    "define only one virtual server for each address, port and protocol",
                );
            }
            is_reported = true;
        }
    }

    /// Warns if there are virtual servers but no instance. The hint shows an instance to add.
    fn missing_instance(&mut self, config: &Config) {
        let Some(first) = config.virtual_servers.iter().next() else { return };
        if !config.instances.is_empty() {
            return;
        }
        let all = config.virtual_servers.iter().flat_map(|server| service_matches(config, server));
        let addresses = all.filter_map(|service| match service {
            ServiceMatch::Address { address, .. } => Some(address),
            ServiceMatch::Fwmark { .. } => None,
        });
        let instance = self.instance_text(&addresses.collect());
        let hint = format!(
            "add an instance like this one; use a free VRID, and the interface that faces the \
             clients:\n{instance}"
        );
        self.at_path(&["0", field(first)], |check| {
            let noun = check.by_syntax("instance", "vrrp_instance");
            check.warn(
                format!("no director will serve the virtual servers, because no {noun} is defined"),
                &hint,
            );
        });
    }

    /// The text of an example instance with these VIPs, in the syntax of the file.
    fn instance_text(&self, addresses: &BTreeSet<IpAddr>) -> String {
        let is_v4 = addresses.first().is_some_and(IpAddr::is_ipv4);
        let shown = addresses.iter().take(MAX_VIPS_PER_INSTANCE);
        let (listed, excluded): (Vec<&IpAddr>, _) = shown.partition(|ip| ip.is_ipv4() == is_v4);
        let mut text = String::from(self.by_syntax(
            "    [instance.lb]\n    interface = \"eth0\"\n    virtual_router_id = 51",
            "    vrrp_instance lb {\n      interface eth0\n      virtual_router_id 51",
        ));
        for (key, vips) in [("virtual_ipaddress", listed), ("virtual_ipaddress_excluded", excluded)]
        {
            let vips: Vec<String> = vips.iter().map(ToString::to_string).collect();
            if !vips.is_empty() {
                text += &self.by_syntax(
                    format!("\n    {key} = {vips:?}"),
                    format!("\n      {key} {{\n        {}\n      }}", vips.join("\n        ")),
                );
            }
        }
        if addresses.is_empty() {
            text += self.by_syntax("\n    virtual_ipaddress = []", "\n      no_virtual_ipaddress");
        }
        text + self.by_syntax("", "\n    }")
    }

    /// Checks that the virtual server belongs to an instance; otherwise no director serves it.
    fn owning_instance(
        &mut self,
        config: &Config,
        server: &VirtualServer,
        matches: &[ServiceMatch],
        vip_index: &VipIndex<'_>,
    ) {
        if let Some(name) = &server.instance
            && !config.instances.contains_key(name)
        {
            return self.at("instance", |check| check.unknown_instance(config, name));
        }
        if config.instances.is_empty() {
            return;
        }
        let named = server.instance.as_deref();
        let only = if config.instances.len() == 1 { config.instances.keys().next() } else { None };
        let addresses = matches.iter().filter_map(|service| match service {
            ServiceMatch::Address { address, .. } => {
                Some(*address).filter(|address| unusable(*address).is_none())
            }
            ServiceMatch::Fwmark { .. } => None,
        });
        let shared = addresses.clone().find(|address| is_shared(config, *address));
        if let Some(address) = shared {
            return self.error_at(
                field(server),
                format!(
                    "{address} is ambiguous: several instances have this link-local address, \
                     on different links"
                ),
                "use an address that only one instance has",
            );
        }
        let unowned: Vec<IpAddr> =
            addresses.clone().filter(|address| vip_index.of(*address).is_none()).collect();
        let elsewhere = addresses.clone().find_map(|address| {
            let owner = vip_index.of(address)?;
            (named.is_some_and(|named| named != owner)).then_some((address, owner))
        });
        if let Some((address, owner)) = elsewhere {
            return self.error_at(
                "instance",
                format!("{address} is a virtual address of instance {owner}"),
                "remove `instance`; a virtual server is served by the director that holds \
                 its address",
            );
        }
        let has_address = addresses.clone().any(|address| vip_index.of(address).is_some());
        let server_of = named.or(only.map(String::as_str));
        self.at(field(server), |check| match (server_of, unowned.first()) {
            (Some(name), Some(first)) => check.warn(
                format!(
                    "{} of any instance: the holder of {name} serves this virtual server, but \
                     answers ARP only for VIPs",
                    not_vips_text(*first, unowned.len())
                ),
                "add the address to virtual_ipaddress, unless it is routed to the directors",
            ),
            (None, Some(first)) => check.error(
                format!("{} of any instance", not_vips_text(*first, unowned.len())),
                check.by_syntax(
                    "add the address to virtual_ipaddress, or name the instance of this virtual \
                     server: instance = \"NAME\"",
                    "add the address to virtual_ipaddress",
                ),
            ),
            (None, None) if !has_address && !matches.is_empty() => check.error(
                "the virtual server has a firewall mark but no address, so Leasehold can't find \
                 its instance",
                "set instance = \"NAME\"; the holder of that instance then serves the virtual \
                 server",
            ),
            (Some(_) | None, None) => {}
        });
    }
}

/// Whether the numbers of services and real servers are within their limits.
pub(crate) fn is_within_service_limits(config: &Config) -> bool {
    Check::default().count(config)
}

/// Whether several instances have this VIP, which is allowed for a link-local address.
fn is_shared(config: &Config, address: IpAddr) -> bool {
    let has = |instance: &&Instance| instance.vips().any(|vip| vip.address == address);
    Zoned::new(address, "").zone != 0 && config.instances.values().filter(has).count() > 1
}

fn not_vips_text(first: IpAddr, count: usize) -> String {
    match count {
        1 => format!("{first} is not a VIP"),
        _ => format!("{first} and {} more are not VIPs", count - 1),
    }
}

/// The TOML key that identifies the virtual server.
pub(super) fn field(server: &VirtualServer) -> &'static str {
    match server.service {
        Service::Address(_) => "address",
        Service::Fwmark(_) => "fwmark",
        Service::Group(_) => "group",
    }
}

/// The addresses and marks of a virtual server. Returns nothing for an invalid group, which may be
/// too large to expand.
pub(crate) fn service_matches(config: &Config, server: &VirtualServer) -> Vec<ServiceMatch> {
    let sound = |group: &VirtualServerGroup| {
        group.entries.iter().all(|entry| match entry {
            GroupEntry::Fwmark(_) => true,
            GroupEntry::Range { first, last, .. } => {
                matches!(size(*first, *last), Size::Of(1..=MAX_RANGE))
            }
        })
    };
    match &server.service {
        Service::Group(name) if !config.groups.get(name).is_some_and(sound) => Vec::new(),
        Service::Address(_) | Service::Fwmark(_) | Service::Group(_) => {
            config.service_matches(server)
        }
    }
}

/// Counts a group's addresses and marks. An oversized range counts as `MAX_RANGE`, and is reported
/// elsewhere.
fn addresses_of(group: &VirtualServerGroup) -> u128 {
    let entries = group.entries.iter().map(|entry| match entry {
        GroupEntry::Fwmark(_) => 1,
        GroupEntry::Range { first, last, .. } => match size(*first, *last) {
            Size::Of(addresses) => addresses.min(MAX_RANGE),
            Size::Mixed | Size::Backwards => 0,
        },
    });
    entries.sum()
}

enum Size {
    Of(u128),
    Backwards,
    Mixed,
}

fn size(first: IpAddr, last: IpAddr) -> Size {
    let (first, last) = match (first, last) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            (u128::from(first.to_bits()), u128::from(last.to_bits()))
        }
        (IpAddr::V6(first), IpAddr::V6(last)) => (first.to_bits(), last.to_bits()),
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return Size::Mixed,
    };
    let gap = last.checked_sub(first);
    gap.map_or(Size::Backwards, |gap| Size::Of(gap.saturating_add(1)))
}

/// The reason why a virtual server or real server can't have this address, if there is one.
pub(super) fn unusable(address: IpAddr) -> Option<(IpAddr, &'static str)> {
    let why = match address {
        IpAddr::V4(v4) if v4.is_broadcast() => "is the broadcast address",
        _ if address.is_unspecified() => "is the unspecified address",
        _ if address.is_multicast() => "is a multicast address",
        IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some() => "is an IPv4-mapped IPv6 address",
        IpAddr::V4(_) | IpAddr::V6(_) => return None,
    };
    Some((address, why))
}
