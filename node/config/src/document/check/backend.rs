//! Reports settings that the nftables dataplane does not support. That dataplane only does NAT,
//! picks real servers by a counter or a hash, whatever their number of connections.

use leasehold_model::{Config, Dataplane, Forward, GroupEntry, Scheduler, Service, VirtualServer};

use super::service::field;
use super::{Check, Syntax};
use crate::diagnostic::{Diagnostic, DiagnosticSet, Places};

/// Reports the settings that `dataplane` does not support or handles differently. The value of
/// `global.dataplane` is ignored. IPVS supports everything that [`validate`](super::validate)
/// accepts.
#[must_use]
pub fn check_backend(config: &Config, dataplane: Dataplane) -> Vec<Diagnostic> {
    let mut check = Check::default();
    match dataplane {
        Dataplane::Auto | Dataplane::Ipvs => {}
        Dataplane::Nftables => check.nftables(config),
    }
    check.findings.into_iter().map(|finding| finding.into_diagnostic(config)).collect()
}

pub(crate) fn located_nftables_errors(
    config: &Config,
    places: &Places,
    syntax: Syntax,
) -> Vec<Diagnostic> {
    let mut check = Check { syntax, ..Check::default() };
    let mut found = DiagnosticSet::default();
    check.nftables(config);
    let located = check.findings.into_iter().map(|finding| finding.locate(places));
    found.extend(located.filter(Diagnostic::is_error));
    found.sorted()
}

impl Check {
    pub(super) fn nftables(&mut self, config: &Config) {
        self.at("global", |check| {
            if config.global.lvs_timeouts.is_some() {
                let message = "lvs_timeouts has no effect with nftables";
                let hint = "set the conntrack timeouts instead, such as \
                     net.netfilter.nf_conntrack_tcp_timeout_established";
                check.warn_at("lvs_timeouts", message, hint);
            }
        });
        self.each("virtual_server", &config.virtual_servers, |check, server| {
            check.nftables_server(config, server);
        });
    }

    fn refuse(&mut self, setting: &str, what: String) {
        let message = format!("not supported with nftables: {what}");
        let hint = self.by_syntax(
            "set dataplane = \"ipvs\" and use a kernel with IPVS on every director",
            match setting {
                "lb_algo" => "set lb_algo wrr, or load the ip_vs module",
                _ => "load the ip_vs module on every director",
            },
        );
        self.error_at(setting, message, hint);
    }

    fn nftables_server(&mut self, config: &Config, server: &VirtualServer) {
        let marked = match &server.service {
            Service::Address(_) => false,
            Service::Fwmark(_) => true,
            Service::Group(name) => config.groups.get(name).is_some_and(|group| {
                group.entries.iter().any(|entry| matches!(entry, GroupEntry::Fwmark(_)))
            }),
        };
        if marked {
            self.refuse(
                field(server),
                "a firewall mark (NAT needs an address to translate)".to_owned(),
            );
        }
        self.nftables_scheduler(server);
        if !server.flags.is_none() {
            let what = "scheduler flags (sh always hashes only the client's address)".to_owned();
            self.refuse("flags", what);
        }
        if server.ops {
            let what = "one-packet scheduling (nftables always tracks connections)".to_owned();
            self.refuse("ops", what);
        }
        self.nftables_persistence(server);
        self.nftables_kind("lb_kind", server.lb_kind);
        if let Some(kind) = server.sorry_server.as_ref().and_then(|sorry| sorry.lb_kind) {
            self.nftables_kind("sorry_server", kind);
        }
        self.each("real_server", &server.real_servers, |check, real| {
            if let Some(kind) = real.lb_kind {
                check.nftables_kind("lb_kind", kind);
            }
            for (name, limit) in [("uthreshold", real.uthreshold), ("lthreshold", real.lthreshold)]
            {
                if limit != 0 {
                    check.refuse(name, "connection thresholds".to_owned());
                }
            }
        });
    }

    fn nftables_scheduler(&mut self, server: &VirtualServer) {
        let scheduler = server.lb_algo.name();
        match server.lb_algo {
            Scheduler::Rr | Scheduler::Wrr | Scheduler::Sh => {}
            Scheduler::Wlc => self.warn_at(
                "lb_algo",
                "with nftables the default scheduler, wlc, works as wrr",
                "set lb_algo to wrr, or use a kernel with IPVS",
            ),
            Scheduler::Lc | Scheduler::Sed | Scheduler::Nq => self.refuse(
                "lb_algo",
                format!(
                    "the scheduler {scheduler} needs connection counts (only rr, wrr and sh are \
                     available)"
                ),
            ),
            Scheduler::Lblc
            | Scheduler::Lblcr
            | Scheduler::Mh
            | Scheduler::Dh
            | Scheduler::Fo
            | Scheduler::Ovf
            | Scheduler::Twos => {
                self.refuse(
                    "lb_algo",
                    format!("the scheduler {scheduler} (only rr, wrr and sh are available)"),
                );
            }
        }
    }

    fn nftables_kind(&mut self, setting: &str, kind: Forward) {
        let name = match kind {
            Forward::Nat => return,
            Forward::Dr => "DR",
            Forward::Tun(_) => "TUN",
        };
        self.refuse(setting, format!("{name} forwarding (only NAT is available)"));
    }

    fn nftables_persistence(&mut self, server: &VirtualServer) {
        let Some(persistence) = &server.persistence else { return };
        if persistence.engine.is_some() {
            let what = "persistence by SIP Call-ID".to_owned();
            self.refuse("persistence_engine", what);
        }
        if persistence.granularity.is_some() {
            let what =
                "persistence by network (nftables hashes the client's whole address)".to_owned();
            self.refuse("persistence_granularity", what);
        }
        self.warn_at(
            "persistence_timeout",
            "with nftables, persistence ignores the timeout: a client keeps its real server \
             until the set of real servers changes",
            "nftables chooses the real server by a hash of the client's address, like \
             lb_algo sh",
        );
    }
}
