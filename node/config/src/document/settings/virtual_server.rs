//! `[[virtual_server]]` with its real servers, and `[virtual_server_group.NAME]`.

use std::convert::identity;
use std::net::{IpAddr, SocketAddr};

use leasehold_model::{
    Damping, EndConnections, Family, Forward, Fwmark, GroupEntry, Persistence, PortRange, Protocol,
    RealServer, Scheduler, SchedulerFlags, Service, SorryServer, SourceNat, Tunnel, TunnelChecksum,
    TunnelKind, VirtualServer, VirtualServerGroup,
};

use super::checker::check;
use super::notify::script;
use super::pool_check::pool_check;
use super::{SOCKET_HINT, UNREAD, socket};
use crate::document::codec::*;
use crate::document::read::At;
use crate::document::write::Layout::{Lines, Sections};
use crate::document::{DEFAULT_GUE_PORT, MAX_LVS_TIMEOUT_S, canonical, checks, defaults};

const CHECK_LIST_HINT: &str = "a real server has a list, such as check = [{ type = \"tcp\" }]; \
    a single check belongs in the virtual server";

pub(super) fn table() -> Codec<VirtualServer> {
    let table = virtual_server().table("a virtual server");
    table.map(identity, |server| Some(defaults::strip_server(server)))
}

pub(super) fn virtual_server() -> Settings<VirtualServer> {
    settings! { VirtualServer::new(Service::Address(UNREAD), Protocol::default());
        service: service(),
        /// The transport protocol. It does not apply to a firewall mark.
        protocol: protocol(),
        /// Further ports of `address`, such as `[443, "30000-30100"]`. Each packet keeps its port.
        extra_ports: list(port_range()),
        /// Further protocols, for all ports.
        extra_protocols: list(protocol()),
        /// The instance whose holder serves this virtual server.
        instance: text().or("the instance that has the address"),
        /// The IPVS scheduler.
        lb_algo: choice(Scheduler::ALL.map(|algo| (algo.name(), algo))).alias("lvs_sched"),
        /// The forwarding method. `"TUN"` is an IPIP tunnel.
        lb_kind: forward().alias("lvs_method"),
        /// With NAT, the address that real servers see in place of the client's, so that they can
        /// have any gateway. `"vip"`: the service's own VIP. A list: any of these VIPs of its
        /// instance, each with ports of its own. `true`: the holder's address, which a real server
        /// that is a director always sees.
        source_nat: source_nat(),
        /// The scheduler's flags: `sh-port`, `sh-fallback`, `mh-port`, `mh-fallback`, or `flag-1`
        /// to `flag-3`.
        flags: Dependent(|server: &VirtualServer| flags(server.lb_algo)),
        /// Schedules each packet on its own; UDP only.
        ops: boolean(),
        persistence: persistence(),
        /// The health check of all real servers: a type such as `"tcp"`, or a table.
        check: pool_check().boxed().optional(),
        /// When a real server's open connections are ended. `"when_dead"`: once its host answers
        /// neither checks nor pings. `"when_down"`: as soon as it fails a check or is disabled, as
        /// a demoted database needs.
        end_connections: end_connections(),
        /// Copies the open connections to the other directors, so that they outlive a failover.
        keep_connections: boolean(),
        /// The default Host header of HTTP checks.
        virtualhost: text().optional(),
        /// A real server is down until its checks have passed.
        alpha: boolean(),
        /// Scripts, FIFOs, mail and webhooks are triggered only on the director that serves this
        /// virtual server. When that director stops serving, it reports everything that was up as
        /// down.
        omega: boolean(),
        /// A failed real server stays at weight 0 even where it would otherwise be removed: with
        /// the scheduler `dh`, or with persistence while `expire_quiescent_template` is off.
        inhibit_on_failure: boolean(),
        /// The total weight of real servers that must be up.
        quorum: number(1..=u32::MAX),
        /// The quorum is gained at `quorum + hysteresis` and lost below `quorum - hysteresis`.
        hysteresis: number(0..=u32::MAX),
        /// A script that every director runs when it sees that the quorum is gained.
        quorum_up: script().boxed().optional(),
        /// A script that every director runs when it sees that the quorum is lost.
        quorum_down: script().boxed().optional(),
        /// Pauses the health checks on directors that do not hold the VIP.
        ha_suspend: boolean(),
        /// Sends mail when the quorum is gained or lost.
        smtp_alert: boolean().or("`smtp_alert_checker`, or else false"),
        /// Keeps a flapping real server down.
        damping: damping().optional(),
        /// A fallback server that replaces the real servers while the quorum is lost.
        sorry_server: sorry_server().optional(),
        /// The servers that get the traffic. Each is a table, or just its address.
        real_servers as "real_server": list(address_or_real_server()).layout(Sections),
    }
    .finish(|server, at| {
        if matches!(server.service, Service::Fwmark(_)) {
            let complaint = "has no effect: a firewall mark matches every protocol";
            at.warn_if_set("protocol", complaint, "remove it");
        }
        defaults::fill_server(server, at.get("check").is_some_and(|check| check.has("fall")));
        canonical::virtual_server(server);
    })
}

