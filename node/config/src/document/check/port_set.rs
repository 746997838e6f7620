//! Validates `extra_ports` and `extra_protocols`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_model::{Config, PortRange, PortSet, Protocol, Service, ServiceMatch, VirtualServer};

use super::{Check, service_matches};

/// The ports and marks that are in use.
#[derive(Default)]
struct Taken<'a> {
    /// Disjoint ranges by their first port, each with its last port and its virtual server.
    ports: BTreeMap<(IpAddr, Protocol, u16), (u16, &'a Service)>,
    marks: BTreeSet<u32>,
}

impl Check {
    pub(super) fn port_sets(&mut self, config: &Config) {
        let all = || config.virtual_servers.iter().enumerate();
        if !all().any(|(_, server)| server.has_port_set()) {
            return;
        }
        let mut taken = Taken::default();
        for (_, server) in all().filter(|(_, server)| !server.has_port_set()) {
            for at in service_matches(config, server) {
                match at {
                    ServiceMatch::Address { address, port } => drop(
                        taken
                            .ports
                            .insert((address, server.protocol, port), (port, &server.service)),
                    ),
                    ServiceMatch::Fwmark { mark, .. } => drop(taken.marks.insert(mark)),
                }
            }
        }
        for (index, server) in all().filter(|(_, server)| server.has_port_set()) {
            let key = if server.extra_ports.is_empty() { "extra_protocols" } else { "extra_ports" };
            self.at_path(&[&index.to_string(), key], |check| {
                check.port_set(key, server, &mut taken)
            });
        }
    }

    fn port_set<'a>(&mut self, key: &str, server: &'a VirtualServer, taken: &mut Taken<'a>) {
        let Some(PortSet { address, protocols, ports }) = server.port_set() else {
            return self.error(
                format!("{key} requires address"),
                "remove it, or give the virtual server an address",
            );
        };
        for range @ PortRange { first, last } in ports {
            if first == 0 || first > last {
                return self.error(
                    format!("{range} is not a valid port or range with {key}"),
                    "use ports from 1 to 65535, the lower one first",
                );
            }
            for &protocol in &protocols {
                let below = taken
                    .ports
                    .range((address, protocol, 0)..=(address, protocol, last))
                    .next_back();
                if let Some((_, (end, owner))) = below.filter(|(_, (end, _))| *end >= first) {
                    let port = last.min(*end);
                    let name = protocol.name();
                    return self.error(format!("{address} port {port} ({name}) already belongs to virtual_server {owner}"), "list each port and protocol once");
                }
                taken.ports.insert((address, protocol, first), (last, &server.service));
            }
        }
        if let Some(mark) = server.port_set_mark().filter(|mark| !taken.marks.insert(*mark)) {
            self.error(
                format!("another virtual server has the firewall mark {mark}, which {key} needs"),
                "put another of the ports into address; the mark is derived from it",
            );
        }
    }
}
