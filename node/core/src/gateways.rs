//! Tracks whether the gateways in `track_gateway` reply to this director.
//!
//! Each gateway is probed once per round. A director can't distinguish a dead gateway from a dead
//! link, so it only reports a [`ConnectivityFault`]. The leader moves the VIP if the gateway
//! replies to another director.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_model::{Config, ConnectivityFault, Instance};

use crate::hello::Steady;
use crate::placement::networks;

/// Whether each gateway replies, by interface and address.
#[derive(Clone, Debug, Default)]
pub struct Gateways(BTreeMap<(String, IpAddr), Steady>);

impl Gateways {
    /// Loads the gateways of `director` from `config`. Unchanged gateways keep their results.
    pub fn follow(&mut self, config: &Config, director: &str) {
        let tracked = config.instances.values().flat_map(|one| tracked(one, director));
        let before = std::mem::take(&mut self.0);
        let known = |one: &_| before.get(one).copied().unwrap_or(Steady::new(true));
        self.0 = tracked.map(|one| (one.clone(), known(&one))).collect();
    }

    /// The gateways to probe, each with its interface.
    pub fn all(&self) -> impl Iterator<Item = (&str, IpAddr)> {
        self.0.keys().map(|(interface, address)| (interface.as_str(), *address))
    }

    /// Ends a round. The callback returns `None` for a gateway that was not probed.
    pub fn handle_round(&mut self, answered: impl Fn(&str, IpAddr) -> Option<bool>) {
        for ((interface, address), one) in &mut self.0 {
            if let Some(answered) = answered(interface, *address) {
                one.handle_round(answered);
            }
        }
    }

    /// The faults of `director`: one per VIP network of each instance whose gateways are all down.
    #[must_use]
    pub fn lacks(&self, config: &Config, director: &str) -> Vec<ConnectivityFault> {
        let mut lacks: Vec<ConnectivityFault> = Vec::new();
        for instance in config.instances.values() {
            let is_silent = |one| self.0.get(&one).is_some_and(|one| !one.is);
            let mut all = tracked(instance, director).peekable();
            if all.peek().is_none() || !all.all(is_silent) {
                continue;
            }
            let interface = instance.interface_at(director);
            let names: Vec<String> =
                instance.track_gateway.iter().map(ToString::to_string).collect();
            let (names, answer) = match names.as_slice() {
                [one] => (format!("the gateway {one}"), "does not answer"),
                some => (format!("the gateways {}", some.join(" and ")), "do not answer"),
            };
            let here = networks(instance, director).filter(|(name, ..)| *name == interface);
            for (_, network, _) in here {
                let lack = ConnectivityFault::new(
                    interface,
                    network,
                    true,
                    format!(
                        "{names} {answer} on {interface}; check the cable, switch port and VLAN"
                    ),
                );
                if !lacks.contains(&lack) {
                    lacks.push(lack);
                }
            }
        }
        lacks
    }
}

fn tracked(instance: &Instance, director: &str) -> impl Iterator<Item = (String, IpAddr)> {
    let interface = instance.interface_at(director);
    instance.track_gateway.iter().map(move |address| (interface.to_owned(), *address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hello::ROUNDS;
    use leasehold_node_config::document;

    const CONFIG: &str = "[instance.web]\nvirtual_router_id = 1\ninterface = \"eth0\"\n\
         virtual_ipaddress = [\"192.0.2.9/24\", \"192.0.2.10/24\"]\n\
         track_gateway = [\"192.0.2.1\", \"192.0.2.2\"]\ndirector.ds2.interface = \"lan0\"\n";

    fn config() -> Config {
        document::parse_toml("s.toml", CONFIG).0.unwrap()
    }

    #[test]
    fn a_director_lacks_its_clients_when_no_gateway_has_answered_for_a_while() {
        let (config, mut gateways) = (config(), Gateways::default());
        gateways.follow(&config, "ds2");
        assert_eq!(gateways.all().map(|(name, _)| name).collect::<Vec<_>>(), ["lan0"; 2]);
        let mut rounds = |count, first: bool, second: bool| {
            for _ in 0..count {
                let first_is = |address: IpAddr| address.to_string() == "192.0.2.1";
                gateways.handle_round(|_, one| Some(if first_is(one) { first } else { second }));
            }
            gateways.lacks(&config, "ds2").into_iter().map(|one| one.why).collect::<Vec<_>>()
        };
        assert_eq!(rounds(ROUNDS, true, false), [""; 0], "one of them is enough");
        assert_eq!(rounds(ROUNDS - 1, false, false), [""; 0]);
        assert_eq!(
            rounds(1, false, false),
            ["the gateways 192.0.2.1 and 192.0.2.2 do not answer on lan0; check the cable, \
              switch port and VLAN"]
        );
        assert_eq!(rounds(ROUNDS - 1, true, false).len(), 1);
        assert_eq!(rounds(1, true, false), [""; 0]);
    }

    #[test]
    fn one_that_was_not_asked_is_not_held_to_be_silent() {
        let (config, mut gateways) = (config(), Gateways::default());
        gateways.follow(&config, "ds1");
        (0..ROUNDS * 2).for_each(|_| gateways.handle_round(|_, _| None));
        assert_eq!(gateways.lacks(&config, "ds1"), []);
        gateways.follow(&Config::default(), "ds1");
        assert_eq!(gateways.all().count(), 0);
    }
}