fn source_nat() -> Codec<SourceNat> {
    const FORMS: &str = "true, false, \"vip\" or a list of VIPs";
    let switch = boolean().expecting(FORMS).short_for(SourceNat::from, SourceNat::is_on);
    let own = custom_text(
        Shape::Choice(vec![SourceNat::OWN_VIP]),
        |text, at| {
            let message = format!("{text:?} is not a valid source_nat");
            let form = (text == SourceNat::OWN_VIP).then_some(SourceNat::OwnVip);
            form.or_else(|| at.refuse(message, &format!("expected {FORMS}")))
        },
        |form| (*form == SourceNat::OwnVip).then(|| SourceNat::OWN_VIP.to_owned()),
    );
    let listed = list(from_str("an IP address")).map(SourceNat::Vips, |form| {
        let SourceNat::Vips(vips) = form else { return None };
        Some(vips.clone())
    });
    either(either(switch, own), listed)
}

fn end_connections() -> Codec<EndConnections> {
    choice([
        ("when_dead", EndConnections::WhenDead),
        ("when_down", EndConnections::WhenDown),
        ("never", EndConnections::Never),
    ])
}

/// The canonical form is always the table.
fn address_or_real_server() -> Codec<RealServer> {
    let short = socket().expecting("an address with a port, or a table");
    let long = real_server().short_table("a real server", Short::Identity("address"));
    either(short.map(RealServer::new, |_| None), long)
}

pub(super) fn real_server() -> Settings<RealServer> {
    const INHERITED: &str = "the virtual server's";
    settings! { RealServer::new(UNREAD);
        /// The address and port. With DR and TUN the port must equal the service's port. If the
        /// service is a firewall mark or a group, use port 0 with DR and TUN.
        address: socket().required(),
        /// The real server's relative share of new connections.
        weight: number(0..=65535),
        /// The forwarding method.
        lb_kind: forward().or(INHERITED).alias("lvs_method"),
        /// With NAT, `true` lets the real server see the holder's address in place of the
        /// client's or a VIP.
        source_nat: boolean().default_means(INHERITED),
        /// Above this many connections the real server gets no new connections; 0 for no limit.
        uthreshold: number(0..=u32::MAX),
        /// Below this many connections the real server gets new connections again. 0 means three
        /// quarters of `uthreshold`.
        lthreshold: number(0..=u32::MAX),
        /// Like the virtual server's setting, for this real server alone.
        inhibit_on_failure: boolean().default_means(INHERITED),
        /// The real server is down until its checks have passed.
        alpha: boolean().default_means(INHERITED),
        /// The default Host header of the real server's HTTP checks.
        virtualhost: text().or(INHERITED),
        /// A script that every director runs when it sees the real server come up.
        notify_up: script().boxed().optional(),
        /// A script that every director runs when it sees the real server go down.
        notify_down: script().boxed().optional(),
        /// Sends mail when the real server comes up or goes down.
        smtp_alert: boolean().or("`smtp_alert_checker`, or else true"),
        /// Health checks of this real server alone. They must all pass, and so must the virtual
        /// server's `check`. A real server without any check is always up.
        checks as "check": list(check())
            .expecting_with_hint("a list", CHECK_LIST_HINT)
            .layout(Lines),
    }
}

