//! Finds the routes and rules that would cut their holder off from another member, so that no rollback
//! could reach it. Nothing is installed: this follows the kernel's lookup on a copy of its tables.

use std::cmp::Reverse;
use std::net::IpAddr;

use leasehold_dataplane_core::plan::{KernelRoute, KernelRule, Routing};
use leasehold_model::{Config, Family, RouteKind};

use super::{Findings, HostNetwork};

/// The routes and rules that a director may come to have, before and after a change.
pub struct RoutingChange {
    before: Vec<Routing>,
    after: Vec<Routing>,
}

impl RoutingChange {
    /// `None` if the change gives `director` nothing new.
    #[must_use]
    pub fn of(before: &Config, after: &Config, director: &str) -> Option<Self> {
        let (before, mut after) = (holdings(before, director), holdings(after, director));
        after.retain(|routing| !before.contains(routing));
        (!after.is_empty()).then_some(Self { before, after })
    }
}

/// The routes and rules of each group alone, and of all together.
fn holdings(config: &Config, director: &str) -> Vec<Routing> {
    let mut each = Vec::new();
    let mut together = Routing::default();
    for unit in config.units() {
        if unit.members.iter().all(|(_, instance)| !instance.excludes(director)) {
            let mut own = Routing::default();
            unit.members.iter().for_each(|(_, member)| own.extend(Routing::of(member, director)));
            together.extend(own.clone());
            each.push(own);
        }
    }
    each.into_iter().chain([together]).filter(|routing| !routing.is_empty()).collect()
}

/// How a director reaches the other members while it holds nothing.
pub struct MemberRoutes<'a> {
    pub host: &'a HostNetwork,
    /// The addresses from which it talks to them.
    pub sources: Vec<IpAddr>,
    pub routes: Vec<KernelRoute>,
    /// Each with the shortest prefix that it accepts.
    pub rules: Vec<(KernelRule, u32)>,
}

/// A new way to a member's address.
struct Detour {
    /// False if only the routers know whether it leads there.
    cuts: bool,
    why: String,
}

