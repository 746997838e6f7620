//! The routes and rules of an instance. Each is either a line in the syntax of `ip`, or a table.

use leasehold_model::{Network, Route, RouteKind, Rule, Scope};

use super::ip;
use crate::document::canonical;
use crate::document::codec::*;
use crate::document::read::At;
use crate::document::routing::{self, Problem};

pub(super) fn route() -> Codec<Route> {
    let long = settings! { Route::default();
        /// The destination, or `"default"`.
        to: network().essential(),
        /// The type of the route.
        kind: choice([
            ("unicast", RouteKind::Unicast),
            ("blackhole", RouteKind::Blackhole),
            ("unreachable", RouteKind::Unreachable),
            ("prohibit", RouteKind::Prohibit),
        ]),
        /// The gateway.
        via: ip().optional(),
        /// The outgoing interface.
        dev: text().optional(),
        /// The preferred source address.
        src: ip().optional(),
        /// The routing table.
        table: number(1..=u32::MAX).or("the main table"),
        /// Among routes to one destination, the lowest metric wins.
        metric: number(0..=u32::MAX).optional(),
        /// The scope of the destination.
        scope: scope().optional(),
        /// The MTU of the path.
        mtu: number(1..=u32::MAX).optional(),
        /// Treats the gateway as directly reachable, even if it is outside the interface's
        /// networks.
        onlink: boolean(),
    }
    .finish(|route, _| canonical::route(route));
    either(line(routing::route), long.table("a route"))
}

pub(super) fn rule() -> Codec<Rule> {
    let long = settings! { Rule::default();
        /// Matches the source address.
        from: network().default_means("any"),
        /// Matches the destination address.
        to: network().default_means("any"),
        /// Matches the incoming interface.
        iif: text().or("any"),
        /// Matches the outgoing interface.
        oif: text().or("any"),
        /// Matches the firewall mark.
        fwmark: number(0..=u32::MAX).or("any"),
        /// Rules with lower numbers are tried first.
        priority: number(0..=u32::MAX).optional(),
        /// The routing table for packets that match.
        table: number(1..=u32::MAX).essential(),
    };
    either(line(routing::rule), long.table("a rule"))
}

pub(super) fn scope() -> Codec<Scope> {
    choice([
        ("global", Scope::Global),
        ("site", Scope::Site),
        ("link", Scope::Link),
        ("host", Scope::Host),
    ])
}

fn network() -> Codec<Option<Network>> {
    parsed("a network such as 10.0.0.0/8", routing::destination, |network| match network {
        Some(Network { address, prefix }) => format!("{address}/{prefix}"),
        None => "default".to_owned(),
    })
}

/// The one-line form. It is read but never written, since the canonical form is the table.
fn line<T: Value>(parse: impl Fn(&[&str]) -> (Option<T>, Vec<Problem>) + Shared) -> Codec<T> {
    let read = move |text: &str, at: &At<'_>| {
        let words: Vec<&str> = text.split_whitespace().collect();
        let (value, problems) = parse(&words);
        for problem in problems {
            match problem {
                Problem::Invalid { message, hint, .. } => at.error(&message, hint),
                Problem::Unsupported { word, .. } => {
                    let word = words.get(word).copied().unwrap_or_default();
                    at.error(&format!("`{word}` is not supported yet"), "remove it");
                }
            }
        }
        value
    };
    custom_text(Shape::Text("a line in the syntax of `ip`"), read, |_| None)
        .expecting("a string or a table")
}
