//! `[global]`: the settings of the whole cluster.

use leasehold_model::{Dataplane, Global, LvsTimeouts, SyncDaemon};

use super::instance::{garp, vrrp_version};
use super::notify::alerts;
use crate::document::codec::*;
use crate::document::write::Layout::Section;
use crate::document::{MAX_LVS_TIMEOUT_S, canonical};

/// With more than a second between announcements, a large set of VIPs would be announced too late.
const MAX_PACING_US: u32 = 1_000_000;

pub(super) fn global() -> Settings<Global> {
    settings! { Global::default();
        /// What alerts call the cluster.
        cluster_name: text().or("the first VIP"),
        /// The multicast group of IPv4 adverts.
        vrrp_mcast_group4: from_str("an IPv4 address").or("224.0.0.18"),
        /// The multicast group of IPv6 adverts.
        vrrp_mcast_group6: from_str("an IPv6 address").or("ff02::12"),
        /// The default `version` of instances. An instance always uses version 3 if it has IPv6
        /// VIPs or if `advert_int_ms` is not a whole number of seconds.
        vrrp_version: vrrp_version().or("2"),
        /// The default `garp` of instances.
        garp: garp("vrrp_garp").default_means("keepalived's"),
        /// The pause between two ARP announcements or probes on one port.
        garp_interval_us: nonzero(MAX_PACING_US).alias("vrrp_garp_interval"),
        /// The pause between two IPv6 neighbour announcements or probes on one port.
        gna_interval_us: nonzero(MAX_PACING_US).alias("vrrp_gna_interval"),
        /// Whether a new holder resets waiting TCP clients after a failover.
        tickle: boolean().or("true"),
        /// Binds VIPs without the short lifetime that misleads ntpd and dnsmasq. A killed holder then
        /// keeps the address behind its closed fence. Routed VIPs and directors without BPF ignore it.
        long_vip_lifetime: boolean(),
        /// Notify FIFOs, mail, webhooks, and the default user of scripts.
        alerts: alerts().table("[global.alerts]").layout(Section),
        /// The packet forwarder. `"auto"` uses IPVS if the kernel has it. Otherwise it uses nftables,
        /// unless firewalld runs.
        dataplane: choice([
            ("auto", Dataplane::Auto),
            ("ipvs", Dataplane::Ipvs),
            ("nftables", Dataplane::Nftables),
        ]),
        /// How long a real server keeps its connections after it is removed from the configuration.
        drain_timeout_ms: number(0..=86_400_000).or("60000"),
        /// Whether the holder may switch on `net.ipv4.vs.expire_nodest_conn`, which applies to the
        /// whole host. Without it, IPVS can't end or move the connections of a failed real server.
        expire_nodest_conn: boolean().or("true"),
        /// Where a service needs conntrack, each director raises `net.netfilter.nf_conntrack_max`
        /// and `nf_conntrack_buckets` to what a sixteenth of its memory holds, and never lowers
        /// them. `false` forbids that.
        raise_conntrack_max: boolean().or("true"),
        /// How long IPVS remembers idle connections. A timeout that is absent or 0 keeps the
        /// kernel's value.
        lvs_timeouts: lvs_timeouts(),
        /// Has no effect, since `keep_connections` copies the connections. It is kept for an export
        /// to keepalived.
        lvs_sync_daemon: sync_daemon().optional(),
        /// For each director, its name in logs and mail.
        router_id: named(text()).layout(Section),
    }
    .finish(|global, _| canonical::global(global))
}

fn lvs_timeouts() -> Codec<Option<LvsTimeouts>> {
    settings! { LvsTimeouts::default();
        /// The idle timeout of an established TCP connection, in seconds.
        tcp: nonzero(MAX_LVS_TIMEOUT_S),
        /// The timeout of a TCP connection after a FIN, in seconds.
        tcpfin: nonzero(MAX_LVS_TIMEOUT_S),
        /// The idle timeout of a UDP flow, in seconds.
        udp: nonzero(MAX_LVS_TIMEOUT_S),
    }
    .table("lvs_timeouts")
    .map(|timeouts| (timeouts != LvsTimeouts::default()).then_some(timeouts), Option::clone)
}

fn sync_daemon() -> Codec<SyncDaemon> {
    settings! { SyncDaemon { interface: "unread".to_owned(), ..SyncDaemon::default() };
        /// The interface that carries the sync messages.
        interface: text().required(),
        /// Other names of that interface, by director.
        interface_at: named(text()),
        /// The instance whose holder sends the sync messages.
        instance: text().or("any"),
        /// The sync ID. A director ignores messages with a different ID, unless its own ID is 0.
        id: number(0..=255),
        /// The maximum size of a sync message, in bytes.
        maxlen: number(1..=65507).or("derived from the interface's MTU"),
        /// The UDP port of the sync messages.
        port: number(1..=65535).or("8848"),
        /// The TTL of the sync messages.
        ttl: number(1..=255).or("1"),
        /// The multicast group of the sync messages.
        group: from_str("an address").or("224.0.0.81"),
    }
    .short_table("lvs_sync_daemon", Short::Identity("interface"))
}
