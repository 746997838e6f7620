//! The *hold*: an nftables table that drops the packets of connections whose entries are not written
//! yet. Their senders repeat them. Without it, this host or another real server would reset them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use leasehold_model::Family;

use super::{Kind, Target};
use crate::service::{Contents, header, set};

/// During a hold, source NAT gives new connections these ports, or they could take the port of an
/// unwritten entry. Few connections have them otherwise, and those are written first.
pub const SPARE_PORTS: RangeInclusive<u16> = 1024..=5119;

/// A target whose entries are being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    pub target: Target,
    /// The entries that a new client could disturb are written.
    pub admits_clients: bool,
}

const IS_SYN: &str = "tcp flags & (syn | ack) == syn";

/// Empty if nothing is `held`.
#[must_use]
pub fn hold_table(held: &[Held], is_ipvs: bool) -> Contents {
    let mut contents = Contents::default();
    // The first datagram of a UDP flow looks like any other, so those entries are written first.
    let held = held.iter().filter(|it| it.target.kind == Kind::Tcp || !it.admits_clients);
    let targets = || held.clone().map(|it| it.target);
    if targets().next().is_none() {
        return contents;
    }
    let closed = held.clone().filter(|it| !it.admits_clients).map(|it| it.target);
    let to_closed = drops("daddr . th dport", closed.map(|it| (it.kind, it.vip)));
    let to_services = drops("daddr . th dport", targets().map(|it| (it.kind, it.vip)));
    let from_servers = drops("saddr . th sport", targets().map(|it| (it.kind, it.real)));
    let pass_syn = vec![format!("{IS_SYN} accept")];
    // That is behind conntrack's lookup, and before any translation.
    let first = "filter hook prerouting priority -150";
    if is_ipvs {
        let pass_known = vec!["tcp flags & (syn | ack) != syn accept".to_owned()];
        contents.add_base_chain("new-clients", first, [pass_known, to_closed].concat());
        // These chains are behind those of IPVS, and so see only what it has no entry for.
        let sources = BTreeSet::from_iter(targets().filter_map(|it| it.source));
        let to_source = |vip| format!("{} daddr {vip} jump replies", header(Family::of(vip)));
        let input = [pass_syn, to_services, sources.into_iter().map(to_source).collect()];
        contents.add_base_chain("input", "filter hook input priority 101", input.concat());
        let forward = vec!["jump replies".to_owned()];
        contents.add_base_chain("forward", "filter hook forward priority 101", forward);
        contents.add_chain("replies", from_servers);
    } else {
        let pass_known = vec!["ct state established,related,untracked accept".to_owned()];
        let rules = [pass_known, to_closed, pass_syn, to_services, from_servers];
        contents.add_base_chain("prerouting", first, rules.concat());
    }
    let rules = spare_ports(targets());
    if rules.len() > 1 {
        contents.add_base_chain("spare-ports", "nat hook postrouting priority 98", rules);
    }
    contents
}

/// `key` selects an address and a port of the packet.
fn drops(key: &str, ends: impl Iterator<Item = (Kind, SocketAddr)>) -> Vec<String> {
    let mut by_header: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (kind, end) in ends {
        let element = format!("{} . {} . {}", kind.protocol().name(), end.ip(), end.port());
        by_header.entry(header(Family::of(end.ip()))).or_default().insert(element);
    }
    let rule = |(ip, elements)| format!("meta l4proto . {ip} {key} {} drop", set(elements));
    by_header.into_iter().map(rule).collect()
}

/// The host's own connections are left to the usual rules, which masquerade them.
fn spare_ports(targets: impl Iterator<Item = Target>) -> Vec<String> {
    let mut services: BTreeMap<_, (_, BTreeSet<_>)> = BTreeMap::new();
    for target in targets.filter(|it| it.kind == Kind::Tcp) {
        if let Some(source) = target.source {
            services
                .entry(target.vip)
                .or_insert((source, BTreeSet::new()))
                .1
                .insert(target.real.ip());
        }
    }
    let rule = |(vip, (source, servers)): (SocketAddr, _)| {
        let ip = header(Family::of(vip.ip()));
        format!(
            "meta l4proto tcp ct original {ip} daddr {} ct original proto-dst {} {ip} daddr {} \
             snat {ip} to {}-{}",
            vip.ip(),
            vip.port(),
            set(servers),
            SocketAddr::new(source, *SPARE_PORTS.start()),
            SPARE_PORTS.end()
        )
    };
    ["fib saddr type local return".to_owned()]
        .into_iter()
        .chain(services.into_iter().map(rule))
        .collect()
}
