//! The weaknesses of an arbiter that is still better than none. The pair arms despite them.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_model::{Code, Condition, Config};

use crate::changes::timing_measurement::is_claim_in_time;
use crate::placement::networks;

/// The notice for a claim that ends after the holder's lease.
#[must_use]
pub fn slow_claim(claim: Duration, ttl: Duration) -> Option<Condition> {
    let why = format!(
        "a claim at the arbiter takes {claim:.1?}, and half the ttl is {:?}, so the standby's death \
         would interrupt the VIPs",
        ttl / 2
    );
    (!is_claim_in_time(claim, ttl)).then(|| Condition::new(Code::ArbiterSlow, why))
}

/// The notice for an arbiter that `director` reaches by `exits`, if one of these interfaces has no VIP.
/// Routed VIPs are on interfaces `without_neighbours`, and do not show where the clients are.
#[must_use]
pub fn other_network(
    config: &Config,
    director: &str,
    exits: &[String],
    without_neighbours: &BTreeSet<String>,
) -> Option<Condition> {
    let all = config.instances.values().flat_map(|instance| networks(instance, director));
    let names = all.map(|(interface, ..)| interface);
    let of_clients = BTreeSet::from_iter(names.filter(|name| !without_neighbours.contains(*name)));
    let example = of_clients.first()?;
    let exit = exits.iter().find(|exit| !of_clients.contains(exit.as_str()))?;
    let why = format!(
        "the arbiter is reached by {exit}, so a director that has lost the clients' network on \
         {example} can win the spare vote, and keep the VIPs down"
    );
    Some(Condition::new(Code::ArbiterOnOtherNetwork, why))
}

#[cfg(test)]
mod tests {
    use leasehold_model::{Instance, Scope, Severity, Tag, Vip};

    use super::*;

    #[test]
    fn a_slow_claim_and_an_exit_without_vips_are_notices_that_disarm_nothing() {
        let (mut config, address) = (Config::default(), [10, 0, 0, 1].into());
        let vip = Vip {
            address,
            prefix: 24,
            dev: None,
            label: None,
            broadcast: None,
            scope: Scope::Global,
        };
        let instance = Instance { virtual_ipaddress: vec![vip], ..Instance::new(1, "eth0") };
        config.instances.insert("web".to_owned(), instance);
        let by = |exit: &str, routed: &str| {
            other_network(&config, "ds1", &[exit.to_owned()], &[routed.to_owned()].into())
        };
        let claim = |ms| slow_claim(Duration::from_millis(ms), Duration::from_millis(500));
        assert_eq!([by("eth0", "lo"), by("eth1", "eth0"), claim(249)], [None, None, None]);
        for notice in [by("eth1", "lo"), claim(250)].map(Option::unwrap) {
            assert!(notice.severity == Severity::Notice && !notice.code.has(Tag::Arbiter));
        }
    }
}