/// The TOML keys that represent a [`Service`].
#[derive(Clone, Default, PartialEq)]
struct ServiceKeys {
    address: Option<SocketAddr>,
    fwmark: Option<u32>,
    family: Option<Family>,
    group: Option<String>,
}

fn service() -> Settings<Service> {
    settings! { ServiceKeys::default();
        /// The address and port of the service. Port 0 means every port, and requires persistence.
        address: socket().optional(),
        /// The firewall mark of the packets that are served.
        fwmark: number(1..=u32::MAX).optional(),
        /// The address family of `fwmark`.
        family: choice([("inet", Family::Inet), ("inet6", Family::Inet6)])
            .or("`\"inet\"`")
            .alias("ip_family"),
        /// The `virtual_server_group` that is served.
        group: text().optional(),
    }
    .guard(|at, _| names_one_service(at))
    .finish(|keys, at| {
        if let Some(key) = ["address", "group"].into_iter().find(|key| at.has(key))
            && keys.family.is_some()
        {
            at.warn_if_set(
                "family",
                &format!("has no effect: the {key} determines the family"),
                "remove it; family applies only to fwmark",
            );
        }
        if keys.service().is_none() {
            // An invalid service is replaced by a placeholder address. Mark `address` as unread,
            // even if another key was the invalid one.
            at.in_place_of("address").mark_unread();
        }
    })
    .map(
        |keys| keys.service().unwrap_or(Service::Address(UNREAD)),
        |service| Some(ServiceKeys::of(service)),
    )
}

impl ServiceKeys {
    fn of(service: &Service) -> Self {
        let none = Self::default();
        match service.clone() {
            Service::Address(address) => Self { address: Some(address), ..none },
            Service::Fwmark(Fwmark { mark, family }) => {
                let family = (family != Family::default()).then_some(family);
                Self { fwmark: Some(mark), family, ..none }
            }
            Service::Group(name) => Self { group: Some(name), ..none },
        }
    }

    fn service(&self) -> Option<Service> {
        let family = self.family.unwrap_or_default();
        let fwmark = self.fwmark.map(|mark| Service::Fwmark(Fwmark { mark, family }));
        self.address.map(Service::Address).or(fwmark).or(self.group.clone().map(Service::Group))
    }
}

fn names_one_service(at: &At<'_>) -> bool {
    let given: Vec<_> =
        ["address", "fwmark", "group"].into_iter().filter(|key| at.has(key)).collect();
    let at = at.in_place_of("address");
    match given.len() {
        0 => at.error("the virtual server has no address, fwmark or group", SOCKET_HINT),
        1 => return true,
        _ => {
            at.error(&format!("{} can't be used together", given.join(" and ")), "keep one of them")
        }
    }
    false
}

fn protocol() -> Codec<Protocol> {
    choice(Protocol::ALL.map(|protocol| (protocol.name(), protocol)))
}

fn port_range() -> Codec<PortRange> {
    let parse = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(PortRange { first: first.parse().ok()?, last: last.parse().ok()? })
    };
    let range = formatted("port range", "for example \"30000-30100\"", parse, |range| {
        Some(range.to_string())
    });
    either(number(1..=65535).short_for(PortRange::from, |range| range.first), range)
}

fn forward() -> Codec<Forward> {
    let ipip = Forward::Tun(Tunnel::default());
    either(choice([("NAT", Forward::Nat), ("DR", Forward::Dr), ("TUN", ipip)]), tunnel())
}

/// The TOML keys that represent a [`Tunnel`]. The GUE port is a separate key.
#[derive(Clone, PartialEq)]
struct TunnelKeys {
    tunnel: TunnelKind,
    port: Option<u16>,
    checksum: TunnelChecksum,
}

