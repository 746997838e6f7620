//! The [format](super::FORMAT) that a configuration needs.
//!
//! The two tables name every field and variant, so a new setting does not compile until it is added
//! there. Give it the number of a format that no release reads yet.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use leasehold_model::{Change, Config, SecretUrl, Sorted, VirtualServer};

use super::OLDEST_PEER;

/// A part of a configuration.
trait Setting {
    /// The format that this value needs.
    fn format(&self) -> u8 {
        OLDEST_PEER
    }
}

/// `field: N` needs format N unless it has its type's default value, and `field: N if condition`
/// needs it under that condition. Every peer reads a field without a number.
macro_rules! structs {
    ($($name:ident { $($field:ident $(: $format:literal $(if $needs:expr)?)?),* $(,)? })*) => {
        $(impl Setting for leasehold_model::$name {
            fn format(&self) -> u8 {
                // If the compiler asks for `..` here, add the new field to the table instead.
                let Self { $($field),* } = self;
                OLDEST_PEER $(.max($field.format()) $(.max(structs!($field $format $($needs)?)))?)*
            }
        })*
    };
    ($field:ident $format:literal) => { structs!($field $format !is_default($field)) };
    ($field:ident $format:literal $needs:expr) => { if $needs { $format } else { OLDEST_PEER } };
}

/// `Variant: N` needs format N. Every peer reads a variant without a number.
macro_rules! enums {
    ($($name:ident {
        $($variant:ident $(($value:ident))? $({ $($field:ident),* })? $(: $format:literal)?),* $(,)?
    })*) => {
        $(impl Setting for leasehold_model::$name {
            fn format(&self) -> u8 {
                match self {
                    $(Self::$variant $(($value))? $({ $($field),* })? => {
                        OLDEST_PEER $(.max($format))?
                            $(.max($value.format()))? $($(.max($field.format()))*)?
                    })*
                }
            }
        })*
    };
}

