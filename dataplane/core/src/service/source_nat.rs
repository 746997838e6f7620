//! The nftables rules that translate the source of balanced connections.
//!
//! They see a connection's first packet after the balancer has chosen its real server, so they find the
//! service by the destination that conntrack has recorded. Services share the rules, and each rule is
//! one lookup in a hash table. Only a range of ports needs rules of its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_model::{
    Config, Family, PortRange, PortSet, Protocol, ServiceMatch, SourceNat, VipIndex,
};

use super::nft::{Contents, header, set};
use super::port_lookups::ports_of;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceRules {
    /// The elements of each rule's set or map.
    rules: BTreeMap<Rule, BTreeSet<String>>,
}

/// Rules sort in the order in which they must run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rule {
    /// As in IPVS, a service for all ports gets what no other service takes.
    is_for_all_ports: bool,
    step: Step,
    family: Family,
    service: Lookup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// Masquerades the connections to single real servers.
    Servers,
    /// Leaves alone what the balancer has not translated: a standby forwards it, or DR does.
    Untranslated,
    /// Leaves alone a service that would otherwise be taken for the one with all ports.
    Kept,
    /// Masquerades whole services.
    Services,
    /// Masquerades the director's own connections. If they came from a VIP, the fence would drop them
    /// after a move, for as long as their conntrack entries last.
    Own,
    /// Takes the nth VIP of a list with a chance of 1 in n, which gives all VIPs the same share. A
    /// counter would keep step with the round robin, so that each real server saw only one VIP.
    Vip(Reverse<usize>),
}

/// What tells a service from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lookup {
    Mark,
    Address,
    Port(Protocol),
    Range(Protocol, PortRange),
}

const ALL_PORTS: PortRange = PortRange { first: 1, last: u16::MAX };

impl SourceRules {
    pub(super) fn of(config: &Config, vips: &VipIndex<'_>) -> Self {
        let mut rules = Self::default();
        let servers = || config.virtual_servers.iter();
        let matches = servers().filter(|server| server.has_source_nat());
        let matches = matches.flat_map(|server| config.service_matches(server));
        let with_all_ports = BTreeSet::from_iter(matches.filter_map(|at| match at {
            ServiceMatch::Address { address, port } => (port == 0).then_some(address),
            ServiceMatch::Fwmark { .. } => None,
        }));
        for server in servers().filter(|it| it.has_source_nat() || !with_all_ports.is_empty()) {
            let sources = Vec::from_iter(vips.nat_sources(server).map(|(to, how)| (to.ip(), how)));
            let masqueraded = sources.iter().filter(|(_, how)| **how == SourceNat::Masquerade);
            let masqueraded = Vec::from_iter(masqueraded.map(|(to, _)| *to));
            // All servers that are not masqueraded have the virtual server's setting.
            let usual =
                sources.iter().map(|(_, how)| *how).find(|how| **how != SourceNat::Masquerade);
            let usual = usual.or(sources.first().map(|(_, how)| *how)).unwrap_or(&SourceNat::Off);
            for at in config.service_matches(server) {
                match at {
                    ServiceMatch::Fwmark { mark, family } => {
                        rules.add_mark(mark, family, &masqueraded)
                    }
                    ServiceMatch::Address { address, port } => {
                        let ports = ports_of(server, address, port);
                        // A real server at the VIP itself is this host, and needs no translation.
                        let is_single = |to: &&IpAddr| match **to == address {
                            true => vips.of(address).is_none(),
                            false => *usual != SourceNat::Masquerade,
                        };
                        for to in masqueraded.iter().filter(is_single) {
                            rules.add(Step::Servers, &ports, &format!(" . {to}"));
                        }
                        if usual.is_on() {
                            rules.add_service(&ports, usual.vips(&at));
                        } else if port != 0 && with_all_ports.contains(&address) {
                            rules.add(Step::Kept, &ports, "");
                        }
                    }
                }
            }
        }
        rules
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns the rules, and adds their named sets to `contents`.
    pub(super) fn rules(&self, contents: &mut Contents) -> Vec<String> {
        let mut rules = Vec::new();
        for (rule, elements) in &self.rules {
            let mut elements = set(elements);
            if let Some((name, kind)) = rule.named_set() {
                contents.add_object("set", &name, format!("type {kind}\nelements = {elements}"));
                elements = format!("@{name}");
            }
            rules.push(rule.text(&elements));
        }
        rules
    }

    /// A mark is also on packets that are not balanced, so each real server is listed.
    fn add_mark(&mut self, mark: u32, family: Family, servers: &[IpAddr]) {
        let rule =
            Rule { is_for_all_ports: false, step: Step::Servers, family, service: Lookup::Mark };
        for to in servers {
            self.rules.entry(rule).or_default().insert(format!("{mark} . {to}"));
        }
    }

    /// Without `vips`, the service is masqueraded.
    fn add_service(&mut self, ports: &PortSet, vips: &[IpAddr]) {
        let address = ports.address;
        let untranslated = Rule {
            is_for_all_ports: false,
            step: Step::Untranslated,
            family: Family::of(address),
            service: Lookup::Address,
        };
        self.rules.entry(untranslated).or_default().insert(format!("{address} . {address}"));
        self.add(if vips.is_empty() { Step::Services } else { Step::Own }, ports, "");
        for (nth, vip) in (1..).zip(vips) {
            self.add(Step::Vip(Reverse(nth)), ports, &format!(" : {vip}"));
        }
    }

    /// Adds the elements for `ports`, each followed by `rest`.
    fn add(&mut self, step: Step, PortSet { address, protocols, ports }: &PortSet, rest: &str) {
        for (protocol, range) in
            protocols.iter().flat_map(|of| ports.iter().map(move |at| (*of, *at)))
        {
            let (service, element) = match range.first == range.last {
                true => (Lookup::Port(protocol), format!("{address} . {range}{rest}")),
                false => (Lookup::Range(protocol, range), format!("{address}{rest}")),
            };
            let family = Family::of(*address);
            let rule = Rule { is_for_all_ports: range == ALL_PORTS, step, family, service };
            self.rules.entry(rule).or_default().insert(element);
        }
    }
}

impl Rule {
    fn text(&self, elements: &str) -> String {
        let ip = header(self.family);
        let address = format!("ct original {ip} daddr");
        // `nft` knows the type of `proto-dst` only after a single protocol.
        let (only, key) = match self.service {
            Lookup::Mark => (String::new(), "meta mark".to_owned()),
            Lookup::Address => (String::new(), address),
            Lookup::Port(protocol) => (
                format!("meta l4proto {} ", protocol.name()),
                format!("{address} . ct original proto-dst"),
            ),
            Lookup::Range(protocol, range) => (
                format!("meta l4proto {} ct original proto-dst {range} ", protocol.name()),
                address,
            ),
        };
        only + &match self.step {
            Step::Servers => format!("{key} . {ip} daddr {elements} masquerade"),
            Step::Untranslated => format!("{key} . {ip} daddr {elements} return"),
            Step::Kept => format!("{key} {elements} return"),
            Step::Services => format!("{key} {elements} masquerade"),
            Step::Own => format!("{key} {elements} fib saddr type local masquerade"),
            Step::Vip(Reverse(1)) => format!("snat {ip} to {key} map {elements}"),
            Step::Vip(Reverse(nth)) => {
                format!("numgen random mod {nth} 0 snat {ip} to {key} map {elements}")
            }
        }
    }

