//! The nftables rules around the copying of connections.

use std::net::SocketAddrV4;

use leasehold_model::{Config, ServiceMatch};

use super::nft::Contents;
use super::port_lookups::{PortLookups, ports_of};
use crate::firewall::has_nat;

/// Spares the kernel most conntrack events of the NAT services that do not keep their connections. Those
/// that a flow log needs stay. Empty if there are no such services. It switches conntrack on.
#[must_use]
pub fn event_table(config: &Config) -> Contents {
    let mut contents = Contents::default();
    let servers = || config.virtual_servers.iter().filter(|server| has_nat(server));
    if servers().all(|server| server.keep_connections) {
        return contents;
    }
    // The other services are listed too, because one may have a port of a service for all ports.
    let mut lookups = PortLookups::default();
    for server in servers() {
        let verdict = if server.keep_connections { "accept" } else { "goto quiet" };
        for at in config.service_matches(server) {
            if let ServiceMatch::Address { address, port } = at {
                lookups.insert(&ports_of(server, address, port), verdict);
            }
        }
    }
    let rules = lookups.rules("ct state new", "vmap").collect();
    contents.add_base_chain("prerouting", "filter hook prerouting priority -101", rules);
    contents.add_chain("quiet", vec!["ct event set new,destroy".to_owned()]);
    contents
}

/// IPVS's `backup` daemon takes entries from any local program. This leaves that to one `user`.
#[must_use]
pub fn backup_table(backup: SocketAddrV4, user: u32) -> Contents {
    let mut contents = Contents::default();
    let rule =
        format!("ip daddr {} udp dport {} meta skuid != {user} drop", backup.ip(), backup.port());
    contents.add_base_chain("output", "filter hook output priority 0", vec![rule]);
    contents
}
