//! nftables rules that find a value by a packet's protocol, address and port.
//!
//! Services share these rules, and each rule is one lookup in a hash table. Only a range of ports needs
//! a rule of its own: maps with ranges in a concatenation need a newer kernel, and are slow to load.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_model::{Family, PortRange, PortSet, VirtualServer};

use super::nft::{header, set};

/// The elements of each rule's map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PortLookups(BTreeMap<(Ports, &'static str), BTreeMap<String, String>>);

/// In the order of the rules. As in IPVS, a service for all ports gets what no other service takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ports {
    Range(PortRange),
    Single,
    All,
}

/// The packets of the service that `server` has at this address and port.
pub(super) fn ports_of(server: &VirtualServer, address: IpAddr, port: u16) -> PortSet {
    server.port_set().unwrap_or_else(|| PortSet::of_service(server.protocol, address, port))
}

impl PortLookups {
    /// All of `sets` have the same value.
    pub(super) fn of(sets: &[PortSet], value: &str) -> Self {
        let mut lookups = Self::default();
        sets.iter().for_each(|ports| lookups.insert(ports, value));
        lookups
    }

    pub(super) fn insert(&mut self, PortSet { address, protocols, ports }: &PortSet, value: &str) {
        for (protocol, range) in
            protocols.iter().flat_map(|of| ports.iter().map(move |at| (of, at)))
        {
            let (kind, port) = match (range.first, range.last) {
                (1, u16::MAX) => (Ports::All, String::new()),
                (first, last) if first == last => (Ports::Single, format!(" . {first}")),
                _ => (Ports::Range(*range), String::new()),
            };
            let elements = self.0.entry((kind, header(Family::of(*address)))).or_default();
            elements.insert(format!("{} . {address}{port}", protocol.name()), value.to_owned());
        }
    }

    /// The rules. Each passes the value to `statement`, and `map` is `map` or `vmap`.
    pub(super) fn rules(&self, statement: &str, map: &str) -> impl Iterator<Item = String> {
        self.0.iter().map(move |((ports, ip), elements)| {
            let key = format!("{statement} meta l4proto . {ip} daddr");
            let lookup = match ports {
                Ports::Range(range) => format!("th dport {range} {key}"),
                Ports::Single => format!("{key} . th dport"),
                Ports::All => key,
            };
            let elements = elements.iter().map(|(key, value)| format!("{key} : {value}"));
            format!("{lookup} {map} {}", set(elements))
        })
    }
}