fn tunnel() -> Codec<Forward> {
    const GUE: TunnelKind = TunnelKind::Gue { port: DEFAULT_GUE_PORT };
    let from_keys = |TunnelKeys { tunnel, port, checksum }| {
        let kind = match port {
            Some(port) if tunnel == GUE => TunnelKind::Gue { port },
            Some(_) | None => tunnel,
        };
        Forward::Tun(Tunnel { kind, checksum })
    };
    let to_keys = |forward: &Forward| {
        let Forward::Tun(Tunnel { kind, checksum }) = *forward else { return None };
        let (tunnel, port) = match kind {
            TunnelKind::Gue { port } => (GUE, Some(port)),
            TunnelKind::Ipip | TunnelKind::Gre => (kind, None),
        };
        Some(TunnelKeys { tunnel, port, checksum })
    };
    let kinds = choice([("ipip", TunnelKind::Ipip), ("gue", GUE), ("gre", TunnelKind::Gre)]);
    settings! { TunnelKeys { tunnel: GUE, port: None, checksum: TunnelChecksum::default() };
        /// The encapsulation.
        tunnel: kinds.essential(),
        /// The UDP port of GUE.
        port: number(1..=65535).or("6080"),
        /// The checksum of the encapsulation.
        checksum: choice([
            ("nocsum", TunnelChecksum::Nocsum),
            ("csum", TunnelChecksum::Csum),
            ("remcsum", TunnelChecksum::Remcsum),
        ]),
    }
    .finish(|keys, at| {
        if keys.tunnel != GUE && keys.port.is_some() {
            at.warn_if_set("port", "has no effect: only a gue tunnel has a port", "remove it");
        }
    })
    .short_table("a tunnel", Short::Forward)
    .map(from_keys, to_keys)
}

/// The three scheduler flag bits, written by name or as `flag-N`.
fn flags(scheduler: Scheduler) -> Codec<SchedulerFlags> {
    let names = canonical::flag_words(scheduler);
    let parse = move |word: &str, at: &At<'_>| {
        (0..3)
            .find(|bit: &usize| word == names[*bit] || word == format!("flag-{}", bit + 1))
            .or_else(|| {
                let message =
                    format!("{word:?} is not a flag of the scheduler {}", scheduler.name());
                at.refuse(message, &format!("expected one of {}", names.join(", ")))
            })
    };
    list(custom_text(Shape::Word, parse, move |bit| Some(names[*bit].to_owned()))).map(
        |bits| {
            let [flag_1, flag_2, flag_3] = [0, 1, 2].map(|bit| bits.contains(&bit));
            SchedulerFlags { flag_1, flag_2, flag_3 }
        },
        |set| Some((0..3).filter(|bit| [set.flag_1, set.flag_2, set.flag_3][*bit]).collect()),
    )
}

fn persistence() -> Settings<Option<Persistence>> {
    let hint = "for example 24 or \"255.255.255.0\"";
    let netmask = formatted("netmask", hint, canonical::prefix_of_mask, |_| None);
    settings! { Persistence { timeout_s: 0, granularity: None, engine: None };
        /// For how many seconds a client is sent to the same real server; 0 for no persistence.
        timeout_s as "persistence_timeout": number(0..=MAX_LVS_TIMEOUT_S).always_written(),
        /// Clients in the same network count as one client. The value is a prefix length or an IPv4
        /// netmask.
        granularity as "persistence_granularity":
            either(number(1..=128), netmask).or("each address"),
        /// `"sip"` bases persistence on the SIP Call-ID instead of the client's address; UDP only.
        engine as "persistence_engine": text().optional(),
    }
    .finish(|persistence, at| {
        let is_tuned = at.has("persistence_granularity") || at.has("persistence_engine");
        if is_tuned
            && persistence.timeout_s == 0
            && at.in_place_of("persistence_timeout").was_read()
        {
            let complaint = "has no effect without persistence_timeout";
            for key in ["persistence_granularity", "persistence_engine"] {
                at.warn_if_set(key, complaint, "set it, for example persistence_timeout = 360");
            }
        }
    })
    .map(|persistence| (persistence.timeout_s > 0).then_some(persistence), Option::clone)
}