    /// The name and the type of the rule's set, if it needs a name. `nft` 1.0.6 lists an anonymous set
    /// without its ports if they come from conntrack, and then refuses its own listing.
    fn named_set(&self) -> Option<(String, String)> {
        let Lookup::Port(protocol) = self.service else { return None };
        let address = if self.family == Family::Inet { "ipv4_addr" } else { "ipv6_addr" };
        let service = format!("{address} . inet_service");
        let (name, kind) = match self.step {
            Step::Servers => ("source-nat-servers", format!("{service} . {address}")),
            Step::Kept => ("source-kept", service),
            Step::Services => ("source-nat-services", service),
            Step::Own => ("source-vip-services", service),
            Step::Untranslated | Step::Vip(_) => return None,
        };
        Some((format!("{name}-{}-{}", protocol.name(), header(self.family)), kind))
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::{Forward, VirtualServer};

    use super::*;
    use crate::fixture::{config, server};

    fn pool(address: &str, source_nat: SourceNat, real: &[&str]) -> VirtualServer {
        VirtualServer { lb_kind: Forward::Nat, source_nat, ..server(address, real) }
    }

    fn text(servers: Vec<VirtualServer>) -> (String, Vec<String>) {
        let config = config(servers);
        let mut sets = Contents::default();
        let rules = SourceRules::of(&config, &config.vip_index()).rules(&mut sets);
        (sets.script("t"), rules)
    }

    #[test]
    fn servers_that_are_treated_alike_are_not_listed() {
        for form in [SourceNat::Masquerade, SourceNat::OwnVip] {
            let (sets, rules) = text(vec![pool("10.0.0.1:80", form, &["10.1.0.1:80"])]);
            assert!(sets.contains("{ 10.0.0.1 . 80 }"), "{sets}");
            assert!(!(sets + &rules.concat()).contains("10.1.0.1"));
        }
    }

    #[test]
    fn a_holder_and_a_server_with_its_own_setting_are_masqueraded_first() {
        let real = ["10.1.0.1:80", "10.1.0.2:80", "127.0.0.1:80", "10.0.0.2:80", "10.0.0.1:81"];
        let mut server = pool("10.0.0.1:80", SourceNat::OwnVip, &real);
        server.real_servers[1].source_nat = true;
        let (sets, rules) = text(vec![server]);
        let listed =
            ["10.0.0.2", "10.1.0.2", "127.0.0.1"].map(|to| format!("10.0.0.1 . 80 . {to}"));
        assert!(sets.contains(&set(listed)), "{sets}");
        assert!(rules[0].ends_with("@source-nat-servers-tcp-ip masquerade"), "{rules:?}");
    }

    #[test]
    fn a_service_for_all_ports_comes_after_the_others() {
        let (_, rules) = text(vec![
            pool("10.0.0.1:0", SourceNat::Masquerade, &["10.1.0.1:0"]),
            pool("10.0.0.1:80", SourceNat::Off, &["10.1.0.1:80"]),
            pool("10.0.0.1:81", SourceNat::OwnVip, &["10.1.0.1:80"]),
        ]);
        let place = |part| rules.iter().position(|rule| rule.contains(part)).expect(part);
        let parts = ["10.0.0.1 . 10.0.0.1", "@source-kept", "81 : 10.0.0.1", "1-65535"];
        assert!(parts.map(place).is_sorted(), "{rules:?}");
    }
}
