//! keepalived's keywords as aliases of settings, and the conversion of their values.

use super::Noun;
use super::schema::{self, Kind, Table};
use crate::words::switch;

/// How the value of an alias becomes the value of its setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Same,
    /// Converts decimal seconds to milliseconds.
    Milliseconds,
    /// Converts decimal seconds to microseconds.
    Microseconds,
    /// Negates a boolean.
    Not,
}

pub(super) struct Alias {
    pub(super) keyword: &'static str,
    /// The dotted path of the setting.
    pub(super) path: String,
    pub(super) change: Change,
}

/// keepalived's names for check blocks, each with the corresponding check type.
pub(super) const CHECKS: [(&str, &str); 7] = [
    ("tcp_check", "tcp"),
    ("http_get", "http"),
    ("smtp_check", "smtp"),
    ("dns_check", "dns"),
    ("udp_check", "udp"),
    ("ping_check", "ping"),
    ("misc_check", "misc"),
];

/// The keepalived keywords that the commands for `noun` accept, each with its setting's path.
#[must_use]
pub fn keywords(noun: Noun) -> Vec<(&'static str, String)> {
    aliases(super::words::table(noun))
        .into_iter()
        .map(|alias| (alias.keyword, alias.path))
        .collect()
}

/// The aliases of a table and its nested tables. If a keyword occurs twice, the outer setting wins.
pub(super) fn aliases(table: &Table) -> Vec<Alias> {
    let mut all = Vec::new();
    for key in &table.keys {
        for keyword in key.aliases {
            let change = Change::between(keyword, key.name);
            all.push(Alias { keyword, path: key.name.to_owned(), change });
        }
    }
    for key in &table.keys {
        // Real servers have commands of their own.
        if let Kind::Table(inner) | Kind::Tables(inner) = &key.kind
            && inner.noun != schema::REAL.noun
        {
            for alias in aliases(inner) {
                if all.iter().all(|outer| outer.keyword != alias.keyword) {
                    all.push(Alias { path: format!("{}.{}", key.name, alias.path), ..alias });
                }
            }
        }
    }
    all
}

/// A hint for a keyword that belongs to another command, or to a check.
pub(super) fn other_command_hint(noun: Noun, word: &str) -> Option<&'static str> {
    match (noun, word) {
        (Noun::VirtualServer, "delay_loop" | "delay_loop_ms" | "interval_ms") => Some(
            "use check.interval_ms=MILLISECONDS for the virtual server's check, or \
                 `leasehold rs set VS RS ...` for a real server's",
        ),
        (Noun::VirtualServer, "connect_timeout" | "connect_timeout_ms" | "timeout_ms") => Some(
            "use check.timeout_ms=MILLISECONDS for the virtual server's check, or \
                 `leasehold rs set VS RS ...` for a real server's",
        ),
        (Noun::VirtualServer, "retry") => Some(
            "use check.fall=FAILURES for the virtual server's check, or \
                 `leasehold rs set VS RS ...` for a real server's",
        ),
        (Noun::VirtualServer, "delay_before_retry" | "warmup") => {
            Some("this is a setting of a real server's checks; use `leasehold rs set VS RS ...`")
        }
        (Noun::VirtualServer, "weight" | "uthreshold" | "lthreshold") => {
            Some("this is a setting of a real server; use `leasehold rs set VS RS ...`")
        }
        (Noun::RealServer, "lb_algo" | "scheduler" | "persistence_timeout" | "quorum") => {
            Some("this is a setting of the virtual server; use `leasehold vs set VS ...`")
        }
        (Noun::Instance, "state") => Some(
            "Leasehold has no setting for the initial state; the director with the highest \
             priority becomes the first holder",
        ),
        (Noun::Instance, "mcast_src_ip" | "unicast_src_ip") => {
            Some("this is set per director; use director.NAME.src_ip=ADDRESS")
        }
        (Noun::Instance, "router_id") => {
            Some("this is a global setting; use `leasehold global set router_id.DIRECTOR=ID`")
        }
        (_, _) => None,
    }
}

impl Change {
    fn between(keyword: &str, key: &str) -> Self {
        match key.rsplit_once('_') {
            Some((_, "ms")) => Self::Milliseconds,
            Some((_, "us")) => Self::Microseconds,
            _ if keyword.strip_prefix("no") == Some(key) => Self::Not,
            _ => Self::Same,
        }
    }

    /// # Errors
    /// A description of the expected value, if `value` is invalid.
    pub(super) fn of(self, value: &str) -> Result<String, &'static str> {
        match self {
            Self::Same => Ok(value.to_owned()),
            Self::Milliseconds => fraction(value, 3).ok_or("expected seconds, such as 3 or 0.5"),
            Self::Microseconds => fraction(value, 6).ok_or("expected seconds, such as 0.01"),
            Self::Not => switch(value).map(|on| (!on).to_string()).ok_or("expected true or false"),
        }
    }
}

/// Converts a decimal number to fixed point: `1.5` with three `digits` is 1500.
fn fraction(text: &str, digits: usize) -> Option<String> {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !number(whole) || !number(part) || part.len() > digits {
        return None;
    }
    let all = format!("{whole}{part:0<digits$}");
    let trimmed = all.trim_start_matches('0');
    Some(if trimmed.is_empty() { "0".to_owned() } else { trimmed.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_converted_to_the_unit_of_the_setting() {
        let of = |text| Change::Milliseconds.of(text);
        assert_eq!(of("3"), Ok("3000".to_owned()));
        assert_eq!(of("0.5"), Ok("500".to_owned()));
        assert_eq!(of("1.25"), Ok("1250".to_owned()));
        assert_eq!(of("0"), Ok("0".to_owned()));
        assert_eq!(Change::Microseconds.of("0.01"), Ok("10000".to_owned()));
        for bad in ["", "x", "-1", "0.1234", "1.2.3", ".5"] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }
}
