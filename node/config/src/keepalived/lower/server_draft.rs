//! Completes a `virtual_server` after all its lines are read: applies keepalived's defaults, and
//! corrects contradictory settings the way keepalived does.

use std::net::{IpAddr, SocketAddr};

use leasehold_model::{
    Family, Forward, Persistence, Protocol, Scheduler, Service, SorryServer, VirtualServer,
};

use super::Lower;
use super::check::Timers;
use super::real_server::LoweredRealServer;
use super::virtual_server::LoweredServer;
use crate::keepalived::report::{At, Pos};
use crate::keepalived::syntax::{Statement, Word};

/// The settings of a `virtual_server` that depend on each other. They are collected first, so that
/// the order of the lines does not matter.
#[derive(Default)]
pub(super) struct ServerDraft {
    pub(super) times: Timers,
    /// The default for health checks, from `global_defs`.
    pub(super) log_all_failures: bool,
    pub(super) weight: Option<At<u16>>,
    pub(super) family: Option<At<Family>>,
    pub(super) protocol: Option<At<Protocol>>,
    pub(super) lb_algo: Option<At<Scheduler>>,
    pub(super) lb_kind: Option<At<Forward>>,
    pub(super) flags: Vec<Word>,
    pub(super) persistence_timeout: Option<At<u32>>,
    pub(super) granularity: Option<At<u8>>,
    pub(super) engine: Option<At<String>>,
    pub(super) quorum: Option<At<u32>>,
    pub(super) hysteresis: Option<At<u32>>,
    pub(super) sorry: Option<At<(IpAddr, Option<u16>)>>,
    pub(super) sorry_inhibit: Option<At<bool>>,
    pub(super) sorry_kind: Option<At<Forward>>,
}

/// keepalived's default for a `persistence_timeout` without a value.
pub(super) const DEFAULT_PERSISTENCE_S: u32 = 360;

