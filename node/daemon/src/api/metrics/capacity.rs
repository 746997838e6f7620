//! Metrics of what limits the rate of new connections.

use leasehold_dataplane::capacity::SOURCE_PORTS;

use super::exposition::Exposition;
use crate::member::capacity::Figures;

pub(super) fn write(out: &mut Exposition, Figures { conntrack, ports }: &Figures) {
    out.gauge(
        "leasehold_conntrack_entries",
        "The entries in this host's conntrack table.",
        conntrack.entries,
    );
    out.gauge(
        "leasehold_conntrack_entries_limit",
        "The most entries that the conntrack table takes; 0 without conntrack.",
        conntrack.limit,
    );
    let ports = Vec::from_iter(ports.iter().map(|(server, used)| (server.to_string(), *used)));
    out.gauges(
        "leasehold_real_server_source_ports_used",
        "The source ports that source NAT uses for the real server, at its busiest source address. \
         Absent while they are far from running out.",
        ports.iter().map(|(server, used)| ([("real_server", &**server)], *used)),
    );
    out.gauge(
        "leasehold_source_ports_limit",
        "The source ports that one source address has for one real server.",
        SOURCE_PORTS,
    );
}
