//! Writes `virtual_server_group` and `virtual_server`.

use std::net::{IpAddr, Ipv4Addr};

use leasehold_model::{
    CheckKind, EndConnections, Family, Forward, Fwmark, GroupEntry, Service, Tunnel,
    TunnelChecksum, TunnelKind, VirtualServer,
};

use super::{Writer, words};
use crate::document::canonical::flag_words;
use crate::document::checks;
use crate::keepalived::keywords::values::Spelled;

pub(super) const NEEDS_FIREWALL_RULES: &str =
    "with keepalived this takes firewall rules of your own";

impl Writer<'_> {
    pub(super) fn groups(&mut self) {
        for (name, group) in &self.config.groups {
            let head = format!("virtual_server_group {}", self.name(name));
            self.block(&head, |writer| {
                group.entries.iter().for_each(|item| writer.line(&entry(item)));
            });
        }
    }

    pub(super) fn servers(&mut self) {
        let never_served = self.config.never_served_by(self.director);
        let all = self.config.virtual_servers.iter().enumerate();
        for (index, server) in all.filter(|(_, server)| !never_served.contains(&server.key())) {
            let what = match &server.service {
                Service::Address(at) if at.port() == 0 => at.ip().to_string(),
                Service::Address(at) => format!("{} {}", at.ip(), at.port()),
                Service::Fwmark(fwmark) => format!("fwmark {}", fwmark.mark),
                Service::Group(name) => format!("group {}", self.name(name)),
            };
            let shown = format!("virtual_server {}", server.name());
            self.at_item("virtual_server", index, shown, |writer| {
                writer.block(&format!("virtual_server {what}"), |writer| writer.server(server));
            });
        }
    }

    fn server(&mut self, server: &VirtualServer) {
        if server.instance.is_some() {
            self.leave_out(
                "instance",
                "keepalived serves a virtual server on every member, not only on the holder of \
                 the VIP",
            );
        }
        let by_firewall = [
            ("extra_ports", !server.extra_ports.is_empty()),
            ("extra_protocols", !server.extra_protocols.is_empty()),
            ("source_nat", server.source_nat.is_on()),
        ];
        for (key, _) in by_firewall.into_iter().filter(|(_, is_set)| *is_set) {
            self.leave_out(key, NEEDS_FIREWALL_RULES);
        }
        if let Service::Fwmark(fwmark) = &server.service {
            self.line(&format!("ip_family {}", fwmark.family.word()));
        }
        let every = delay_loop_ms(server);
        if every != checks::default_delay_loop_ms() {
            self.line(&format!("delay_loop {}", words::seconds(every)));
        }
        self.scheduling(server);
        match &server.service {
            Service::Fwmark(_) if server.ha_suspend => {
                self.leave_out(
                    "ha_suspend",
                    "keepalived does not support this setting with a firewall mark",
                );
            }
            Service::Fwmark(_) | Service::Address(_) | Service::Group(_) => {
                self.flag("ha_suspend", server.ha_suspend);
            }
        }
        self.text("virtualhost", server.virtualhost.as_deref());
        self.flag("alpha", server.alpha);
        self.flag("omega", server.omega);
        self.flag("inhibit_on_failure", server.inhibit_on_failure);
        self.optional("quorum", (server.quorum != 1).then_some(server.quorum));
        self.optional("hysteresis", (server.hysteresis != 0).then_some(server.hysteresis));
        self.script("quorum_up", server.quorum_up.as_deref());
        self.script("quorum_down", server.quorum_down.as_deref());
        self.switch("smtp_alert", server.smtp_alert);
        if server.damping.is_some() {
            self.leave_out(
                "damping",
                "keepalived has no such delay: it uses a real server again as soon as its checks \
                 pass",
            );
        }
        if server.end_connections == EndConnections::WhenDown {
            self.leave_out(
                "end_connections",
                "keepalived does not end the connections of a failed real server",
            );
        }
        let grace_ms = server.check.as_ref().and_then(|check| check.last_server_grace_ms);
        if grace_ms.is_some() {
            self.at("check", |writer| {
                writer.leave_out(
                    "last_server_grace_ms",
                    "keepalived takes the last server out at once",
                );
            });
        }
        self.sorry_server(server);
        self.real_servers(server, every);
    }

    /// keepalived has no check of a whole virtual server, so each real server gets a copy.
    fn real_servers(&mut self, server: &VirtualServer, every: u32) {
        for (index, real) in server.real_servers.iter().enumerate() {
            let head = format!("real_server {} {}", real.address.ip(), real.address.port());
            self.block(&head, |writer| {
                let shown = format!("real_server {}", real.address);
                writer.at_item("real_server", index, shown, |writer| {
                    writer.real_server(real, every);
                });
                let Some(check) = &server.check else { return };
                let reported = writer.left_out.len();
                writer.at("check", |writer| {
                    writer.check(&check.of(real.address), real.address, every);
                });
                if index > 0 {
                    // All copies leave out the same settings.
                    writer.left_out.truncate(reported);
                }
            });
        }
    }

    fn scheduling(&mut self, server: &VirtualServer) {
        self.line(&format!("lb_algo {}", server.lb_algo.name()));
        let flags = [server.flags.flag_1, server.flags.flag_2, server.flags.flag_3];
        for (word, is_set) in flag_words(server.lb_algo).into_iter().zip(flags) {
            self.flag(word, is_set);
        }
        self.forward("lb_kind", server.lb_kind);
        self.flag("ops", server.ops);
        if let Some(persistence) = &server.persistence {
            self.optional("persistence_timeout", Some(persistence.timeout_s));
            let family = self.family(server);
            let granularity = persistence.granularity.map(|prefix| match family {
                Family::Inet => mask(prefix),
                Family::Inet6 => prefix.to_string(),
            });
            self.optional("persistence_granularity", granularity);
            let engine = persistence.engine.as_deref();
            self.text("persistence_engine", engine);
        }
        // A firewall mark matches every protocol.
        if !matches!(server.service, Service::Fwmark(_)) {
            self.line(&format!("protocol {}", server.protocol.name().to_uppercase()));
        }
    }

    /// The address family of the service. For a group the first entry decides, since keepalived
    /// requires all entries to have the same family.
    fn family(&self, server: &VirtualServer) -> Family {
        match &server.service {
            Service::Address(at) => Family::of(at.ip()),
            Service::Fwmark(fwmark) => fwmark.family,
            Service::Group(name) => {
                let entries = self.config.groups.get(name).map(|group| group.entries.as_slice());
                match entries.and_then(<[GroupEntry]>::first) {
                    Some(GroupEntry::Range { first, .. }) => Family::of(*first),
                    Some(GroupEntry::Fwmark(fwmark)) => fwmark.family,
                    None => Family::Inet,
                }
            }
        }
    }

    pub(super) fn forward(&mut self, word: &str, kind: Forward) {
        let Tunnel { kind, checksum } = match kind {
            Forward::Nat => return self.line(&format!("{word} NAT")),
            Forward::Dr => return self.line(&format!("{word} DR")),
            Forward::Tun(tunnel) => tunnel,
        };
        let mut line = match kind {
            TunnelKind::Ipip => format!("{word} TUN"),
            TunnelKind::Gre => format!("{word} TUN type gre"),
            TunnelKind::Gue { port } => format!("{word} TUN type gue port {port}"),
        };
        let refused = match (kind, checksum) {
            (_, TunnelChecksum::Nocsum) | (TunnelKind::Gue { .. }, _) => None,
            (TunnelKind::Gre, TunnelChecksum::Csum) => None,
            (TunnelKind::Gre, TunnelChecksum::Remcsum) => {
                Some("keepalived does not support remcsum with GRE")
            }
            (TunnelKind::Ipip, TunnelChecksum::Csum | TunnelChecksum::Remcsum) => {
                Some("IPIP has no checksum")
            }
        };
        match (refused, checksum) {
            (Some(why), _) => self.at("lb_kind", |writer| writer.leave_out("checksum", why)),
            (None, TunnelChecksum::Nocsum) => {}
            (None, checksum) => line.push_str(&format!(" {}", checksum.word())),
        }
        self.line(&line);
    }

    fn sorry_server(&mut self, server: &VirtualServer) {
        let Some(sorry) = &server.sorry_server else { return };
        self.line(&format!("sorry_server {} {}", sorry.address.ip(), sorry.address.port()));
        self.flag("sorry_server_inhibit", sorry.inhibit);
        if let Some(kind) = sorry.lb_kind {
            self.at("sorry_server", |writer| {
                writer.forward("sorry_server_lvs_method", kind);
            });
        }
    }
}

