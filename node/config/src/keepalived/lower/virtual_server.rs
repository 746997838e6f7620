//! Reads a `virtual_server` block.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use leasehold_model::{
    Family, Fwmark, GroupEntry, Protocol, Scheduler, Service, VirtualServer, VirtualServerGroup,
};

use super::real_server::LoweredRealServer;
use super::server_draft::{DEFAULT_PERSISTENCE_S, ServerDraft};
use super::value::{any, number};
use super::{Lower, NodeFile};
use crate::document::MAX_LVS_TIMEOUT_S;
use crate::document::canonical;
use crate::keepalived::keywords::values::Spelled;
use crate::keepalived::keywords::{self, Block};
use crate::keepalived::report::{At, Pos};
use crate::keepalived::syntax::Statement;

/// For each `virtual_server_group`, the port that all its entries share, or `None` if they differ.
type Ports = BTreeMap<String, Option<u16>>;

/// A `virtual_server` in one director's file.
#[derive(Debug)]
pub(crate) struct LoweredServer {
    pub(crate) at: Pos,
    pub(crate) value: VirtualServer,
    /// Where each setting was written, by its TOML path below the virtual server.
    pub(crate) places: Vec<(Vec<String>, Pos)>,
    /// The block has an error, so its value is incomplete.
    pub(crate) broken: bool,
}

impl Lower<'_> {
    pub(super) fn servers(&mut self, statements: &[Statement], file: &mut NodeFile) {
        let servers = statements.iter().filter(|statement| statement.name() == "virtual_server");
        let servers: Vec<&Statement> = servers.collect();
        let inside: Vec<&Statement> =
            servers.iter().flat_map(|server| server.block.iter().flatten()).collect();
        let reals = inside.iter().filter(|line| line.name() == "real_server");
        let reals: Vec<&Statement> = reals.flat_map(|real| real.block.iter().flatten()).collect();
        self.warn_unsupported(Block::VirtualServer, inside);
        self.warn_unsupported(Block::RealServer, reals.iter().copied());
        self.warn_unsupported_in_checks(&reals);
        let ports: Ports = file
            .groups
            .iter()
            .map(|group| (group.name.clone(), common_port(&group.value)))
            .collect();
        let mut firsts = BTreeMap::new();
        for statement in servers {
            let Some(server) = self.server(statement, file, &ports) else { continue };
            let key = server.value.key();
            match firsts.get(&key) {
                Some(first) => {
                    let first = self.report.place(*first);
                    let service = &server.value.service;
                    let message = format!("virtual_server {service} is already defined at {first}");
                    self.report.error(server.at, message, "remove one of them, or merge them");
                }
                None => {
                    firsts.insert(key, server.at);
                    file.servers.push(server);
                }
            }
        }
    }

    fn server(
        &mut self,
        statement: &Statement,
        file: &NodeFile,
        ports: &Ports,
    ) -> Option<LoweredServer> {
        let errors = self.report.errors;
        let service = self.service(statement)?;
        let block = self.block(statement)?;
        let block = self.effective_lines(Block::VirtualServer, block);
        let mut server = LoweredServer {
            at: statement.keyword.at,
            value: VirtualServer::new(service, Protocol::Udp),
            places: Vec::new(),
            broken: false,
        };
        let mut draft =
            ServerDraft { log_all_failures: file.log_all_failures, ..ServerDraft::default() };
        for line in block.iter().filter(|line| line.name() != "real_server") {
            if !self.is_placeholder(line) && self.server_line(line, &mut draft, &mut server.value) {
                let key = keywords::toml_key(line.name());
                server.places.push((vec![key.to_owned()], line.keyword.at));
            }
        }
        let port = port_of(&server.value.service, ports);
        if port == Some(0) {
            self.persist_for_every_port(&mut draft, server.at);
        }
        self.apply_draft(&draft, &mut server, port.unwrap_or(0));
        let mut reals = Vec::new();
        let mut seen = BTreeSet::new();
        for line in block.iter().filter(|line| line.name() == "real_server") {
            if let Some(mut real) = self.real_server(line, &draft, port.unwrap_or(0)) {
                self.port(line, &mut real, &server.value, port);
                if seen.insert(real.value.address) {
                    reals.push(real);
                } else {
                    let text = format!("real_server {}", real.value.address);
                    self.warn_repeated(line, &text, "first");
                }
            }
        }
        self.family(&draft, &reals, &mut server.value);
        put_reals(reals, &mut server);
        canonical::virtual_server(&mut server.value);
        server.broken = self.report.errors > errors;
        Some(server)
    }

    fn service(&mut self, line: &Statement) -> Option<Service> {
        let words = &line.arguments;
        match words.first().map(|word| word.text.as_str()) {
            Some("fwmark") => {
                let read = number(1, u32::MAX);
                let mark = self.after(&words[0], words.get(1), "1 or more", read)?;
                Some(Service::Fwmark(Fwmark { mark, family: Family::Inet }))
            }
            Some("group") => self.after(&words[0], words.get(1), "a name", any).map(Service::Group),
            Some(_) | None => {
                let (address, port) = self.socket(&line.keyword, words)?;
                Some(Service::Address(SocketAddr::new(address, port.unwrap_or(0))))
            }
        }
    }

    /// Reads a setting of the virtual server; returns false for any other line.
    fn server_line(
        &mut self,
        line: &Statement,
        draft: &mut ServerDraft,
        value: &mut VirtualServer,
    ) -> bool {
        match line.name() {
            "alpha" => value.alpha = self.is_on(line),
            "omega" => value.omega = self.is_on(line),
            "inhibit_on_failure" => value.inhibit_on_failure = self.is_on(line),
            "ha_suspend" => {
                self.no_block(line);
                value.ha_suspend = true;
            }
            "smtp_alert" => value.smtp_alert = self.switch(line),
            "ops" => value.ops = self.is_on(line),
            "virtualhost" => value.virtualhost = self.text(line),
            "quorum" if self.is_zero_for_one(line) => {}
            "quorum" => self.read_into(line, &mut draft.quorum, "1 or more", number(1, u32::MAX)),
            "hysteresis" => {
                self.read_into(line, &mut draft.hysteresis, "a number", number(0, u32::MAX));
            }
            "quorum_up" => value.quorum_up = self.notify_script(line).map(Box::new),
            "quorum_down" => value.quorum_down = self.notify_script(line).map(Box::new),
            "sorry_server" => {
                self.no_block(line);
                if let Some(address) = self.socket(&line.keyword, &line.arguments) {
                    let address = At { value: address, at: line.keyword.at };
                    self.set(line, &mut draft.sorry, address);
                }
            }
            "sorry_server_inhibit" => draft.sorry_inhibit = self.flag(line),
            "sorry_server_lvs_method" => draft.sorry_kind = self.forward(line),
            _ => return self.timer_line(line, 1, &mut draft.times) || self.scheduling(line, draft),
        }
        true
    }

    fn scheduling(&mut self, line: &Statement, draft: &mut ServerDraft) -> bool {
        match line.name() {
            "ip_family" => {
                self.read_into(
                    line,
                    &mut draft.family,
                    "expected inet or inet6",
                    Family::from_word,
                );
            }
            "protocol" => {
                let read = |text: &str| {
                    Protocol::ALL
                        .into_iter()
                        .find(|protocol| protocol.name().eq_ignore_ascii_case(text))
                };
                self.read_into(line, &mut draft.protocol, "TCP, UDP or SCTP", read);
            }
            "lb_algo" | "lvs_sched" => {
                let read = |text: &str| Scheduler::ALL.into_iter().find(|algo| algo.name() == text);
                let names = Scheduler::ALL.map(Scheduler::name).join(", ");
                self.read_into(
                    line,
                    &mut draft.lb_algo,
                    &format!("one of {names} (keepalived would use wlc)"),
                    read,
                );
            }
            "lb_kind" | "lvs_method" => {
                if let Some(value) = self.forward(line) {
                    self.set(line, &mut draft.lb_kind, value);
                }
            }
            "weight" => self.read_into(line, &mut draft.weight, "0 to 65535", number(0, 65535)),
            name if keywords::toml_key(name) == "flags" => {
                self.no_block(line);
                draft.flags.push(line.keyword.clone());
            }
            "persistence_timeout" => self.persistence_timeout(line, draft),
            "persistence_granularity" => {
                let read =
                    |text: &str| canonical::prefix_of_mask(text).or_else(|| number(1, 128)(text));
                self.read_into(line, &mut draft.granularity, "a netmask or prefix length", read);
            }
            "persistence_engine" => self.read_into(line, &mut draft.engine, "a name", any),
            _ => return false,
        }
        true
    }

    fn persistence_timeout(&mut self, line: &Statement, draft: &mut ServerDraft) {
        let wanted = format!("0 to {MAX_LVS_TIMEOUT_S} seconds");
        let value = match line.arguments.is_empty() {
            true => Some(At { value: DEFAULT_PERSISTENCE_S, at: line.keyword.at }),
            false => self.located(line, &wanted, number(0, MAX_LVS_TIMEOUT_S)),
        };
        if let Some(value) = value {
            self.set(line, &mut draft.persistence_timeout, value);
        }
    }
}

