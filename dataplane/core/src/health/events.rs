//! Reports state changes of real servers and quorums as keepalived does: in a fixed order, each
//! change once.
//!
//! The caller passes [`Facts`] to a [`Reporter`] whenever the facts may have changed. The reporter
//! compares them with its last report, and yields [`Event`]s. Events of real servers come before
//! the event of their virtual server. They are in configuration order, except that removed real
//! servers are ordered by address. A change that is undone between two calls is not reported, so a
//! caller that needs every change must call after each change.
//!
//! Startup follows keepalived (`init_services` and `update_svr_checker_state` of `ipwrapper.c`,
//! without `rs_init_notifies`):
//! - a real server that starts as up is not reported if its first probe passes, and is reported
//!   down if it fails;
//! - a real server that must pass first (`alpha`) is reported at its first verdict, up or down;
//! - a quorum that is met is reported; a missing quorum only if there is a sorry server.
//!
//! Servers removed from the configuration are reported down.
//!
//! A virtual server with `omega` is reported only by the director that serves it. When that
//! director stops serving, it reports the virtual server down (`clear_services`). keepalived does
//! so only on exit, but leases end more often. So Leasehold reports the virtual server up again
//! when serving resumes, and does not report a lost quorum twice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::SocketAddr;

use leasehold_model::{Config, Overrides, RealServer, Script, Service, VirtualServer};

use super::{Health, Name, RealServerState, has_alpha};

/// The state from which all events are derived.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    pub config: &'a Config,
    pub health: &'a Health,
    pub overrides: &'a Overrides,
    /// The virtual servers that this director serves: see [`super::served`].
    pub served: &'a BTreeSet<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    RealServer(SocketAddr),
    VirtualServer,
}

/// The reason for an event, for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The real server entered this state.
    State(RealServerState),
    /// The quorum's initial state on this director.
    Initial,
    /// The quorum was gained or lost.
    Quorum,
    /// The server was removed from the configuration.
    Removed,
    /// This director stopped serving a virtual server that has `omega`.
    GivenUp,
}

/// One notification, sent by script, by mail, or as a line to a FIFO (its `Display` form).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub server: Name,
    pub subject: Subject,
    pub up: bool,
    pub cause: Cause,
    /// `notify_up` or `notify_down`, `quorum_up` or `quorum_down`.
    pub script: Option<Script>,
    /// The configured `smtp_alert`. For the meaning of `None`, see [`RealServer::smtp_alert`] and
    /// [`VirtualServer::smtp_alert`].
    pub smtp_alert: Option<bool>,
}

/// The last reported state of a real server or quorum, with the settings for reporting its removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LastReport {
    up: bool,
    on_down: Option<Box<Script>>,
    smtp_alert: Option<bool>,
}

/// The last reported states of one virtual server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServerReports {
    pub(super) real: BTreeMap<SocketAddr, LastReport>,
    quorum: Option<LastReport>,
}

/// Remembers the last reported states, and yields an event for each change.
#[derive(Clone, Debug, Default)]
pub struct Reporter {
    pub(super) reported: BTreeMap<Name, ServerReports>,
    pub(super) queue: VecDeque<Event>,
}

impl Reporter {
    /// Reports the virtual servers `names`, which were removed from the configuration, as down.
    pub fn handle_removed(&mut self, names: &BTreeSet<Name>) {
        for name in names {
            let mut reports = self.reported.remove(name).unwrap_or_default();
            self.report_all_down(name, &mut reports, Cause::Removed);
        }
    }

    /// Queues events for changes in the virtual servers of `facts.config`. `facts.config` may be
    /// only a part of the configuration.
    pub fn handle_facts(&mut self, facts: &Facts<'_>) {
        for server in &facts.config.virtual_servers {
            self.handle_server(facts, server);
        }
    }

    /// Queues events for changes in one virtual server and all its real servers.
    pub fn handle_server(&mut self, facts: &Facts<'_>, server: &VirtualServer) {
        let configured: BTreeSet<_> = server.real_servers.iter().map(|real| real.address).collect();
        self.update_reports(server.key(), |this, name, reports| {
            let gone = reports.real.extract_if(.., |address, _| !configured.contains(address));
            let mut gone = ServerReports { real: gone.collect(), quorum: None };
            this.report_all_down(name, &mut gone, Cause::Removed);
            if server.omega && !facts.served.contains(name) {
                this.report_all_down(name, reports, Cause::GivenUp);
                return;
            }
            for real in &server.real_servers {
                this.report_real_server(facts, server, real, name, reports);
            }
            this.report_quorum(facts, server, name, reports);
        });
    }

    /// Queues events for changes in one real server and in its virtual server's quorum. Use this
    /// method when no other real server has changed. It is cheap even with thousands of real
    /// servers.
    pub fn handle_real_server(
        &mut self,
        facts: &Facts<'_>,
        server: &VirtualServer,
        real: &RealServer,
    ) {
        let name = server.key();
        if server.omega && !facts.served.contains(&name) {
            return;
        }
        self.update_reports(name, |this, name, reports| {
            this.report_real_server(facts, server, real, name, reports);
            this.report_quorum(facts, server, name, reports);
        });
    }

