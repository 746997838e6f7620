//! Decides which clients are refused.
//!
//! The resets with which a NAT real server refuses a SYN are hidden. The client repeats its SYN after
//! a second, and by then the check has taken that server out. But if no server is left, a client
//! should learn that at once.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use leasehold_model::{
    Check, CheckKind, Family, Forward, PortSet, Protocol, ServiceMatch, VirtualServer,
};

use super::nft::{Contents, header, set};
use super::port_lookups::PortLookups;
use super::{Server, Table};

/// A client repeats its SYN after 1 s and after 3 s. By then the check must have failed.
const OUT_WITHIN_MS: u32 = 2500;

/// The address whose refusals may be hidden. That is so only if a refusal is sure to take its server
/// out soon, and if another server is there for the repeated SYN. Otherwise a client would wait in
/// vain for an answer that it could have had at once.
pub(super) fn hidden_at(
    server: &VirtualServer,
    at: ServiceMatch,
    servers: &[Server],
) -> Option<SocketAddr> {
    let quick = server.check.as_ref();
    let quick = quick.filter(|check| check.interval_ms.saturating_mul(check.fall) <= OUT_WITHIN_MS);
    let ServiceMatch::Address { address, port: port @ 1.. } = at else { return None };
    let has_tcp =
        server.protocol == Protocol::Tcp || server.extra_protocols.contains(&Protocol::Tcp);
    let serving = || servers.iter().filter(|entry| entry.weight > 0);
    let is_watched = server.real_servers.iter().all(|real| {
        let target = server.destination(real.address).port();
        let target = if target == 0 { port } else { target };
        let watches = |own: &Check| {
            matches!(own.kind, CheckKind::Tcp | CheckKind::Http(_))
                && own.has_quick_timers()
                && own.retry == 0
                && own.connect.unwrap_or(real.address) == (real.address.ip(), target).into()
        };
        quick.is_some_and(|check| check.tcp_port(real.address) == Some(target))
            || real.checks.iter().any(watches)
    });
    let has_nat = serving().any(|entry| entry.forward == Forward::Nat);
    (has_tcp && is_watched && has_nat && serving().count() > 1).then_some((address, port).into())
}

/// The nftables table that drops the refusals from `addresses`; empty if there are
/// none.
///
/// - A refusal has the ACK flag and sequence number 0 (RFC 9293, 3.10.7.1). The reset that answers a
///   tickled client has no ACK flag, and that of an open connection has its sequence number.
/// - The chain comes after source NAT. By then the reset has the VIP as its source, and the balancer
///   has seen it, so the repeated SYN is scheduled anew.
/// - A `ct` expression would switch conntrack on for the whole host.
#[must_use]
pub fn refusal_table(addresses: &BTreeSet<SocketAddr>) -> Contents {
    let rule = |family| {
        let own = addresses.iter().filter(|at| Family::of(at.ip()) == family);
        let elements = Vec::from_iter(own.map(|at| format!("{} . {}", at.ip(), at.port())));
        (!elements.is_empty()).then(|| {
            format!(
                "tcp flags & (rst | ack) == rst | ack tcp sequence 0 {} saddr . tcp sport {} drop",
                header(family),
                set(elements)
            )
        })
    };
    let rules = Vec::from_iter([Family::Inet, Family::Inet6].into_iter().filter_map(rule));
    let mut contents = Contents::default();
    if !rules.is_empty() {
        contents.add_base_chain("refusals", "filter hook postrouting priority 101", rules);
    }
    contents
}

/// The TCP ports at which IPVS has no server for any client. A persistent client may still have one.
#[must_use]
pub fn closed_ports(table: &Table) -> Vec<PortSet> {
    let closed = table.iter().filter(|(_, service)| {
        !service.is_standby
            && service.settings.persistence.is_none()
            && service.servers.iter().all(|server| server.weight == 0)
    });
    let ports = closed.filter_map(|(key, service)| service.ports(*key));
    let tcp = ports.filter(|ports| ports.protocols.contains(&Protocol::Tcp));
    tcp.map(|ports| PortSet { protocols: vec![Protocol::Tcp], ..ports }).collect()
}

/// The table that resets a SYN to the [`closed_ports`], after the firewall and before IPVS. IPVS would
/// answer by ICMP, whose rate the kernel limits, so some clients would wait for seconds.
#[must_use]
pub fn closed_table(closed: &[PortSet]) -> Contents {
    let mut contents = Contents::default();
    if !closed.is_empty() {
        // IPVS gives a packet with the operator's mark to the service of that mark.
        let rules = PortLookups::of(closed, "goto refuse").rules("meta mark 0", "vmap").collect();
        contents.add_base_chain("input", "filter hook input priority 96", rules);
        let refuse = "tcp flags & (syn | ack) == syn reject with tcp reset";
        contents.add_chain("refuse", vec![refuse.to_owned()]);
    }
    contents
}
