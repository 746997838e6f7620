//! The canonical form: configurations with the same meaning compare equal.

use std::net::{Ipv4Addr, SocketAddr};

use leasehold_model::{
    Alerts, Check, CheckKind, Family, Fwmark, Global, Instance, PoolCheck, Protocol, Route,
    Scheduler, Service, SmtpHost, Source, TrackScript, Url, VirtualServer, VrrpVersion, Weight,
};

use super::checks::{self, Kind};

/// keepalived's default.
const DEFAULT_SMTP_TIMEOUT_MS: u32 = 30_000;

/// Drops values that equal their default or the value they would inherit.
pub(crate) fn virtual_server(server: &mut VirtualServer) {
    let family = match server.service {
        Service::Address(address) => Some(Family::of(address.ip())),
        Service::Fwmark(Fwmark { family, .. }) => Some(family),
        Service::Group(_) => None,
    };
    if matches!(server.service, Service::Fwmark(_)) {
        server.protocol = Protocol::default();
    }
    if let (Some(persistence), Some(family)) = (&mut server.persistence, family) {
        persistence.granularity =
            persistence.granularity.filter(|prefix| *prefix != family.longest_prefix());
    }
    let kind = server.lb_kind;
    let alpha = server.alpha;
    let inhibit = server.inhibit_on_failure;
    if let Some(sorry) = &mut server.sorry_server {
        sorry.lb_kind = sorry.lb_kind.filter(|own| *own != kind);
    }
    if let Some(check) = &mut server.check {
        pool_check(check);
    }
    for real in &mut server.real_servers {
        real.lb_kind = real.lb_kind.filter(|own| *own != kind);
        real.alpha &= !alpha;
        real.inhibit_on_failure &= !inhibit;
        if real.virtualhost == server.virtualhost {
            real.virtualhost = None;
        }
        let host = real.virtualhost.as_deref().or(server.virtualhost.as_deref());
        for checker in &mut real.checks {
            check(checker, real.address, alpha || real.alpha, host);
        }
    }
}

/// Keeps a `virtualhost` that equals the virtual server's, since it also overrides a real server's.
fn pool_check(check: &mut PoolCheck) {
    if let CheckKind::Http(http) = &mut check.kind {
        http.urls.iter_mut().for_each(|page| url(page, None));
    } else if let CheckKind::Dns(dns) = &mut check.kind {
        dns.name = checks::domain(&dns.name);
    }
}

/// `address`, `alpha` and the virtual `host` are inherited from the real server.
fn check(check: &mut Check, address: SocketAddr, alpha: bool, host: Option<&str>) {
    check.alpha &= !alpha;
    let every = check.delay_loop_ms;
    mark(&mut check.source);
    match &mut check.kind {
        CheckKind::Tcp | CheckKind::Udp(_) | CheckKind::File(_) => {}
        CheckKind::Http(http) => http.urls.iter_mut().for_each(|page| url(page, host)),
        CheckKind::Smtp(smtp) => {
            smtp.hosts.iter_mut().for_each(|host| mark(&mut host.source));
            match smtp.hosts.as_slice() {
                [] => {}
                [SmtpHost { connect, source }] => {
                    (check.connect, check.source) = (Some(*connect), source.clone());
                    smtp.hosts.clear();
                }
                [..] => (check.connect, check.source) = (None, Source::default()),
            }
        }
        CheckKind::Dns(dns) => dns.name = checks::domain(&dns.name),
        CheckKind::Ping => {
            check.source.bind_port = None;
            let connect = check.connect.filter(|connect| connect.ip() != address.ip());
            check.connect = connect.map(|connect| SocketAddr::new(connect.ip(), 0));
        }
        CheckKind::Misc(misc) => {
            misc.timeout_ms = misc.timeout_ms.filter(|timeout| *timeout != every);
        }
    }
    check.connect = check.connect.filter(|connect| *connect != address);
    if !Kind::of(&check.kind).uses_network() {
        // The check sends no packets, so its network settings have no effect.
        let plain = Check::new(CheckKind::Tcp);
        (check.connect, check.source) = (plain.connect, plain.source);
        check.connect_timeout_ms = plain.connect_timeout_ms;
    }
}

/// Mark 0 is the same as no mark.
fn mark(source: &mut Source) {
    source.fwmark = source.fwmark.filter(|mark| *mark != 0);
}

fn url(url: &mut Url, host: Option<&str>) {
    if url.virtualhost.as_deref() == host {
        url.virtualhost = None;
    }
    url.status_code = merged(&url.status_code);
    if url.status_code == [(200, 299)] {
        url.status_code.clear();
    }
}