    /// The next event to report.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.queue.pop_front()
    }

    fn update_reports(
        &mut self,
        name: Name,
        change: impl FnOnce(&mut Self, &Name, &mut ServerReports),
    ) {
        let mut reports = self.reported.remove(&name).unwrap_or_default();
        change(self, &name, &mut reports);
        self.reported.insert(name, reports);
    }

    fn report_real_server(
        &mut self,
        facts: &Facts<'_>,
        server: &VirtualServer,
        real: &RealServer,
        name: &Name,
        reports: &mut ServerReports,
    ) {
        let state = facts.health.effective(server, real, facts.overrides).state;
        let last = reports.real.get(&real.address).map(|report| report.up);
        let Some(up) = next(last, state) else { return };
        // A server's initial up state is reported only with `alpha`.
        if last.map_or(!up || has_alpha(server, real), |last| last != up) {
            let script = if up { &real.notify_up } else { &real.notify_down };
            self.queue.push_back(Event {
                server: name.clone(),
                subject: Subject::RealServer(real.address),
                up,
                cause: Cause::State(state),
                script: script.as_deref().cloned(),
                smtp_alert: real.smtp_alert,
            });
        }
        let on_down = real.notify_down.clone();
        let smtp_alert = real.smtp_alert;
        reports.real.insert(real.address, LastReport { up, on_down, smtp_alert });
    }

    fn report_quorum(
        &mut self,
        facts: &Facts<'_>,
        server: &VirtualServer,
        name: &Name,
        reports: &mut ServerReports,
    ) {
        let up = facts.health.has_quorum(server);
        let last = reports.quorum.as_ref().map(|report| report.up);
        if last.map_or(up || server.sorry_server.is_some(), |last| last != up) {
            let script = if up { &server.quorum_up } else { &server.quorum_down };
            self.queue.push_back(Event {
                server: name.clone(),
                subject: Subject::VirtualServer,
                up,
                cause: if last.is_none() { Cause::Initial } else { Cause::Quorum },
                script: script.as_deref().cloned(),
                smtp_alert: server.smtp_alert,
            });
        }
        let on_down = server.quorum_down.clone();
        let smtp_alert = server.smtp_alert;
        reports.quorum = Some(LastReport { up, on_down, smtp_alert });
    }

    /// Reports as down every server in `reports` that was last reported up.
    fn report_all_down(&mut self, name: &Name, reports: &mut ServerReports, cause: Cause) {
        let real = reports.real.iter_mut().map(|(at, report)| (Subject::RealServer(*at), report));
        let quorum = reports.quorum.iter_mut().map(|report| (Subject::VirtualServer, report));
        for (subject, report) in real.chain(quorum) {
            if std::mem::replace(&mut report.up, false) {
                self.queue.push_back(Event {
                    server: name.clone(),
                    subject,
                    up: false,
                    cause,
                    script: report.on_down.as_deref().cloned(),
                    smtp_alert: report.smtp_alert,
                });
            }
        }
    }
}

/// Whether to report the server as up. `None`: its state is not known yet.
fn next(last: Option<bool>, state: RealServerState) -> Option<bool> {
    match state {
        RealServerState::Up | RealServerState::Drained => Some(true),
        RealServerState::Failed | RealServerState::Held | RealServerState::Disabled => Some(false),
        RealServerState::Unproven => last.map(|_| false),
    }
}

impl Event {
    /// The mail subject that follows the router's name, in keepalived's wording.
    #[must_use]
    pub fn mail_subject(&self) -> String {
        let Self { server, subject, .. } = self;
        let server = format_virtual_server(server);
        match subject {
            Subject::RealServer(at) => {
                let real = format_real_server(*at, &self.server);
                format!("Realserver {real} of virtual server {server} - {}", self.state_name())
            }
            Subject::VirtualServer => format!("Virtualserver {server} - {}", self.state_name()),
        }
    }

    /// Whether this is the server's last event, because it was removed from the configuration.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.cause == Cause::Removed
    }

    fn state_name(&self) -> &'static str {
        if self.up { "UP" } else { "DOWN" }
    }
}

impl fmt::Display for Event {
    /// The line written to a FIFO, without the newline (`notify_fifo_rs`, `notify_fifo_vs`).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = format_virtual_server(&self.server);
        match self.subject {
            Subject::RealServer(at) => {
                let real = format_real_server(at, &self.server);
                write!(f, "RS {real} {server} {}", self.state_name())
            }
            Subject::VirtualServer => write!(f, "VS {server} {}", self.state_name()),
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::State(RealServerState::Up | RealServerState::Drained) => "its checks pass",
            Self::State(RealServerState::Unproven) => "its checks have not passed yet",
            Self::State(RealServerState::Failed) => "a health check failed",
            Self::State(RealServerState::Held) => "it went up and down too often",
            Self::State(RealServerState::Disabled) => "an operator disabled it",
            Self::Initial => "initial state on this director",
            Self::Quorum => "the total weight of the healthy real servers changed",
            Self::Removed => "it was removed from the configuration",
            Self::GivenUp => "this director stopped serving it",
        })
    }
}

/// Formats a virtual server as keepalived does (`format_vs` in `check_data.c`).
fn format_virtual_server((service, protocol): &Name) -> String {
    match service {
        Service::Address(at) => format_endpoint(*at, protocol.name()),
        Service::Fwmark(fwmark) => format!("FWM {}", fwmark.mark),
        // A virtual server group has no port of its own. Readers split the line at spaces.
        Service::Group(name) => format!("[{}]:0", name.replace(char::is_whitespace, "_")),
    }
}

/// Formats a real server as keepalived does (`format_rs`).
fn format_real_server(at: SocketAddr, (service, protocol): &Name) -> String {
    match service {
        Service::Fwmark(_) => format_endpoint(at, "none"),
        Service::Address(_) | Service::Group(_) => format_endpoint(at, protocol.name()),
    }
}

fn format_endpoint(at: SocketAddr, protocol: &str) -> String {
    format!("[{}]:{protocol}:{}", at.ip(), at.port())
}
