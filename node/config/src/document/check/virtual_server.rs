//! Validates the settings of a single virtual server.

use leasehold_model::{Config, Damping, Forward, Protocol, Scheduler, ServiceMatch, VirtualServer};

use super::Check;
use crate::document::MAX_LVS_TIMEOUT_S;
use crate::document::canonical::flag_words;
use crate::document::checks;

impl Check {
    pub(super) fn virtual_server(
        &mut self,
        config: &Config,
        server: &VirtualServer,
        matches: &[ServiceMatch],
    ) {
        self.flags(server);
        self.one_packet(server, matches);
        self.persistence(server, matches);
        self.quorum(server);
        self.if_set("virtualhost", server.virtualhost.as_deref(), Self::host);
        self.if_set("quorum_up", server.quorum_up.as_deref(), Self::program);
        self.if_set("quorum_down", server.quorum_down.as_deref(), Self::program);
        self.alert(config, server.smtp_alert);
        if let Some(damping) = &server.damping {
            self.damping(damping);
        }
        if let Some(pool_check) = &server.check {
            self.at("check", |check| check.pool_check(server, pool_check));
        }
        self.sorry_server(server, matches);
        self.real_servers(config, server, matches);
    }

    fn flags(&mut self, server: &VirtualServer) {
        let known = if matches!(server.lb_algo, Scheduler::Sh | Scheduler::Mh) { 2 } else { 0 };
        let flags = [server.flags.flag_1, server.flags.flag_2, server.flags.flag_3];
        let words = flag_words(server.lb_algo).into_iter().zip(flags).skip(known);
        let unknown: Vec<&str> = words.filter(|(_, set)| *set).map(|(word, _)| word).collect();
        if !unknown.is_empty() {
            let message = format!(
                "the scheduler {} does not support {}",
                server.lb_algo.name(),
                unknown.join(", ")
            );
            self.warn_at("flags", message, "only sh and mh have flags");
        }
    }

    fn one_packet(&mut self, server: &VirtualServer, matches: &[ServiceMatch]) {
        if !server.ops {
            return;
        }
        let reals = || server.real_servers.iter();
        let is_udp = server.protocol == Protocol::Udp || !has_address(matches);
        if server.source_nat.is_on() || reals().any(|real| real.source_nat) {
            self.error_at(
                "ops",
                "ops can't be used with source_nat, which needs a connection for the replies",
                "remove one of them",
            );
        } else if is_udp
            && reals().any(|real| real.lb_kind.unwrap_or(server.lb_kind) == Forward::Nat)
        {
            self.warn_at(
                "ops",
                "with ops and NAT, replies are not translated back, so clients ignore them",
                "remove ops or use DR, unless the service sends no replies",
            );
        }
        if !is_udp {
            let message =
                format!("ops requires UDP, but the protocol is {}", server.protocol.name());
            self.error_at("ops", message, "remove it, or make the protocol UDP");
        }
    }

    fn persistence(&mut self, server: &VirtualServer, matches: &[ServiceMatch]) {
        let Some(persistence) = &server.persistence else { return };
        if !(1..=MAX_LVS_TIMEOUT_S).contains(&persistence.timeout_s) {
            let message = format!("persistence_timeout {} is out of range", persistence.timeout_s);
            let hint = format!("expected 1 to {MAX_LVS_TIMEOUT_S} seconds (24 days)");
            self.error_at("persistence_timeout", message, &hint);
        }
        let most = matches.iter().map(|at| at.family().longest_prefix()).min().unwrap_or(128);
        if let Some(prefix) = persistence.granularity
            && !(1..=most).contains(&prefix)
        {
            let message = format!("persistence_granularity {prefix} is out of range");
            let hint = format!("expected a prefix length of 1 to {most}");
            self.error_at("persistence_granularity", message, &hint);
        }
        let Some(engine) = &persistence.engine else { return };
        self.at("persistence_engine", |check| {
            if engine != "sip" {
                check.error(
                    format!("{engine:?} is not a valid persistence_engine"),
                    "only sip is supported",
                );
            } else if server.protocol != Protocol::Udp && has_address(matches) {
                let message =
                    format!("sip requires UDP, but the protocol is {}", server.protocol.name());
                check.error(message, "remove it, or make the protocol UDP");
            }
        });
    }

    fn quorum(&mut self, server: &VirtualServer) {
        let quorum = server.quorum;
        let hysteresis = server.hysteresis;
        if quorum == 0 {
            self.error_at("quorum", "quorum 0 is out of range", "expected 1 or more");
        } else if hysteresis >= quorum {
            self.error_at(
                "hysteresis",
                format!("hysteresis {hysteresis} is not below quorum {quorum}"),
                "lower hysteresis; otherwise the quorum can never be lost",
            );
        }
        let weights: u64 = server.real_servers.iter().map(|real| u64::from(real.weight)).sum();
        let wanted = u64::from(quorum) + u64::from(hysteresis);
        if (quorum, hysteresis) != (1, 0) && !server.real_servers.is_empty() && weights < wanted {
            self.warn_at(
                "quorum",
                format!(
                    "the quorum can never be reached: it needs a total weight of {wanted}, \
                     but the real servers have {weights}"
                ),
                "lower the quorum, or raise the weights",
            );
        }
    }

    pub(super) fn alert(&mut self, config: &Config, alert: Option<bool>) {
        if alert == Some(true) && !config.global.alerts.can_mail() {
            self.at("smtp_alert", |check| check.no_mail("smtp_alert has no effect"));
        }
    }

    fn damping(&mut self, damping: &Damping) {
        let Damping { flaps, window_ms, hold_ms } = damping;
        self.at("damping", |check| {
            check.limit("flaps", *flaps, &checks::FLAPS);
            check.limit("window_ms", *window_ms, &checks::WINDOW_MS);
            check.limit("hold_ms", *hold_ms, &checks::HOLD_MS);
        });
    }

    /// A virtual host must not be able to break out of the Host header.
    pub(super) fn host(&mut self, host: &str) {
        if host.is_empty() || host.contains(|c: char| c.is_control() || c.is_whitespace()) {
            self.error(format!("{host:?} is not a valid host name"), "for example www.example.org");
        }
    }
}

pub(super) fn has_address(matches: &[ServiceMatch]) -> bool {
    matches.iter().any(|service| matches!(service, ServiceMatch::Address { .. }))
}