structs! {
    Config {
        global, scripts, processes, files, groups, virtual_servers, endpoints, instances,
        sync_groups,
    }
    Global {
        router_id, vrrp_mcast_group4, vrrp_mcast_group6, vrrp_version, garp, garp_interval_us,
        gna_interval_us, alerts, dataplane, lvs_sync_daemon, lvs_timeouts, drain_timeout_ms,
        cluster_name, tickle, long_vip_lifetime, expire_nodest_conn, raise_conntrack_max: 13,
    }
    Garp {
        master_delay_s, master_repeat, master_refresh_s, master_refresh_repeat, lower_prio_delay_s,
        lower_prio_repeat,
    }
    Alerts {
        script_user, script_group, notify_fifo, notify_fifo_script, vrrp_notify_fifo,
        vrrp_notify_fifo_script, lvs_notify_fifo, lvs_notify_fifo_script, notification_email,
        notification_email_from, smtp_server, smtp_connect_timeout_ms, smtp_helo_name, smtp_alert,
        smtp_alert_checker, no_email_faults, script_environment, notify_timeout_ms, smtp_tls,
        smtp_user, smtp_password_file, slack, ntfy, alertmanager, alert_script, alert_delay_ms,
        no_email_alerts, webhook_alerts, fifo_alerts, webhook,
    }
    Script { command, user, group }
    SyncDaemon { interface, instance, id, maxlen, port, ttl, group, interface_at }
    LvsTimeouts { tcp, tcpfin, udp }
    Instance {
        virtual_router_id, interface, priority, advert_int_ms, authentication, preempt,
        preempt_delay_ms, virtual_ipaddress, virtual_ipaddress_excluded, virtual_routes,
        virtual_rules, adverts, garp, use_vmac, tracking, dont_track_primary, notify, directors,
        track_gateway, shared, follow_role, retry_notify_master, client_check, cloud, rebalance,
        client_ping,
    }
    Auth { auth_type, auth_pass }
    Vip { address, prefix, dev, label, broadcast, scope }
    Route { to, kind, via, dev, src, table, metric, scope, mtu, onlink }
    Network { address, prefix }
    Rule { from, to, iif, oif, fwmark, priority, table }
    Adverts {
        version, mcast_dst_ip, unicast_peer, unicast_ttl, v3_checksum_as_v2, foreign_master,
        auth_hmac,
    }
    AuthHmac { keys, active_key, mode, anti_replay, time_window_s }
    HmacKey { id, value }
    Vmac { name, xmit_base }
    Tracking { interfaces, scripts, processes, files, endpoints }
    Weight { weight, reverse }
    Notify {
        notify, notify_master, notify_backup, notify_fault, notify_stop, notify_deleted,
        notify_master_rx_lower_pri, notify_priority_changes, smtp_alert,
    }
    AwsSettings { elastic_ip, route_tables, urls }
    CloudUrls { api_url, metadata_url }
    HetznerSettings { token_file, urls }
    CloudCommands { attach, check, interval_ms, timeout_ms }
    Candidate { priority, interface, src_ip, notify, tracking, never_holds, interface_names }
    SyncGroup { members, tracking, notify, directors }
    SyncGroupDirector { tracking, notify }
    TrackScript { script, interval_ms, timeout_ms, weight, rise, fall, init_fail, script_at }
    TrackEndpoint { url, url_at, page, tls, interval_ms, timeout_ms, weight, rise, fall }
    Url { path, status_code, virtualhost, digest, regex }
    Pattern { regex, no_match, min_offset, max_offset }
    TlsCheck { sni, trust, client_certificate, client_key }
    TrackProcess {
        process, param_match, full_command, weight, quorum, quorum_max, fork_delay_ms,
        terminate_delay_ms,
    }
    TrackFile { file, weight, init, overwrite }
    VirtualServerGroup { entries }
    Fwmark { mark, family }
    VirtualServer {
        service, protocol, instance, lb_algo, lb_kind, flags, ops, persistence, virtualhost, alpha,
        omega, inhibit_on_failure, quorum, hysteresis, quorum_up, quorum_down, ha_suspend,
        smtp_alert, damping, sorry_server, real_servers, source_nat, extra_ports, extra_protocols,
        check, end_connections, keep_connections: 13 if !keep_connections,
    }
    PortRange { first, last }
    Tunnel { kind, checksum }
    SchedulerFlags { flag_1, flag_2, flag_3 }
    Persistence { timeout_s, granularity, engine }
    PoolCheck { kind, port, interval_ms, timeout_ms, rise, fall, last_server_grace_ms: 13 }
    HttpCheck { urls, version, tls }
    SmtpCheck { helo_name, hosts }
    SmtpHost { connect, source }
    Source { bindto, bind_port, bind_if, fwmark }
    DnsCheck { record, name }
    UdpCheck { payload, reply }
    UdpReply { begins, min_length, max_length }
    MiscCheck { script, timeout_ms, dynamic }
    FileCheck { track_file, weight }
    Damping { flaps, window_ms, hold_ms }
    // `is_director` is never stored.
    SorryServer { address, lb_kind, inhibit, is_director }
    RealServer {
        address, weight, lb_kind, uthreshold, lthreshold, inhibit_on_failure, alpha, virtualhost,
        notify_up, notify_down, smtp_alert, checks, source_nat,
    }
    // `overlaps_attempts` is never stored.
    Check {
        kind, connect, source, delay_loop_ms, connect_timeout_ms, retry, delay_before_retry_ms,
        warmup_ms, rise, alpha, log_all_failures, overlaps_attempts,
    }
}

