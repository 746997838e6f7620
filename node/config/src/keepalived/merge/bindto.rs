//! Drops a health check's `bindto` if it differs between the files.
//!
//! `bindto` is usually the node's own address. The merged configuration is shared by all directors
//! and has no per-director source address for checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use leasehold_model::{CheckKind, Source, VirtualServer};

use crate::keepalived::lower::LoweredServer;
use crate::keepalived::report::Report;

/// Identifies a `bindto` by real server, check index and host number. Host 0 is the check itself,
/// and host n is the check's nth SMTP `host` block.
type SourceId = (SocketAddr, usize, usize);

/// Each file's version of a virtual server, without the `bindto` settings that differ between
/// files.
pub(super) fn without_own_addresses(
    members: &[&LoweredServer],
    report: &mut Report,
) -> Vec<VirtualServer> {
    let mut values: Vec<VirtualServer> =
        members.iter().map(|member| member.value.clone()).collect();
    let mut addresses_of: BTreeMap<SourceId, BTreeSet<Option<IpAddr>>> = BTreeMap::new();
    for (place, source) in values.iter_mut().flat_map(sources) {
        addresses_of.entry(place).or_default().insert(source.bindto);
    }
    addresses_of.retain(|_, addresses| addresses.len() > 1);
    if addresses_of.is_empty() {
        return values;
    }
    for (place, source) in values.iter_mut().flat_map(sources) {
        if addresses_of.contains_key(&place) {
            source.bindto = None;
        }
    }
    let written = members.iter().flat_map(|member| &member.places);
    let mut written = written.filter(|(path, _)| path.iter().any(|step| step == "bindto"));
    let at = written.next().map_or(members[0].at, |(_, at)| *at);
    let message = "bindto differs between the members, and is ignored: the routing table chooses \
                   the source address of checks";
    report.warn(
        at,
        message,
        "instead of bindto, use bind_if, or fwmark with a routing rule; their values can be the \
         same on every member",
    );
    values
}

fn sources(server: &mut VirtualServer) -> Vec<(SourceId, &mut Source)> {
    let mut all = Vec::new();
    for real in &mut server.real_servers {
        let address = real.address;
        for (index, check) in real.checks.iter_mut().enumerate() {
            all.push(((address, index, 0), &mut check.source));
            if let CheckKind::Smtp(smtp) = &mut check.kind {
                let hosts = smtp.hosts.iter_mut().enumerate();
                all.extend(
                    hosts.map(|(host, smtp_host)| {
                        ((address, index, host + 1), &mut smtp_host.source)
                    }),
                );
            }
        }
    }
    all
}
