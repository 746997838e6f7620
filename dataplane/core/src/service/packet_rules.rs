//! The nftables rules beside the balancer: firewall marks for port sets, source NAT, and the
//! exemption of DR and TUN services from connection tracking.
//!
//! They depend on neither leases nor health, and are harmless without a service. So every director has
//! them all the time, and a takeover does not wait for `nft`.

use std::collections::BTreeSet;

use leasehold_model::{Config, Forward, PortSet, ServiceMatch, VirtualServer};

use super::nft::{Contents, set};
use super::port_lookups::{PortLookups, ports_of};
use super::source_nat::SourceRules;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PacketRules {
    marks: Vec<(PortSet, u32)>,
    source_nat: SourceRules,
    source_nat_instances: BTreeSet<String>,
    /// The instances that have lost their source NAT, but whose removed real servers may still drain.
    draining_instances: BTreeSet<String>,
    /// Whether a packet is tracked. Empty if all packets are.
    tracking: PortLookups,
    /// The instances that can't be served without these rules.
    pub instances: BTreeSet<String>,
}

impl PacketRules {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let mut rules = Self::default();
        let needs_rules =
            |server: &&VirtualServer| server.has_source_nat() || server.has_port_set();
        let mut servers = config.virtual_servers.iter().filter(needs_rules).peekable();
        if servers.peek().is_none() {
            return rules;
        }
        let vips = config.vip_index();
        rules.source_nat = SourceRules::of(config, &vips);
        for server in servers {
            rules.marks.extend(server.port_set().zip(server.port_set_mark()));
            for instance in vips.of_server(server).into_iter().filter_map(|(_, name)| name) {
                rules.instances.insert(instance.to_owned());
                if server.has_source_nat() {
                    rules.source_nat_instances.insert(instance.to_owned());
                }
            }
        }
        rules
    }

    /// Adds the exemption of the services that use no NAT. A director sees only one direction of their
    /// connections, so a stateful firewall would take packets for invalid.
    #[must_use]
    pub fn with_untracked_services(mut self, config: &Config) -> Self {
        if !config.virtual_servers.iter().any(is_direct) {
            return self;
        }
        // A service with NAT is listed too, because it may have a port of a service for all ports.
        for server in &config.virtual_servers {
            let verdict = if is_direct(server) { "goto untracked" } else { "accept" };
            for at in config.service_matches(server) {
                if let ServiceMatch::Address { address, port } = at {
                    self.tracking.insert(&ports_of(server, address, port), verdict);
                }
            }
        }
        self
    }

    /// Goes on translating the connections that have begun under the `former` rules, until
    /// [`end_drains`](Self::end_drains).
    #[must_use]
    pub fn with_connections_of(mut self, former: &Self) -> Self {
        let lost = former.translated().filter(|name| !self.source_nat_instances.contains(*name));
        self.draining_instances = lost.cloned().collect();
        self
    }

    /// Call this once no removed real server has a connection left. Returns whether that matters.
    pub fn end_drains(&mut self) -> bool {
        !std::mem::take(&mut self.draining_instances).is_empty()
    }

    /// The instances whose connections may use source NAT.
    pub fn translated(&self) -> impl Iterator<Item = &String> {
        self.source_nat_instances.iter().chain(&self.draining_instances)
    }

    /// The contents of the nftables table; empty if no table is needed.
    #[must_use]
    pub fn contents(&self) -> Contents {
        let mut contents = Contents::default();
        if !self.marks.is_empty() {
            // IPVS reads the mark at priority 99 of input and -98 of output. The mark is set just
            // before and cleared after, because other programs give its bits their own meanings.
            let mut lookups = PortLookups::default();
            self.marks.iter().for_each(|(ports, mark)| lookups.insert(ports, &mark.to_string()));
            let rules: Vec<_> = lookups.rules("meta mark set", "map").collect();
            let unless_marked = [&["meta mark != 0 return".to_owned()], &*rules].concat();
            let marks = set(self.marks.iter().map(|(_, mark)| mark));
            let clear = vec![format!("meta mark {marks} meta mark set 0")];
            contents.add_base_chain("mark-input", "filter hook input priority 97", rules);
            contents.add_base_chain(
                "mark-output",
                "filter hook output priority -101",
                unless_marked,
            );
            contents.add_base_chain("clear-mark", "filter hook output priority -97", clear);
        }
        if !self.source_nat.is_empty() || !self.draining_instances.is_empty() {
            let mut rules = self.source_nat.rules(&mut contents);
            if rules.is_empty() {
                // The kernel translates open connections only while some rule needs conntrack.
                rules.push("ct status snat accept".to_owned());
            }
            contents.add_base_chain("source-nat", "nat hook postrouting priority 99", rules);
        }
        let rules = Vec::from_iter(self.tracking.rules("", "vmap"));
        if !rules.is_empty() {
            contents.add_chain("untracked", vec!["notrack".to_owned()]);
            contents.add_base_chain("tracking", "filter hook prerouting priority -300", rules);
        }
        contents
    }
}

/// Whether no reply of this service passes the director.
fn is_direct(server: &VirtualServer) -> bool {
    let real = server.real_servers.iter().map(|real| real.lb_kind);
    let mut kinds = real.chain(server.sorry_server.iter().map(|sorry| sorry.lb_kind));
    !server.real_servers.is_empty()
        && kinds.all(|kind| kind.unwrap_or(server.lb_kind) != Forward::Nat)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{config, server};

    #[test]
    fn only_a_service_without_nat_is_untracked() {
        let chains = |servers| {
            let config = config(servers);
            PacketRules::default().with_untracked_services(&config).contents().script("t")
        };
        let mut mixed = server("10.0.0.1:80", &["10.1.0.1:80", "10.1.0.2:80"]);
        mixed.real_servers[0].lb_kind = Some(Forward::Nat);
        assert!(!chains(vec![mixed.clone()]).contains("chain"));
        let text = chains(vec![server("10.0.0.1:0", &["10.1.0.1:0"]), mixed]);
        let places = ["tcp . 10.0.0.1 . 80 : accept", "tcp . 10.0.0.1 : goto untracked"]
            .map(|element| text.find(element).expect(&text));
        assert!(places.is_sorted(), "{text}");
    }

    #[test]
    fn source_nat_outlasts_its_last_real_server_until_the_drains_end() {
        let mut pool = server("10.0.0.1:80", &["10.1.0.1:80", "10.1.0.2:80"]);
        pool.lb_kind = Forward::Nat;
        pool.real_servers[1].source_nat = true;
        let before = PacketRules::of(&config(vec![pool.clone()]));
        pool.real_servers.pop();
        let without = PacketRules::of(&config(vec![pool]));
        assert!(without.contents().is_empty());

        let draining = without.clone().with_connections_of(&before);
        let mut changed_again = without.clone().with_connections_of(&draining);
        assert!(changed_again.contents().script("t").contains("ct status snat accept"));
        assert_eq!(Vec::from_iter(changed_again.translated()), ["left"]);
        changed_again.end_drains();
        assert_eq!(changed_again, without);
    }
}
