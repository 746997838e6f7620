//! Makes conntrack forget the closed connections and unfinished handshakes of our services early.
//!
//! With the kernel's timeouts, 2,200 new connections a second fill its usual table, and a small SYN
//! flood uses up a real server's source ports. The host's other connections keep those timeouts.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Config, Protocol, ServiceMatch};

use super::nft::{Contents, set};
use super::port_lookups::{PortLookups, ports_of};
use crate::firewall::has_nat;

/// The longest round trip of a client that still gets in, since a repeated SYN or SYN-ACK does not
/// start this time anew. A real server's source ports then bear 6,000 forged SYNs a second.
const HANDSHAKE_S: u32 = 10;

/// The name of a timeout object and of the chain that sets it, and the seconds for which it keeps a
/// closed connection.
type Policy = (&'static str, u32);

/// Long enough to pass on a repeated FIN.
const NAT: Policy = ("timeouts-nat", 10);
/// A real server keeps a closed connection for 60 s. The next client to get its source port would have
/// other sequence numbers and timestamps, so the server could ignore its SYN.
pub const SOURCE_PORT_RESTS_S: u32 = 65;
const SOURCE_NAT: Policy = ("timeouts-source-nat", SOURCE_PORT_RESTS_S);

/// The table for the TCP services with NAT; empty if there are none. It switches conntrack on.
///
/// It has only the objects in use: to delete one, as a flush of the ruleset does, the kernel walks all
/// entries, and the repair of our tables waits for that.
#[must_use]
pub fn timeout_table(config: &Config) -> Contents {
    let mut lookups = PortLookups::default();
    let mut policies = BTreeSet::new();
    let mut marks = BTreeMap::new();
    for server in config.virtual_servers.iter().filter(|server| has_nat(server)) {
        let policy @ (name, _) = if server.has_source_nat() { SOURCE_NAT } else { NAT };
        policies.insert(policy);
        let verdict = format!("goto {name}");
        for at in config.service_matches(server) {
            match at {
                ServiceMatch::Fwmark { mark, .. } => drop(marks.insert(mark, verdict.clone())),
                ServiceMatch::Address { address, port } => {
                    let mut ports = ports_of(server, address, port);
                    ports.protocols.retain(|protocol| *protocol == Protocol::Tcp);
                    lookups.insert(&ports, &verdict);
                }
            }
        }
    }
    let mut rules = Vec::from_iter(lookups.rules("ct state new", "vmap"));
    if !marks.is_empty() {
        let marks = marks.iter().map(|(mark, verdict)| format!("{mark} : {verdict}"));
        rules.insert(0, format!("ct state new meta mark vmap {}", set(marks)));
    }
    let mut contents = Contents::default();
    if rules.is_empty() {
        return contents;
    }
    // After the operator's marks, and before the destination is translated.
    contents.add_base_chain("prerouting", "filter hook prerouting priority -101", rules);
    for (name, closed_s) in policies {
        let policy =
            format!("syn_sent: {HANDSHAKE_S}, syn_recv: {HANDSHAKE_S}, time_wait: {closed_s}");
        contents.add_object("ct timeout", name, format!("protocol tcp\npolicy = {{ {policy} }}"));
        contents.add_chain(name, vec![format!("meta l4proto tcp ct timeout set \"{name}\"")]);
    }
    contents
}
