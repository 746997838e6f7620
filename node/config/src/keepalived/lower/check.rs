//! Reads the settings that all kinds of health check share, and the timers that a check inherits
//! from its real server and virtual server.

use std::net::{IpAddr, SocketAddr};

use leasehold_model::{Check, CheckKind, Source};

use super::Lower;
use super::server_draft::ServerDraft;
use super::value::{any, host, number, timer};
use crate::document::checks::{self, Kind};
use crate::keepalived::keywords::{self, Block};
use crate::keepalived::report::{At, Pos};
use crate::keepalived::syntax::Statement;

/// The keywords of health checks. `BFD_CHECK` is absent because it is rewritten to `MISC_CHECK`
/// first.
pub(super) const CHECKERS: [(&str, Kind); 9] = [
    ("TCP_CHECK", Kind::Tcp),
    ("HTTP_GET", Kind::Http),
    ("SSL_GET", Kind::Http),
    ("SMTP_CHECK", Kind::Smtp),
    ("DNS_CHECK", Kind::Dns),
    ("MISC_CHECK", Kind::Misc),
    ("PING_CHECK", Kind::Ping),
    ("UDP_CHECK", Kind::Udp),
    ("FILE_CHECK", Kind::File),
];

/// The connection options: `co_*` in keepalived's `check_api.c`.
pub(super) const CONNECTION: [&str; 7] =
    ["connect_ip", "connect_port", "bindto", "bind_port", "bind_if", "fwmark", "connect_timeout"];

/// The timers and retry count given in a virtual server, real server or check.
#[derive(Clone, Debug, Default)]
pub(super) struct Timers {
    pub(super) delay_loop_ms: Option<At<u32>>,
    pub(super) connect_timeout_ms: Option<At<u32>>,
    retry: Option<At<u32>>,
    delay_before_retry_ms: Option<At<u32>>,
    warmup_ms: Option<At<u32>>,
}

impl Timers {
    /// Fills the unset values from the enclosing block.
    pub(super) fn within(self, outer: &Self) -> Self {
        Self {
            delay_loop_ms: self.delay_loop_ms.or(outer.delay_loop_ms),
            connect_timeout_ms: self.connect_timeout_ms.or(outer.connect_timeout_ms),
            retry: self.retry.or(outer.retry),
            delay_before_retry_ms: self.delay_before_retry_ms.or(outer.delay_before_retry_ms),
            warmup_ms: self.warmup_ms.or(outer.warmup_ms),
        }
    }
}

/// A health check in one director's file.
pub(super) struct LoweredCheck {
    pub(super) check: Check,
    /// Whether the real server is down until this check passes. `None` inherits the real server's
    /// setting.
    pub(super) alpha: Option<bool>,
    pub(super) at: Pos,
    /// Where each setting was written, by its TOML path below the check.
    pub(super) places: Vec<(Vec<String>, Pos)>,
}

/// The destination and source of a check's connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Connection {
    pub(super) ip: Option<IpAddr>,
    pub(super) port: Option<u16>,
    pub(super) source: Source,
}

impl Connection {
    pub(super) fn is_given(&self) -> bool {
        self.ip.is_some() || self.port.is_some() || !self.source.is_any()
    }

    pub(super) fn connect(&self, target: SocketAddr) -> SocketAddr {
        SocketAddr::new(self.ip.unwrap_or(target.ip()), self.port.unwrap_or(target.port()))
    }
}

/// What a check inherits from its real server and virtual server.
pub(super) struct Inherited<'a> {
    /// The real server's timers, with unset values taken from the virtual server.
    pub(super) times: &'a Timers,
    pub(super) draft: &'a ServerDraft,
    /// The real server's address, which is the check's default destination.
    pub(super) target: SocketAddr,
}

/// A check whose common settings have been read.
pub(super) struct CheckDraft<'s> {
    /// The check's whole block.
    pub(super) statement: &'s Statement,
    /// The remaining lines, which are specific to the kind of check.
    pub(super) own: Vec<&'s Statement>,
    pub(super) connection: Connection,
    pub(super) times: Timers,
    pub(super) places: Vec<(Vec<String>, Pos)>,
    alpha: Option<bool>,
    log_all_failures: Option<bool>,
}

impl CheckDraft<'_> {
    pub(super) fn place(&mut self, path: &[&str], at: Pos) {
        self.places.push((path.iter().map(|step| (*step).to_owned()).collect(), at));
    }
}

pub(super) fn kind_of(statement: &Statement) -> Option<Kind> {
    CHECKERS.iter().find(|(name, _)| *name == statement.name()).map(|(_, kind)| *kind)
}

/// Whether keepalived ignores the keyword `name` in this kind of check, although other kinds use
/// it. An example is `connect_port` in `PING_CHECK`.
pub(super) fn is_ignored_in(kind: Kind, name: &str) -> bool {
    let ignored = match kind {
        Kind::File => true,
        Kind::Misc => CONNECTION.contains(&name),
        Kind::Ping => name == "connect_port" || name == "bind_port",
        Kind::Tcp | Kind::Http | Kind::Smtp | Kind::Dns | Kind::Udp => false,
    };
    ignored && keywords::find(Block::Checker, name).is_some()
}