fn damping() -> Codec<Damping> {
    settings! { Damping { flaps: 0, window_ms: 0, hold_ms: 0 };
        /// The limit on flaps within `window_ms`. A flap is a real server's change from up to down.
        flaps: number(checks::FLAPS).essential(),
        /// The time window in which flaps are counted.
        window_ms: number(checks::WINDOW_MS).essential(),
        /// The minimum time for which the real server stays down after its last flap.
        hold_ms: number(checks::HOLD_MS).essential(),
    }
    .table("damping")
}

fn sorry_server() -> Codec<SorryServer> {
    let long = settings! { SorryServer::new(UNREAD);
        /// The address of the sorry server.
        address: socket().essential(),
        /// The forwarding method.
        lb_kind: forward().or("the virtual server's").alias("sorry_server_lvs_method"),
        /// While the sorry server is not in use, it stays in the kernel's table, with weight 0.
        inhibit: boolean().alias("sorry_server_inhibit"),
    };
    let short = socket().short_for(SorryServer::new, |server| server.address);
    either(short, long.short_table("a sorry server", Short::Value("address")))
}

pub(super) fn group() -> Codec<VirtualServerGroup> {
    let hint =
        "for example \"10.0.0.1:80\", \"10.0.0.1-10.0.0.9:80\", \"[fd00::1]:80\" or \"fwmark 7\"";
    let entry = formatted("group entry", hint, parse_entry, |entry| Some(show_entry(entry)));
    settings! { VirtualServerGroup::default();
        /// The addresses, ranges and marks: `"10.0.0.1:80"`, `"10.0.0.1-10.0.0.9:80"`,
        /// `"[fd00::1]:80"`, `"[fd00::1-fd00::9]:80"`, `"fwmark 7"` or `"fwmark 7 inet6"`. A range
        /// has at most 1024 addresses.
        entries: list(entry.expecting("a string such as \"10.0.0.1:80\"")).required(),
    }
    .table("a virtual server group")
}

fn parse_entry(text: &str) -> Option<GroupEntry> {
    if let Some(rest) = text.strip_prefix("fwmark ") {
        let (mark, family) = match rest.split_once(' ') {
            Some((mark, "inet6")) => (mark, Family::Inet6),
            Some((mark, "inet")) => (mark, Family::Inet),
            Some(_) => return None,
            None => (rest, Family::Inet),
        };
        return Some(GroupEntry::Fwmark(Fwmark { mark: mark.parse().ok()?, family }));
    }
    let (addresses, port) = text.rsplit_once(':')?;
    let inner = addresses.strip_prefix('[').and_then(|inner| inner.strip_suffix(']'));
    let (first, last) = match inner.unwrap_or(addresses).split_once('-') {
        Some((first, last)) => (first.parse::<IpAddr>().ok()?, last.parse::<IpAddr>().ok()?),
        None => {
            let only = inner.unwrap_or(addresses).parse::<IpAddr>().ok()?;
            (only, only)
        }
    };
    // IPv6 needs brackets, because the port would otherwise look like a part of the address.
    let bracketed = first.is_ipv4() || inner.is_some();
    bracketed.then_some(GroupEntry::Range { first, last, port: port.parse().ok()? })
}

fn show_entry(entry: &GroupEntry) -> String {
    match entry {
        GroupEntry::Range { first, last, port } => {
            let addresses =
                if first == last { first.to_string() } else { format!("{first}-{last}") };
            match first {
                IpAddr::V4(_) => format!("{addresses}:{port}"),
                IpAddr::V6(_) => format!("[{addresses}]:{port}"),
            }
        }
        GroupEntry::Fwmark(Fwmark { mark, family: Family::Inet }) => format!("fwmark {mark}"),
        GroupEntry::Fwmark(Fwmark { mark, family: Family::Inet6 }) => {
            format!("fwmark {mark} inet6")
        }
    }
}
