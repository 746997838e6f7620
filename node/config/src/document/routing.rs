//! Parses routes and rules in the one-line syntax of `ip route`, `ip rule` and keepalived.

use std::net::IpAddr;
use std::str::FromStr;

use leasehold_model::{Network, Route, RouteKind, Rule, Scope};

/// A problem with one word of the line. `word` is the index of that word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// A keepalived option that is not supported. If `drops_line` is set, ignoring the option would
    /// change the meaning, so the whole line is dropped.
    Unsupported {
        word: usize,
        drops_line: bool,
    },
    Invalid {
        word: usize,
        message: String,
        hint: &'static str,
    },
}

/// Options that take a value and do not affect where packets go.
const TUNING: [&str; 23] = [
    "proto",
    "protocol",
    "hoplimit",
    "advmss",
    "rtt",
    "rttvar",
    "reordering",
    "window",
    "cwnd",
    "ssthresh",
    "realms",
    "rto_min",
    "initcwnd",
    "initrwnd",
    "quickack",
    "congctl",
    "features",
    "pref",
    "expires",
    "ttl-propagate",
    "weight",
    "track_group",
    "suppress_ifgroup",
];
const FLAGS: [&str; 5] = ["add", "append", "prepend", "fastopen_no_cookie", "no_track"];
/// Unsupported words that can't be ignored without changing the route.
const ROUTE_DROPPING_OPTIONS: [&str; 9] =
    ["or", "nexthop", "nhid", "encap", "vrf", "tos", "dsfield", "from", "as"];
const RULE_DROPPING_OPTIONS: [&str; 15] = [
    "not",
    "tos",
    "dsfield",
    "goto",
    "nop",
    "type",
    "realms",
    "suppress_prefixlength",
    "tunnel-id",
    "uidrange",
    "l3mdev",
    "ipproto",
    "sport",
    "dport",
    "suppress_ifgroup",
];
const ROUTE_TYPES: [&str; 8] =
    ["local", "broadcast", "multicast", "throw", "nat", "anycast", "xresolve", "prefix"];

struct Line<'a> {
    words: &'a [&'a str],
    next: usize,
    problems: Vec<Problem>,
}

impl<'a> Line<'a> {
    fn take(&mut self) -> Option<&'a str> {
        let word = self.words.get(self.next)?;
        self.next += 1;
        Some(word)
    }

    fn invalid(&mut self, message: String, hint: &'static str) {
        self.problems.push(Problem::Invalid { word: self.next.saturating_sub(1), message, hint });
    }

    /// Parses the value that follows the option that was just consumed.
    fn value<T>(
        &mut self,
        wanted: &'static str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let option = self.words[self.next - 1];
        let Some(text) = self.take() else {
            self.invalid(format!("{option} has no value"), wanted);
            return None;
        };
        let value = read(text);
        if value.is_none() {
            self.invalid(format!("{option} {text} is not {wanted}"), "");
        }
        value
    }

    fn unsupported(&mut self, void: bool) {
        self.problems.push(Problem::Unsupported { word: self.next - 1, drops_line: void });
    }

    /// Skips `word` if it is an unsupported option of both routes and rules. Returns whether it
    /// was.
    fn common(&mut self, word: &str) -> bool {
        if TUNING.contains(&word) {
            self.unsupported(false);
            self.next += 1;
        } else if FLAGS.contains(&word) {
            self.unsupported(false);
        } else {
            return false;
        }
        true
    }

    /// Whether a problem makes the line unusable.
    fn is_dropped(&self) -> bool {
        self.problems.iter().any(|problem| match problem {
            Problem::Unsupported { drops_line: void, .. } => *void,
            Problem::Invalid { .. } => true,
        })
    }
}