/// Drops the weight if it equals the default weight, which is given in `otherwise`.
pub(crate) fn weight(weight: &mut Weight, otherwise: i16) {
    weight.weight = weight.weight.filter(|weight| *weight != otherwise);
}

pub(crate) fn track_script(script: &mut TrackScript) {
    weight(&mut script.weight, 0);
    script.script_at.retain(|_, own| *own != script.script.command);
    let interval = script.interval_ms;
    script.timeout_ms = script.timeout_ms.filter(|timeout| *timeout != interval);
}

pub(crate) fn global(global: &mut Global) {
    global.vrrp_version = global.vrrp_version.filter(|version| *version != VrrpVersion::V2);
    global.expire_nodest_conn.take_if(|is_allowed| *is_allowed);
    global.raise_conntrack_max.take_if(|is_allowed| *is_allowed);
    let timeout = &mut global.alerts.smtp_connect_timeout_ms;
    *timeout = timeout.filter(|timeout| *timeout != DEFAULT_SMTP_TIMEOUT_MS);
    global.alerts.notify_timeout_ms.take_if(|timeout| *timeout == Alerts::NOTIFY_TIMEOUT_MS);
    global.alerts.alert_delay_ms.take_if(|delay| *delay == Alerts::ALERT_DELAY_MS);
}

/// Drops default values. Also drops a director's notify settings if they equal the instance's.
pub(crate) fn instance(instance: &mut Instance) {
    instance.adverts.unicast_ttl = instance.adverts.unicast_ttl.filter(|ttl| *ttl != u8::MAX);
    let default = instance.default_vmac_name();
    if let Some(vmac) = &mut instance.use_vmac
        && vmac.name.as_ref() == Some(&default)
    {
        vmac.name = None;
    }
    let all = &instance.notify;
    for own in instance.directors.values_mut().map(|director| &mut director.notify) {
        for (own, (_, all)) in own.scripts_mut().into_iter().zip(all.scripts()) {
            *own = own.take().filter(|own| Some(own) != all.as_ref());
        }
        let changes = all.notify_priority_changes;
        let alert = all.smtp_alert;
        own.notify_priority_changes =
            own.notify_priority_changes.filter(|own| Some(*own) != changes);
        own.smtp_alert = own.smtp_alert.filter(|own| Some(*own) != alert);
    }
}

/// Rewrites a `/0` destination as the default route, if the destination and the gateway have the
/// same address family.
pub(crate) fn route(route: &mut Route) {
    let v4 = route.via.is_none_or(|via| via.is_ipv4());
    route.to = route.to.filter(|to| to.prefix != 0 || to.address.is_ipv4() != v4);
}

/// Sorts the ranges, and merges those that overlap or touch.
fn merged(ranges: &[(u16, u16)]) -> Vec<(u16, u16)> {
    let mut sorted = ranges.to_vec();
    sorted.sort_unstable();
    let mut merged: Vec<(u16, u16)> = Vec::new();
    for (first, last) in sorted {
        match merged.last_mut() {
            Some(before) if first <= before.1.saturating_add(1) => before.1 = before.1.max(last),
            Some(_) | None => merged.push((first, last)),
        }
    }
    merged
}

/// Converts a netmask to a prefix length: 24 for `255.255.255.0`.
pub(crate) fn prefix_of_mask(text: &str) -> Option<u8> {
    let mask = text.parse::<Ipv4Addr>().ok()?.to_bits();
    let ones = mask.leading_ones();
    let solid = ones > 0 && mask.count_ones() == ones;
    if solid { u8::try_from(ones).ok() } else { None }
}

/// The scheduler's names for the three flag bits (`ip_vs_sh.c`, `ip_vs_mh.c`).
pub(crate) fn flag_words(scheduler: Scheduler) -> [&'static str; 3] {
    match scheduler {
        Scheduler::Sh => ["sh-fallback", "sh-port", "flag-3"],
        Scheduler::Mh => ["mh-fallback", "mh-port", "flag-3"],
        Scheduler::Rr
        | Scheduler::Wrr
        | Scheduler::Lc
        | Scheduler::Wlc
        | Scheduler::Lblc
        | Scheduler::Lblcr
        | Scheduler::Dh
        | Scheduler::Fo
        | Scheduler::Ovf
        | Scheduler::Sed
        | Scheduler::Nq
        | Scheduler::Twos => ["flag-1", "flag-2", "flag-3"],
    }
}
