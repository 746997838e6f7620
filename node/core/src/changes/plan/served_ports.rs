//! Finds the new virtual servers that take a port away from what serves it now.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use leasehold_model::{Config, PortSet, Protocol, ServiceMatch, VirtualServer};

/// The new virtual servers, by name, that take over a port of an existing VIP, each with that VIP.
/// The port is served by one of the director's `listeners`, or by a virtual server that the change
/// removes and that is not `down`.
#[must_use]
pub fn served_ports_taken(
    before: &Config,
    after: &Config,
    listeners: &[(Protocol, SocketAddr)],
    down: &BTreeSet<String>,
) -> BTreeMap<String, IpAddr> {
    let changes = || after.virtual_servers.since(&before.virtual_servers);
    let removed = changes().filter(|change| change.after.is_none());
    let removed = removed.filter_map(|change| change.before);
    let mut balanced: BTreeMap<IpAddr, Vec<PortSet>> = BTreeMap::new();
    for server in removed.filter(|server| !down.contains(&server.name())) {
        for ports in port_sets(before, server) {
            balanced.entry(ports.address).or_default().push(ports);
        }
    }
    let vips = before.vip_index();
    let is_served = |ports: &PortSet| {
        let mut earlier = balanced.get(&ports.address).into_iter().flatten();
        vips.of(ports.address).is_some()
            && (listeners.iter().any(|listener| reaches(ports, *listener))
                || earlier.any(|earlier| overlap(earlier, ports)))
    };
    let added = changes().filter(|change| change.before.is_none());
    let taken = added.filter_map(|change| change.after).filter_map(|server| {
        Some((server.name(), port_sets(after, server).into_iter().find(is_served)?.address))
    });
    taken.collect()
}

/// The ports of a firewall mark are unknown.
fn port_sets(config: &Config, server: &VirtualServer) -> Vec<PortSet> {
    if let Some(ports) = server.port_set() {
        return vec![ports];
    }
    let single = |service| match service {
        ServiceMatch::Address { address, port } => {
            Some(PortSet::of_service(server.protocol, address, port))
        }
        ServiceMatch::Fwmark { .. } => None,
    };
    config.service_matches(server).into_iter().filter_map(single).collect()
}

/// A listener on `[::]` usually accepts IPv4 too.
fn reaches(ports: &PortSet, (protocol, local): (Protocol, SocketAddr)) -> bool {
    let is_wildcard = local.ip().is_unspecified() && (local.is_ipv6() || ports.address.is_ipv4());
    let address = if is_wildcard { ports.address } else { local.ip() };
    ports.contains(protocol, SocketAddr::new(address, local.port()))
}

fn overlap(old: &PortSet, new: &PortSet) -> bool {
    old.protocols.iter().any(|protocol| new.protocols.contains(protocol))
        && old
            .ports
            .iter()
            .any(|old| new.ports.iter().any(|new| old.first <= new.last && new.first <= old.last))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{WEB, read};
    use super::*;

    fn pool(address: &str, more: &str) -> String {
        format!("[[virtual_server]]\naddress = \"{address}\"\n{more}\n")
    }

    #[test]
    fn a_port_is_taken_from_a_listener_that_its_clients_reach() {
        let before = WEB.replace("priority = 100", "virtual_ipaddress_excluded = [\"fd00::1/64\"]");
        for (address, more, listener, expected) in [
            ("192.0.2.1:443", "", "0.0.0.0:443", true),
            ("192.0.2.1:443", "", "[::]:443", true),
            ("192.0.2.1:443", "", "192.0.2.1:443", true),
            ("192.0.2.1:443", "", "127.0.0.1:443", false),
            ("192.0.2.1:443", "", "0.0.0.0:444", false),
            ("192.0.2.1:443", "extra_ports = [444]", "0.0.0.0:444", true),
            ("192.0.2.1:443", "protocol = \"udp\"", "0.0.0.0:443", false),
            ("[fd00::1]:443", "", "[::]:443", true),
            ("[fd00::1]:443", "", "0.0.0.0:443", false),
        ] {
            let after = read(&(before.clone() + &pool(address, more)));
            let listeners = [(Protocol::Tcp, listener.parse().unwrap())];
            let taken = served_ports_taken(&read(&before), &after, &listeners, &BTreeSet::new());
            assert_eq!(taken.len(), usize::from(expected), "{address} {more} {listener}");
        }
    }

    #[test]
    fn nothing_is_served_on_a_new_vip() {
        let after = read(&WEB.replace("192.0.2.1", "192.0.2.3"));
        let listeners = [(Protocol::Tcp, "0.0.0.0:80".parse().unwrap())];
        assert!(served_ports_taken(&read(WEB), &after, &listeners, &BTreeSet::new()).is_empty());
    }

    #[test]
    fn a_port_is_taken_from_a_removed_virtual_server_that_was_up() {
        let after = read(
            &WEB.replace("1:80\"\n", "1:79\"\nextra_ports = [80]\n").replace(":80\"", ":79\""),
        );
        let taken = |down| served_ports_taken(&read(WEB), &after, &[], &down);
        assert_eq!(Vec::from_iter(taken(BTreeSet::new()).into_keys()), ["192.0.2.1:79"]);
        assert!(taken(["192.0.2.1:80".to_owned()].into()).is_empty());
    }
}