/// Chooses the virtual server's `delay_loop`. Uses the interval of the first `FILE_CHECK`, because
/// that kind of check can't set its own interval. Without a `FILE_CHECK`, uses the interval of the
/// first check.
fn delay_loop_ms(server: &VirtualServer) -> u32 {
    let checks = || server.real_servers.iter().flat_map(|real| server.checks_of(real));
    let of_file = checks().find(|check| matches!(check.kind, CheckKind::File(_)));
    let first = of_file.or_else(|| checks().next());
    first.map_or_else(checks::default_delay_loop_ms, |check| check.delay_loop_ms)
}

fn entry(entry: &GroupEntry) -> String {
    match entry {
        GroupEntry::Fwmark(Fwmark { mark, family }) => format!("fwmark {mark} {}", family.word()),
        GroupEntry::Range { first, last, port: 0 } => range(*first, *last),
        GroupEntry::Range { first, last, port } => format!("{} {port}", range(*first, *last)),
    }
}

/// Uses the short form `10.0.0.1-9` where possible, since every keepalived version reads it.
fn range(first: IpAddr, last: IpAddr) -> String {
    if first == last {
        return first.to_string();
    }
    match (first, last) {
        (IpAddr::V4(v4), IpAddr::V4(end)) if v4.octets()[..3] == end.octets()[..3] => {
            format!("{v4}-{}", end.octets()[3])
        }
        (IpAddr::V6(v6), IpAddr::V6(end)) if v6.segments()[..7] == end.segments()[..7] => {
            format!("{v6}-{:x}", end.segments()[7])
        }
        (IpAddr::V4(_) | IpAddr::V6(_), _) => format!("{first}-{last}"),
    }
}

fn mask(prefix: u8) -> String {
    let hosts = u32::MAX.checked_shr(u32::from(prefix)).unwrap_or(0);
    Ipv4Addr::from_bits(!hosts).to_string()
}