/// Parses a route such as `10.0.0.0/8 via 192.0.2.1 dev eth0` or `blackhole 10.0.0.0/8`.
pub(crate) fn route(words: &[&str]) -> (Option<Route>, Vec<Problem>) {
    let mut line = Line { words, next: 0, problems: Vec::new() };
    let mut route = Route::default();
    let mut named = false;
    let mut v6 = false;
    while let Some(word) = line.take() {
        match word {
            "to" => {
                let to = line.value("a network such as 10.0.0.0/8", destination);
                (route.to, named) = (to.flatten(), true);
            }
            // `inet` and `inet6` give the address family of a default route, which has no
            // destination address.
            "inet" => {}
            "inet6" => v6 = true,
            "via" | "gw" => {
                if let Some(&("inet" | "inet6")) = words.get(line.next) {
                    line.next += 1;
                }
                route.via = line.value("an IP address", parsed);
            }
            "src" => route.src = line.value("an IP address", parsed),
            "dev" | "oif" => route.dev = line.value("an interface", parsed),
            "table" => route.table = line.value("a routing table number", table),
            "metric" | "priority" | "preference" => {
                route.metric = line.value("a number", parsed);
            }
            "scope" => route.scope = line.value("global, site, link or host", scope),
            "mtu" => {
                if words.get(line.next) == Some(&"lock") {
                    line.next += 1;
                }
                route.mtu = line.value("a number of bytes", parsed);
            }
            "onlink" => route.onlink = true,
            "type" => {
                if let Some(kind) = words.get(line.next).and_then(|word| kind(word)) {
                    (route.kind, line.next) = (kind, line.next + 1);
                } else {
                    line.unsupported(true);
                    line.next += 1;
                }
            }
            word if ROUTE_DROPPING_OPTIONS.contains(&word) || ROUTE_TYPES.contains(&word) => {
                line.unsupported(true);
                break;
            }
            word => {
                if let Some(kind) = kind(word) {
                    route.kind = kind;
                } else if let (Some(to), false) = (destination(word), named) {
                    (route.to, named) = (to, true);
                } else if !line.common(word) {
                    // Stop here: the next word may be the unknown word's value, and would cause a
                    // false error.
                    line.invalid(format!("{word:?} is not a valid route option"), ROUTE_WORDS);
                    break;
                }
            }
        }
    }
    if !named && !line.is_dropped() {
        line.next = 1;
        line.invalid("the route has no destination".to_owned(), "give a network, or default");
    }
    if v6 && route.to.is_none() && route.via.is_none() {
        route.to = network("::/0");
    }
    super::canonical::route(&mut route);
    ((!line.is_dropped()).then_some(route), line.problems)
}

pub(crate) const ROUTE_WORDS: &str = "valid options: to, via, dev, src, table, metric, scope, \
                                      mtu, onlink, blackhole, unreachable and prohibit";
pub(crate) const RULE_WORDS: &str = "valid options: from, to, iif, oif, fwmark, priority and table";

/// Parses a rule such as `from 10.0.0.0/8 table 100 priority 1000`.
pub(crate) fn rule(words: &[&str]) -> (Option<Rule>, Vec<Problem>) {
    let mut line = Line { words, next: 0, problems: Vec::new() };
    let mut rule = Rule::default();
    let mut to_table = None;
    let mut v6 = false;
    while let Some(word) = line.take() {
        match word {
            "from" => rule.from = line.value("a network", destination).flatten(),
            "inet" => {}
            "inet6" => v6 = true,
            "to" => rule.to = line.value("a network", destination).flatten(),
            "iif" | "dev" => rule.iif = line.value("an interface", parsed),
            "oif" => rule.oif = line.value("an interface", parsed),
            "fwmark" => {
                let masked = words.get(line.next).is_some_and(|word| word.contains('/'));
                if masked {
                    line.unsupported(true);
                    line.next += 1;
                } else {
                    rule.fwmark = line.value("a number", mark);
                }
            }
            "priority" | "order" | "preference" | "pref" => {
                rule.priority = line.value("a number", parsed);
            }
            "table" | "lookup" => to_table = line.value("a routing table number", table),
            word if RULE_DROPPING_OPTIONS.contains(&word) => {
                line.unsupported(true);
                break;
            }
            word => {
                if !line.common(word) {
                    line.invalid(format!("{word:?} is not a valid rule option"), RULE_WORDS);
                    break;
                }
            }
        }
    }
    if v6 && rule.from.is_none() && rule.to.is_none() {
        rule.from = network("::/0");
    }
    // In a rule, unlike in a route, the kernel accepts and ignores host bits.
    for network in [&mut rule.from, &mut rule.to].into_iter().flatten() {
        *network = Network::of(network.address, network.prefix);
    }
    match to_table {
        Some(table) => rule.table = table,
        None if line.is_dropped() => {}
        None => {
            line.next = 1;
            line.invalid(
                "the rule has no table".to_owned(),
                "add a routing table, for example table 100",
            );
        }
    }
    ((!line.is_dropped()).then_some(rule), line.problems)
}

