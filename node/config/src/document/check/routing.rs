//! Validates routes and rules, so that the kernel will accept them.

use std::collections::BTreeMap;

use leasehold_model::{Config, Instance, Network, Route, RouteKind, Rule};

use super::Check;

/// The number of the main routing table, which is the default for a route.
const MAIN: u32 = 254;

impl Check {
    pub(super) fn routing(&mut self, instance: &Instance) {
        self.each("virtual_routes", &instance.virtual_routes, Self::route);
        self.each("virtual_rules", &instance.virtual_rules, Self::rule);
    }

    fn route(&mut self, route: &Route) {
        let to = route.to.map(|to| to.address);
        self.if_set("to", route.to.as_ref(), Self::network);
        let addresses = [("via", route.via), ("src", route.src)];
        let family = to.or(route.via).or(route.src);
        for (name, address) in addresses {
            let (Some(address), Some(family)) = (address, family) else { continue };
            if address.is_ipv4() != family.is_ipv4() {
                let message = format!("{address} and {family} are of different families");
                self.error_at(name, message, "use only IPv4 or only IPv6 in one route");
            }
        }
        self.if_set("dev", route.dev.as_deref(), Self::interface_name);
        match route.kind {
            RouteKind::Unicast if route.via.is_none() && route.dev.is_none() => {
                self.error(
                    "the route has neither via nor dev",
                    "give a gateway (via) or an interface (dev)",
                );
            }
            RouteKind::Unicast => {}
            RouteKind::Blackhole | RouteKind::Unreachable | RouteKind::Prohibit => {
                if route.via.is_some() || route.onlink {
                    let message = "a blackhole, unreachable or prohibit route can't have a gateway";
                    self.error(message, "remove via and onlink, or make it a unicast route");
                }
            }
        }
        if route.onlink && (route.via.is_none() || route.dev.is_none()) {
            self.error_at("onlink", "onlink requires via and dev", "set both");
        }
    }

    fn rule(&mut self, rule: &Rule) {
        self.if_set("from", rule.from.as_ref(), Self::network);
        self.if_set("to", rule.to.as_ref(), Self::network);
        if let (Some(from), Some(to)) = (&rule.from, &rule.to)
            && from.address.is_ipv4() != to.address.is_ipv4()
        {
            let (from, to) = (from.address, to.address);
            let message = format!("{from} and {to} are of different families");
            self.error(message, "write separate rules for IPv4 and IPv6");
        }
        self.if_set("iif", rule.iif.as_deref(), Self::interface_name);
        self.if_set("oif", rule.oif.as_deref(), Self::interface_name);
    }

    /// The kernel refuses a network address that has host bits set.
    fn network(&mut self, network: &Network) {
        let Network { address, prefix } = *network;
        let longest: u8 = if address.is_ipv4() { 32 } else { 128 };
        if prefix > longest {
            let hint = format!("expected 0 to {longest}");
            return self.error(format!("prefix {prefix} is out of range"), &hint);
        }
        let start = Network::of(address, prefix).address;
        if start != address {
            self.error(
                format!("{address}/{prefix} has host bits set"),
                &format!(
                    "write {start}/{prefix} for the network, or omit the prefix for a single \
                     address"
                ),
            );
        }
    }

    /// Reports duplicate routes. The kernel keeps one route per destination, table and metric.
    pub(super) fn unique_routes(&mut self, config: &Config) {
        let mut seen: BTreeMap<_, &str> = BTreeMap::new();
        for (name, instance) in &config.instances {
            for (index, route) in instance.virtual_routes.iter().enumerate() {
                let v6 = route
                    .via
                    .or(route.to.map(|to| to.address))
                    .is_some_and(|address| address.is_ipv6());
                let place = (route.to, v6, route.table.unwrap_or(MAIN), route.metric);
                let Some(first) = seen.insert(place, name) else { continue };
                self.at_path(&[name, "virtual_routes", &index.to_string()], |check| {
                    if first == name {
                        check.error(
                            "an earlier route has the same destination, table and metric",
                            "remove one of them, or give the preferred route a lower metric",
                        );
                    } else {
                        let message = format!("{first} has a route to the same destination");
                        let hint = "if one director holds both instances, it sets up only one of \
                             the two routes";
                        check.warn(message, hint);
                    }
                });
            }
        }
    }
}