impl MemberRoutes<'_> {
    /// Adds to `found` what the change does to the ways to `member`. One of its addresses suffices.
    pub fn check(
        &self,
        change: &RoutingChange,
        member: &str,
        addresses: &[IpAddr],
        found: &mut Findings,
    ) {
        let none = Routing::default();
        let is_routed = |to: &&IpAddr| self.look_up(&none, self.source_for(**to), **to).is_some();
        let addresses = Vec::from_iter(addresses.iter().filter(is_routed).copied());
        // A new holder installs the rules in their order. The current holder adds the new rules last.
        let mut amended = change.after.clone();
        for routing in &mut amended {
            routing
                .rules
                .sort_by_key(|rule| change.before.iter().all(|old| !old.rules.contains(rule)));
        }
        for routing in change.after.iter().chain(&amended) {
            let detour = |to: &IpAddr| {
                // A new connection looks up its route before it has a source.
                let sources = [None, self.source_for(*to)].into_iter();
                let all =
                    sources.filter_map(|from| self.detour(&change.before, routing, from, *to));
                all.max_by_key(|detour| detour.cuts)
            };
            let detours = Vec::from_iter(addresses.iter().filter_map(detour));
            let Some(Detour { why, .. }) = detours.first() else { continue };
            if detours.iter().filter(|detour| detour.cuts).count() == addresses.len() {
                found.lost_members.entry(member.to_owned()).or_insert_with(|| why.clone());
            } else {
                found.warnings.insert(format!("{why}; check that it still reaches {member}"));
            }
        }
    }

    fn detour(
        &self,
        before: &[Routing],
        after: &Routing,
        from: Option<IpAddr>,
        to: IpAddr,
    ) -> Option<Detour> {
        let none = Routing::default();
        let own = self.look_up(&none, from, to)?;
        let new = self.look_up(after, from, to)?;
        let mut known = before.iter().filter_map(|old| self.look_up(old, from, to)).chain([own]);
        if known.any(|old| is_same_way(old, new, to)) {
            return None;
        }
        let is_neighbour = own.via.is_none() && own.dev.is_some();
        let (cuts, way) = match (new.via, &new.dev) {
            _ if new.kind != RouteKind::Unicast => (true, "nowhere".to_owned()),
            (Some(via), _) if self.host.silent.contains(&via) => {
                (true, format!("to {via}, which does not answer"))
            }
            (Some(via), _) => (is_neighbour, format!("to the gateway {via}")),
            (None, Some(dev)) => {
                (is_neighbour || self.host.links.contains_key(dev), format!("out of {dev}"))
            }
            (None, None) => (is_neighbour, "to other gateways".to_owned()),
        };
        Some(Detour {
            cuts,
            why: format!("routing table {} would send packets for {to} {way}", new.table),
        })
    }

    /// The source that has the longest prefix in common with `to`.
    fn source_for(&self, to: IpAddr) -> Option<IpAddr> {
        let bits = |address| match address {
            IpAddr::V4(v4) => u128::from(v4.to_bits()),
            IpAddr::V6(v6) => v6.to_bits(),
        };
        let alike = self.sources.iter().copied().filter(|from| from.is_ipv4() == to.is_ipv4());
        alike.min_by_key(|from| bits(*from) ^ bits(to))
    }

    /// The route of this machine's own packet, while `held` is installed.
    fn look_up<'r>(
        &'r self,
        held: &'r Routing,
        from: Option<IpAddr>,
        to: IpAddr,
    ) -> Option<&'r KernelRoute> {
        let family = Family::of(to);
        let of_host = self.rules.iter().map(|(rule, shortest)| (rule, *shortest));
        let all = of_host.chain(held.rules.iter().map(|rule| (rule, 0)));
        let mut rules: Vec<(u32, &KernelRule, u32)> = Vec::new();
        for (rule, shortest) in all.filter(|(rule, _)| rule.family == family) {
            // The kernel puts a rule without a priority in front of its second rule.
            let in_front = rules.get(1).map_or(0, |second| second.0.saturating_sub(1));
            let priority = rule.priority.unwrap_or(in_front);
            let place = rules.partition_point(|other| other.0 <= priority);
            rules.insert(place, (priority, rule, shortest));
        }
        rules.retain(|(_, rule, _)| selects(rule, from, to));
        let prefix = |route: &KernelRoute| route.to.map_or(0, |network| u32::from(network.prefix));
        rules.into_iter().find_map(|(_, rule, shortest)| {
            let covering = held.routes.iter().chain(&self.routes).filter(|route| {
                (route.family, route.table) == (family, rule.table)
                    && route.to.is_none_or(|network| network.contains(to))
                    && prefix(route) >= shortest
            });
            covering.min_by_key(|route| (Reverse(prefix(route)), route.metric))
        })
    }
}

fn selects(rule: &KernelRule, from: Option<IpAddr>, to: IpAddr) -> bool {
    rule.from.is_none_or(|network| from.is_some_and(|from| network.contains(from)))
        && rule.to.is_none_or(|network| network.contains(to))
        && rule.iif.as_deref().is_none_or(|name| name == "lo")
        && rule.oif.is_none()
        && rule.fwmark.is_none()
}

fn is_same_way(old: &KernelRoute, new: &KernelRoute, to: IpAddr) -> bool {
    (old.kind, old.via.unwrap_or(to)) == (new.kind, new.via.unwrap_or(to))
        && (old.dev == new.dev || (new.via.is_some() && (old.dev.is_none() || new.dev.is_none())))
}

#[cfg(test)]
mod tests {
    use leasehold_node_config::document::parse_toml;

    use super::*;

    const NEAR: &str = "192.0.2.12";
    const FAR: &str = "198.51.100.12";
    const UPLINK: &str = "'default via 203.0.113.1 table 7'";
    const FROM_LAN: &str = "'from 192.0.2.0/24 table 7'";