impl Lower<'_> {
    /// Reads a timer or `retry`; returns false for any other line.
    pub(super) fn timer_line(
        &mut self,
        line: &Statement,
        least_retry: u32,
        times: &mut Timers,
    ) -> bool {
        let (slot, range, wanted) = match line.name() {
            "delay_loop" => {
                (&mut times.delay_loop_ms, checks::DELAY_LOOP_MS, "0.01 to 86400 seconds")
            }
            "connect_timeout" => {
                (&mut times.connect_timeout_ms, checks::CONNECT_TIMEOUT_MS, "0.001 to 3600 seconds")
            }
            "delay_before_retry" => (
                &mut times.delay_before_retry_ms,
                checks::DELAY_BEFORE_RETRY_MS,
                "0 to 86400 seconds",
            ),
            "warmup" => (&mut times.warmup_ms, checks::WARMUP_MS, "0 to 86400 seconds"),
            "retry" => {
                self.retry(line, least_retry, times);
                return true;
            }
            _ => return false,
        };
        self.read_into(line, slot, wanted, timer(*range.start(), *range.end()));
        true
    }

    pub(super) fn retry(&mut self, line: &Statement, least: u32, times: &mut Timers) {
        let most = *checks::RETRY.end();
        self.read_into(line, &mut times.retry, &format!("{least} to {most}"), number(least, most));
    }

    pub(super) fn checker(
        &mut self,
        statement: &Statement,
        kind: Kind,
        inherited: &Inherited<'_>,
    ) -> Option<LoweredCheck> {
        let mut lines = self.common_settings(statement, kind)?;
        let what = match kind {
            Kind::Tcp => CheckKind::Tcp,
            Kind::Ping => CheckKind::Ping,
            Kind::Http => CheckKind::Http(self.http(&mut lines)?),
            Kind::Smtp => CheckKind::Smtp(self.smtp(&mut lines, inherited.target)),
            Kind::Dns => CheckKind::Dns(self.dns(&mut lines)),
            Kind::Udp => CheckKind::Udp(self.udp(&mut lines)),
            Kind::Misc => CheckKind::Misc(self.misc(&mut lines, inherited.draft)?),
            Kind::File => CheckKind::File(self.file(&mut lines)?),
        };
        let CheckDraft { connection, times, places, alpha, log_all_failures, .. } = lines;
        let times = if kind == Kind::File {
            // A file check inherits only the interval.
            Timers { delay_loop_ms: inherited.times.delay_loop_ms, ..Timers::default() }
        } else {
            times.within(inherited.times)
        };
        let or = |time: Option<At<u32>>, default| time.map_or(default, |time| time.value);
        let every = or(times.delay_loop_ms, checks::default_delay_loop_ms());
        let defaults = checks::defaults(what, every);
        let check = Check {
            connect: Some(connection.connect(inherited.target)),
            source: connection.source,
            connect_timeout_ms: or(times.connect_timeout_ms, defaults.connect_timeout_ms),
            retry: or(times.retry, defaults.retry),
            delay_before_retry_ms: or(times.delay_before_retry_ms, defaults.delay_before_retry_ms),
            warmup_ms: times.warmup_ms.map(|warmup| warmup.value),
            log_all_failures: log_all_failures.unwrap_or(inherited.draft.log_all_failures),
            overlaps_attempts: false,
            ..defaults
        };
        Some(LoweredCheck { check, alpha, at: statement.keyword.at, places })
    }

    fn common_settings<'s>(
        &mut self,
        statement: &'s Statement,
        kind: Kind,
    ) -> Option<CheckDraft<'s>> {
        let mut lines = CheckDraft {
            statement,
            own: Vec::new(),
            connection: Connection::default(),
            times: Timers::default(),
            places: Vec::new(),
            alpha: None,
            log_all_failures: None,
        };
        let block = self.block(statement)?;
        for line in self.effective_lines(Block::Checker, block) {
            let name = line.name();
            if self.is_placeholder(line) || is_ignored_in(kind, name) {
                continue;
            }
            if self.timer_line(line, 0, &mut lines.times)
                || self.connection_line(line, &mut lines.connection)
            {
                lines.place(&[keywords::toml_key(name)], line.keyword.at);
            } else {
                match name {
                    "alpha" => lines.alpha = self.switch(line),
                    "log_all_failures" => lines.log_all_failures = self.switch(line),
                    _ => lines.own.push(line),
                }
            }
        }
        Some(lines)
    }

    /// Reads a destination or source option; returns false for any other line.
    pub(super) fn connection_line(
        &mut self,
        line: &Statement,
        connection: &mut Connection,
    ) -> bool {
        let Connection { ip, port, source } = connection;
        match line.name() {
            "connect_ip" => *ip = self.value(line, "an address", host),
            "connect_port" => *port = self.value(line, "1 to 65535", number(1, 65535)),
            "bindto" => source.bindto = self.value(line, "an address", host),
            "bind_port" => source.bind_port = self.value(line, "1 to 65535", number(1, 65535)),
            "bind_if" => source.bind_if = self.text(line),
            "fwmark" => source.fwmark = self.value(line, "a number", any),
            _ => return false,
        }
        true
    }
}