impl Lower<'_> {
    pub(super) fn apply_draft(
        &mut self,
        draft: &ServerDraft,
        server: &mut LoweredServer,
        port: u16,
    ) {
        let at = server.at;
        let value = &mut server.value;
        let protocol = draft.protocol.as_ref().map(|protocol| protocol.value);
        if protocol.is_none() && !matches!(value.service, Service::Fwmark(_)) {
            let message = "the virtual server has no protocol: UDP is used, as in keepalived";
            self.report.warn(at, message, "add protocol TCP if you want TCP");
        }
        value.protocol = protocol.unwrap_or(Protocol::Udp);
        value.lb_algo = draft.lb_algo.as_ref().map_or(Scheduler::Wlc, |algo| algo.value);
        value.lb_kind = draft.lb_kind.as_ref().map_or(Forward::Nat, |kind| kind.value);
        self.flags(draft, value);
        value.persistence = self.persistence(draft);
        self.quorum(draft, value);
        value.sorry_server = draft.sorry.as_ref().map(|sorry| SorryServer {
            address: SocketAddr::new(sorry.value.0, sorry.value.1.unwrap_or(port)),
            lb_kind: draft.sorry_kind.as_ref().map(|kind| kind.value),
            inhibit: draft.sorry_inhibit.as_ref().is_some_and(|flag| flag.value),
            is_director: false,
        });
        if draft.sorry.is_none() {
            let inhibit = draft.sorry_inhibit.as_ref().map(|flag| flag.at);
            let unused = [inhibit, draft.sorry_kind.as_ref().map(|kind| kind.at)];
            for at in unused.into_iter().flatten() {
                self.report.warn(
                    at,
                    "this setting has no effect without sorry_server",
                    "remove it",
                );
            }
        }
        if let (Some(sorry), Some(written)) = (&mut value.sorry_server, &draft.sorry) {
            let kind = sorry.lb_kind.unwrap_or(value.lb_kind);
            let own = sorry.address.port();
            if kind != Forward::Nat && own != port {
                self.warn_other_port(written.at, own, port);
                sorry.address.set_port(port);
            }
        }
    }

    /// Applies the scheduler flags. keepalived needs them after `lb_algo`; here any order works.
    fn flags(&mut self, draft: &ServerDraft, value: &mut VirtualServer) {
        for word in &draft.flags {
            let (scheduler, flag) = match word.text.as_str() {
                "sh-fallback" => (Some(Scheduler::Sh), &mut value.flags.flag_1),
                "sh-port" => (Some(Scheduler::Sh), &mut value.flags.flag_2),
                "mh-fallback" => (Some(Scheduler::Mh), &mut value.flags.flag_1),
                "mh-port" => (Some(Scheduler::Mh), &mut value.flags.flag_2),
                "flag-1" => (None, &mut value.flags.flag_1),
                "flag-2" => (None, &mut value.flags.flag_2),
                _ => (None, &mut value.flags.flag_3),
            };
            if let Some(needed) = scheduler.filter(|scheduler| *scheduler != value.lb_algo) {
                let message = format!("{} is ignored without lb_algo {}", word.text, needed.name());
                self.report.warn(word.at, message, "remove it");
                continue;
            }
            *flag = true;
        }
    }

    /// Port 0 means every port. The kernel accepts port 0 only with persistence, so turn
    /// persistence on.
    pub(super) fn persist_for_every_port(&mut self, draft: &mut ServerDraft, at: Pos) {
        if draft.persistence_timeout.is_none_or(|timeout| timeout.value == 0) {
            let message =
                "port 0 means all ports, which implies persistence_timeout 360, as in keepalived";
            self.report.warn(at, message, "set persistence_timeout, or give a port");
            draft.persistence_timeout = Some(At { value: DEFAULT_PERSISTENCE_S, at });
        }
    }

    fn persistence(&mut self, draft: &ServerDraft) -> Option<Persistence> {
        let granularity = draft.granularity.as_ref();
        let timeout_s = match (&draft.persistence_timeout, granularity) {
            (Some(timeout), _) => timeout.value,
            (None, Some(granularity)) => {
                let message = "persistence_granularity without persistence_timeout implies a \
                               timeout of 360 seconds, as in keepalived";
                self.report.warn(granularity.at, message, "set persistence_timeout explicitly");
                DEFAULT_PERSISTENCE_S
            }
            (None, None) => 0,
        };
        if timeout_s == 0 {
            let unused = [
                granularity.map(|prefix| prefix.at),
                draft.engine.as_ref().map(|engine| engine.at),
            ];
            for at in unused.into_iter().flatten() {
                let message = "this setting has no effect without persistence_timeout";
                self.report.warn(at, message, "add a line such as persistence_timeout 360");
            }
            return None;
        }
        Some(Persistence {
            timeout_s,
            granularity: granularity.map(|prefix| prefix.value),
            engine: draft.engine.as_ref().map(|engine| engine.value.clone()),
        })
    }

    fn quorum(&mut self, draft: &ServerDraft, value: &mut VirtualServer) {
        value.quorum = draft.quorum.as_ref().map_or(1, |quorum| quorum.value);
        let Some(hysteresis) = &draft.hysteresis else { return };
        value.hysteresis = hysteresis.value;
        if hysteresis.value >= value.quorum {
            value.hysteresis = value.quorum - 1;
            let message = format!(
                "hysteresis {} is not below the quorum: hysteresis {} is used, as in keepalived",
                hysteresis.value, value.hysteresis
            );
            self.report.warn(hysteresis.at, message, "set hysteresis below the quorum");
        }
    }

    /// Only NAT can rewrite a port. With DR and TUN the real server gets the service's port, as in
    /// keepalived.
    pub(super) fn port(
        &mut self,
        line: &Statement,
        real: &mut LoweredRealServer,
        server: &VirtualServer,
        port: Option<u16>,
    ) {
        let kind = real.value.lb_kind.unwrap_or(server.lb_kind);
        let service = port.unwrap_or(0);
        let own = real.value.address.port();
        if kind == Forward::Nat || own == service {
            return;
        }
        if real.has_port {
            self.warn_other_port(line.keyword.at, own, service);
        }
        real.value.address.set_port(service);
    }

    fn warn_other_port(&mut self, at: Pos, own: u16, service: u16) {
        let (message, hint) = match service {
            0 => (
                format!(
                    "port {own} is used only for health checks: DR and TUN keep each packet's port"
                ),
                "only NAT can change the port",
            ),
            _ => (
                format!(
                    "port {own} differs from the virtual server's port: port {service} is used, \
                     as in keepalived"
                ),
                "only NAT can change the port; health checks still use the real server's port",
            ),
        };
        self.report.warn(at, message, hint);
    }

    /// Applies `ip_family`. Without `ip_family`, a firewall mark takes the family of the first real
    /// server. Real servers without a tunnel are preferred, since a tunnel may connect different
    /// families.
    pub(super) fn family(
        &mut self,
        draft: &ServerDraft,
        reals: &[LoweredRealServer],
        value: &mut VirtualServer,
    ) {
        let kind = value.lb_kind;
        let untunnelled = |real: &&LoweredRealServer| {
            !matches!(real.value.lb_kind.unwrap_or(kind), Forward::Tun(_))
        };
        let inferred = reals.iter().find(untunnelled).or(reals.first());
        let inferred = inferred.map(|real| Family::of(real.value.address.ip()));
        match &mut value.service {
            Service::Fwmark(mark) => {
                let given = draft.family.as_ref().map(|family| family.value);
                mark.family = given.or(inferred).unwrap_or_default();
            }
            Service::Address(address) => {
                if let Some(family) = &draft.family
                    && family.value != Family::of(address.ip())
                {
                    let message = format!("ip_family does not match the address {}", address.ip());
                    self.report.error(
                        family.at,
                        message,
                        "remove ip_family; the address determines the family",
                    );
                }
            }
            Service::Group(_) => {
                if let Some(family) = &draft.family {
                    let message =
                        "ip_family has no effect: the entries of the group determine the family";
                    self.report.warn(family.at, message, "remove it");
                }
            }
        }
    }
}