    fn config(routes: &str, rules: &str) -> Config {
        let text = format!(
            "[instance.web]\nvirtual_router_id = 1\ninterface = 'eth0'\n\
             virtual_ipaddress = ['192.0.2.100/24']\nvirtual_routes = [{routes}]\n\
             virtual_rules = [{rules}]"
        );
        parse_toml("test.toml", &text).0.expect(&text)
    }

    fn verdict(before: &Config, after: &Config, addresses: &[&str]) -> &'static str {
        let own = config(
            "'192.0.2.0/24 dev eth0', '203.0.113.0/24 dev eth1', 'default via 192.0.2.1 dev eth0'",
            "'to 127.0.0.0/8 table 9 priority 1', 'to 0.0.0.0/0 table 254 priority 32766'",
        );
        let Routing { routes, rules } = Routing::of(&own.instances["web"], "ds1");
        let host =
            &HostNetwork { silent: [[192, 0, 2, 9].into()].into(), ..HostNetwork::default() };
        let sources = vec![[192, 0, 2, 11].into(), [203, 0, 113, 11].into()];
        let rules = rules.into_iter().map(|rule| (rule, 0)).collect();
        let addresses = Vec::from_iter(addresses.iter().map(|text| text.parse().unwrap()));
        let (change, mut found) =
            (RoutingChange::of(before, after, "ds1").unwrap(), Findings::default());
        MemberRoutes { host, sources, routes, rules }.check(&change, "ds2", &addresses, &mut found);
        match (found.lost_members.len(), found.warnings.len()) {
            (0, 0) => "passes",
            (0, _) => "warns",
            _ => "refused",
        }
    }

    #[test]
    fn only_what_diverts_the_members_packets_counts() {
        for (routes, rules, member, expected) in [
            (UPLINK, FROM_LAN, NEAR, "refused"),
            (UPLINK, "'iif lo table 7'", NEAR, "refused"),
            ("'blackhole 192.0.2.8/29'", "", NEAR, "refused"),
            ("'192.0.2.0/24 dev eth1'", "", NEAR, "refused"),
            ("'default via 192.0.2.9'", "", FAR, "refused"),
            (UPLINK, FROM_LAN, FAR, "warns"),
            (UPLINK, "'from 192.0.2.100 table 7'", NEAR, "passes"),
            (UPLINK, "'fwmark 1 table 7', 'iif eth0 table 7'", NEAR, "passes"),
            (UPLINK, "'from 192.0.2.0/24 table 7 priority 40000'", NEAR, "passes"),
            (UPLINK, &format!("{FROM_LAN}, 'to 192.0.2.0/24 table 254'"), NEAR, "passes"),
            ("", FROM_LAN, NEAR, "passes"),
            ("'default via 203.0.113.1'", "", NEAR, "passes"),
            ("'default via 192.0.2.1 table 7'", FROM_LAN, FAR, "passes"),
        ] {
            let found = verdict(&config("", ""), &config(routes, rules), &[member]);
            assert_eq!(found, expected, "{routes} {rules} {member}");
        }
    }

    #[test]
    fn an_added_rule_overtakes_the_rules_that_the_holder_has() {
        let exception = "'to 192.0.2.0/24 table 254'";
        let both = config(UPLINK, &format!("{FROM_LAN}, {exception}"));
        assert_eq!(verdict(&config(UPLINK, exception), &both, &[NEAR]), "refused");
    }

    #[test]
    fn a_removed_route_can_cut_too_but_a_way_in_use_or_a_spare_address_suffices() {
        let with = |route| config(&format!("{UPLINK}, '{route} dev eth0 table 7'"), FROM_LAN);
        let (good, bad) = (with("192.0.2.0/24"), config(UPLINK, FROM_LAN));
        assert_eq!(verdict(&good, &bad, &[NEAR]), "refused");
        assert_eq!(verdict(&good, &bad, &[NEAR, "203.0.113.12"]), "warns");
        assert_eq!(verdict(&bad, &good, &[NEAR]), "passes");
        assert_eq!(verdict(&bad, &with("10.0.0.0/8"), &[NEAR]), "passes");
    }
}