enums! {
    VrrpVersion { V2, V3 }
    SmtpServer { Address(value), Name { host, port } }
    SmtpTls { Starttls, Implicit }
    Dataplane { Auto, Ipvs, Nftables }
    AuthType { Pass, Ah }
    Scope { Global, Site, Link, Host }
    RouteKind { Unicast, Blackhole, Unreachable, Prohibit }
    ForeignMaster { Warn, Yield }
    HmacMode { Enforce, Permissive, ReceiveOnly }
    AntiReplay { Time, Monotonic }
    ClientCheck { Port(value), Url(value) }
    Cloud { Aws(value), Hetzner(value), Command(value) }
    Digest { Md5(value), Sha256(value) }
    Sni { Off, Virtualhost, Name(value) }
    Trust { Any, System, File(value) }
    ParamMatch { Exact, Initial, Partial }
    GroupEntry { Range { first, last, port }, Fwmark(value) }
    Family { Inet, Inet6 }
    Service { Address(value), Fwmark(value), Group(value) }
    Protocol { Tcp, Udp, Sctp }
    Scheduler { Rr, Wrr, Lc, Wlc, Lblc, Lblcr, Sh, Mh, Dh, Fo, Ovf, Sed, Nq, Twos }
    Forward { Nat, Dr, Tun(value) }
    TunnelKind { Ipip, Gue { port }, Gre }
    TunnelChecksum { Nocsum, Csum, Remcsum }
    CheckKind {
        Tcp, Http(value), Smtp(value), Dns(value), Udp(value), Ping, Misc(value), File(value),
    }
    HttpVersion { Http10, Http10Close, Http11, Http2 }
    RecordType { A, Ns, Cname, Soa, Mx, Txt, Aaaa, Rrsig, Dnskey }
    SourceNat { Off, Masquerade, OwnVip: 13, Vips(value): 13 }
    EndConnections { WhenDead, WhenDown, Never }
}

impl Setting for bool {}
impl Setting for u8 {}
impl Setting for u16 {}
impl Setting for u32 {}
impl Setting for i16 {}
impl Setting for i32 {}
impl Setting for (u16, u16) {}
impl Setting for String {}
impl Setting for SecretUrl {}
impl Setting for IpAddr {}
impl Setting for Ipv4Addr {}
impl Setting for Ipv6Addr {}
impl Setting for SocketAddr {}
impl<const N: usize> Setting for [u8; N] {}
/// Revisions share most virtual servers, so [`format_of_all`] visits those itself.
impl Setting for Sorted<VirtualServer> {}

impl<T: Setting> Setting for Box<T> {
    fn format(&self) -> u8 {
        T::format(self)
    }
}

impl<T: Setting> Setting for Option<T> {
    fn format(&self) -> u8 {
        latest(self)
    }
}

impl<T: Setting> Setting for Vec<T> {
    fn format(&self) -> u8 {
        latest(self)
    }
}

impl<T: Setting> Setting for BTreeMap<String, T> {
    fn format(&self) -> u8 {
        latest(self.values())
    }
}

fn latest<'a, T: Setting + 'a>(settings: impl IntoIterator<Item = &'a T>) -> u8 {
    settings.into_iter().map(T::format).fold(OLDEST_PEER, u8::max)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(super) fn format_of_change(change: &Change) -> u8 {
    match change {
        Change::Global(global) => global.format(),
        Change::Instance(_, instance) => instance.format(),
        Change::SyncGroup(_, group) => group.format(),
        Change::Script(_, script) => script.format(),
        Change::Endpoint(_, endpoint) => endpoint.format(),
        Change::Process(_, process) => process.format(),
        Change::File(_, file) => file.format(),
        Change::Group(_, group) => group.format(),
        Change::Server(server) => server.format(),
        Change::RemoveServer((service, protocol)) => service.format().max(protocol.format()),
        Change::RealServers { of: (service, protocol), at: _, remove: _, insert } => {
            service.format().max(protocol.format()).max(insert.format())
        }
    }
}

/// The format that holds all `documents`.
pub(super) fn format_of_all<'a>(documents: impl IntoIterator<Item = &'a Config>) -> u8 {
    let mut format = OLDEST_PEER;
    let mut previous = &Sorted::default();
    for config in documents {
        let new_servers = config.virtual_servers.since(previous).filter_map(|change| change.after);
        format = format.max(config.format()).max(latest(new_servers));
        previous = &config.virtual_servers;
    }
    format
}