/// The destination port of the service's packets; `None` if it varies.
fn port_of(service: &Service, ports: &Ports) -> Option<u16> {
    match service {
        Service::Address(address) => Some(address.port()),
        Service::Fwmark(_) => None,
        Service::Group(name) => ports.get(name).copied().flatten(),
    }
}

/// The port that all entries of the group share, if they do.
fn common_port(group: &VirtualServerGroup) -> Option<u16> {
    let mut ports = group.entries.iter().map(|entry| match *entry {
        GroupEntry::Range { port, .. } => Some(port),
        GroupEntry::Fwmark(_) => None,
    });
    let first = ports.next()??;
    ports.all(|port| port == Some(first)).then_some(first)
}

fn put_reals(reals: Vec<LoweredRealServer>, server: &mut LoweredServer) {
    let value = &mut server.value;
    let alpha = value.alpha;
    let inhibit = value.inhibit_on_failure;
    // In the model, a real server can't turn off a flag of its virtual server. If a real server
    // does so in the file, clear the flag on the virtual server and set it on the other real
    // servers.
    value.alpha = alpha && reals.iter().all(|real| real.is_alpha(alpha));
    value.inhibit_on_failure =
        inhibit && reals.iter().all(|real| real.inhibit_on_failure != Some(false));
    for (index, mut real) in reals.into_iter().enumerate() {
        let own = real.alpha.unwrap_or(alpha);
        real.value.alpha = real.is_alpha(alpha);
        for (check, of_check) in real.value.checks.iter_mut().zip(&real.check_alphas) {
            check.alpha = of_check.unwrap_or(own);
        }
        real.value.inhibit_on_failure = real.inhibit_on_failure.unwrap_or(inhibit);
        for (path, at) in real.places {
            let steps = ["real_server".to_owned(), index.to_string()].into_iter();
            server.places.push((steps.chain(path).collect(), at));
        }
        value.real_servers.push(real.value);
    }
}