/// Parses a network such as `10.0.0.0/8`, or a single address.
pub(crate) fn network(text: &str) -> Option<Network> {
    let (address, prefix) = match text.split_once('/') {
        Some((address, prefix)) => (address, Some(prefix.parse().ok()?)),
        None => (text, None),
    };
    let address: IpAddr = address.parse().ok()?;
    let longest = if address.is_ipv4() { 32 } else { 128 };
    let prefix = prefix.unwrap_or(longest);
    (prefix <= longest).then_some(Network { address, prefix })
}

/// Parses a network. Returns `Some(None)` for `default` and `all`.
#[expect(clippy::option_option, reason = "the inner `None` is a valid result: the default route")]
pub(crate) fn destination(text: &str) -> Option<Option<Network>> {
    match text {
        "default" | "all" => Some(None),
        text => network(text).map(Some),
    }
}

fn parsed<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

/// Parses a routing table's number, or one of the three built-in names. Other names are refused
/// because they differ between machines.
pub(crate) fn table(text: &str) -> Option<u32> {
    match text {
        "local" => Some(255),
        "main" => Some(254),
        "default" => Some(253),
        number => number.parse().ok().filter(|number| *number != 0),
    }
}

fn mark(text: &str) -> Option<u32> {
    match text.strip_prefix("0x") {
        Some(digits) => u32::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}

pub(crate) fn scope(text: &str) -> Option<Scope> {
    match text {
        "global" | "0" => Some(Scope::Global),
        "site" | "200" => Some(Scope::Site),
        "link" | "253" => Some(Scope::Link),
        "host" | "254" => Some(Scope::Host),
        _ => None,
    }
}

fn kind(text: &str) -> Option<RouteKind> {
    match text {
        "unicast" => Some(RouteKind::Unicast),
        "blackhole" => Some(RouteKind::Blackhole),
        "unreachable" => Some(RouteKind::Unreachable),
        "prohibit" => Some(RouteKind::Prohibit),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> (Option<Route>, Vec<Problem>) {
        route(&line.split(' ').collect::<Vec<_>>())
    }

    #[test]
    fn a_route_is_read_whatever_the_order_of_its_words() {
        let expected = Route {
            to: network("10.0.0.0/8"),
            via: "192.0.2.1".parse().ok(),
            dev: Some("eth1".to_owned()),
            metric: Some(5),
            ..Route::default()
        };
        for line in [
            "10.0.0.0/8 via 192.0.2.1 dev eth1 metric 5",
            "metric 5 to 10.0.0.0/8 dev eth1 via inet 192.0.2.1",
            "unicast 10.0.0.0/8 priority 5 oif eth1 via 192.0.2.1",
        ] {
            assert_eq!(read(line), (Some(expected.clone()), vec![]), "{line}");
        }
    }

    #[test]
    fn a_default_route_has_no_destination() {
        for line in ["default via 192.0.2.1", "0.0.0.0/0 via 192.0.2.1"] {
            assert_eq!(read(line).0.map(|route| route.to), Some(None), "{line}");
        }
        assert_eq!(read("::/0 dev eth0").0.and_then(|route| route.to), network("::/0"));
    }

    #[test]
    fn a_route_is_dropped_if_an_unsupported_option_changes_its_meaning() {
        let (route, problems) = read("10.0.0.0/8 via 192.0.2.1 or 192.0.2.2");
        assert_eq!(
            (route, problems),
            (None, vec![Problem::Unsupported { word: 3, drops_line: true }])
        );
        let (route, problems) = read("10.0.0.0/8 via 192.0.2.1 hoplimit 9 mtu 1400");
        assert_eq!(problems, [Problem::Unsupported { word: 3, drops_line: false }]);
        assert_eq!(route.and_then(|route| route.mtu), Some(1400));
    }

    #[test]
    fn a_rule_with_an_unsupported_selector_is_dropped() {
        let read = |line: &str| rule(&line.split(' ').collect::<Vec<_>>());
        let (good, problems) = read("from 10.0.0.0/8 fwmark 0x10 lookup main order 7");
        let expected = Rule {
            from: network("10.0.0.0/8"),
            fwmark: Some(16),
            priority: Some(7),
            table: 254,
            ..Rule::default()
        };
        assert_eq!((good, problems), (Some(expected), vec![]));
        for line in ["from 10.0.0.1 fwmark 1/3 table 5", "not from 10.0.0.1 table 5"] {
            assert_eq!(read(line).0, None, "{line}");
        }
        let reported = read("from 10.0.0.1").1;
        assert!(
            matches!(&reported[..], [Problem::Invalid { message, .. }] if message.contains("table"))
        );
    }
}
