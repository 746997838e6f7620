//! Expands a virtual server into kernel services, and finds the instance of each service.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::config::Config;
use crate::virtual_server::{Family, Fwmark, GroupEntry, Service, VirtualServer};

/// How the kernel matches a service's packets: by destination or by firewall mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceMatch {
    Address { address: IpAddr, port: u16 },
    Fwmark { mark: u32, family: Family },
}

impl ServiceMatch {
    #[must_use]
    pub fn family(&self) -> Family {
        match self {
            Self::Address { address, .. } => Family::of(*address),
            Self::Fwmark { family, .. } => *family,
        }
    }
}

/// An index from each VIP to its instance.
#[derive(Clone, Debug)]
pub struct VipIndex<'a> {
    config: &'a Config,
    by_address: BTreeMap<IpAddr, &'a str>,
}

impl Config {
    /// The matches of a virtual server: a single match, or all matches of its
    /// `virtual_server_group`.
    #[must_use]
    pub fn service_matches(&self, server: &VirtualServer) -> Vec<ServiceMatch> {
        let fwmark = |mark: Fwmark| ServiceMatch::Fwmark { mark: mark.mark, family: mark.family };
        match &server.service {
            Service::Address(socket) => {
                vec![ServiceMatch::Address { address: socket.ip(), port: socket.port() }]
            }
            Service::Fwmark(mark) => vec![fwmark(*mark)],
            Service::Group(name) => {
                let entries = self.groups.get(name).map_or(&[][..], |group| &group.entries);
                let all = entries.iter().flat_map(|entry| match entry {
                    GroupEntry::Fwmark(mark) => vec![fwmark(*mark)],
                    GroupEntry::Range { first, last, port } => addresses(*first, *last)
                        .map(|address| ServiceMatch::Address { address, port: *port })
                        .collect(),
                });
                all.collect()
            }
        }
    }

    /// Builds the index from VIPs to instances.
    #[must_use]
    pub fn vip_index(&self) -> VipIndex<'_> {
        let vips = self.instances.iter().flat_map(|(name, instance)| {
            instance.vips().map(move |vip| (vip.address, name.as_str()))
        });
        VipIndex { config: self, by_address: vips.collect() }
    }
}

impl<'a> VipIndex<'a> {
    /// The instance that has this address.
    #[must_use]
    pub fn of(&self, address: IpAddr) -> Option<&'a str> {
        self.by_address.get(&address).copied()
    }

    /// Pairs each [`ServiceMatch`] of a virtual server with the instance that it belongs to.
    #[must_use]
    pub fn of_server(&self, server: &VirtualServer) -> Vec<(ServiceMatch, Option<&'a str>)> {
        let matches = self.config.service_matches(server);
        let instances = self.of_matches(server, &matches);
        matches.into_iter().zip(instances).collect()
    }

    /// Finds the instance that each of the `matches` belongs to. That instance's holder serves the
    /// match.
    ///
    /// The server's `instance` setting wins. Without it, the instance that has the address is used.
    /// The last fallback is the only instance, if there is just one.
    #[must_use]
    pub fn of_matches(
        &self,
        server: &VirtualServer,
        matches: &[ServiceMatch],
    ) -> Vec<Option<&'a str>> {
        let config = self.config;
        let named = server.instance.as_deref();
        let named = named.and_then(|name| config.instances.get_key_value(name));
        let instance_at = |at: &ServiceMatch| match at {
            ServiceMatch::Address { address, .. } => self.of(*address),
            ServiceMatch::Fwmark { .. } => None,
        };
        // A group's firewall marks belong to the instance of the group's first VIP.
        let of_group = matches.iter().find_map(instance_at);
        let only = match config.instances.len() {
            1 => config.instances.keys().next().map(String::as_str),
            _ => None,
        };
        let instance_of = |at: &ServiceMatch| match at {
            ServiceMatch::Address { address, .. } => self.of(*address),
            ServiceMatch::Fwmark { .. } => of_group,
        };
        let named = named.map(|(name, _)| name.as_str());
        matches.iter().map(|at| named.or_else(|| instance_of(at)).or(only)).collect()
    }
}

/// The addresses from `first` to `last` inclusive; empty if their families differ.
fn addresses(first: IpAddr, last: IpAddr) -> impl Iterator<Item = IpAddr> {
    let (v4, v6) = match (first, last) {
        (IpAddr::V4(first), IpAddr::V4(last)) => (Some(first.to_bits()..=last.to_bits()), None),
        (IpAddr::V6(first), IpAddr::V6(last)) => (None, Some(first.to_bits()..=last.to_bits())),
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => (None, None),
    };
    let v4 = v4.into_iter().flatten().map(|bits| IpAddr::V4(Ipv4Addr::from_bits(bits)));
    let v6 = v6.into_iter().flatten().map(|bits| IpAddr::V6(Ipv6Addr::from_bits(bits)));
    v4.chain(v6)
}
