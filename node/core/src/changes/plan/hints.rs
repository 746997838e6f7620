//! Hints about the real servers that a change adds: settings that are valid, but rarely meant.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_dataplane_core::firewall::nat_servers;
use leasehold_model::{
    Check, CheckKind, Config, Network, Protocol, RealName, RealServer, Scheduler, Service,
    VirtualServer,
};

/// At most one line for each kind of hint. A real server is named only by the change that makes the
/// hint apply to it.
#[must_use]
pub fn hints(before: &Config, after: &Config) -> Vec<String> {
    let unchecked = newly(before, after, |server| {
        server.real_servers.iter().filter(|real| !server.is_checked(real)).collect()
    });
    let unchecked = unchecked.map(|(first, others)| {
        let kind = suitable_check(&first);
        format!(
            "hint: {first}{others} has no check, so it gets clients even when it is down; give the \
             virtual server one, such as check={kind}"
        )
    });

    let vips = after.instances.values().flat_map(|instance| instance.vips());
    let networks: BTreeMap<_, _> =
        vips.map(|vip| (vip.address, Network::of(vip.address, vip.prefix))).collect();
    let bypassing = newly(before, after, |server| {
        let Service::Address(vip) = server.service else { return Vec::new() };
        let network = if server.source_nat.is_on() { None } else { networks.get(&vip.ip()) };
        let is_neighbour =
            |real: &RealServer| network.is_some_and(|network| network.contains(real.address.ip()));
        nat_servers(server).filter(|real| !real.source_nat && is_neighbour(real)).collect()
    });
    let bypassing = bypassing.map(|(first, others)| {
        format!(
            "warning: {first}{others} is in the VIP's network, so with NAT its replies can bypass \
             the holder, and clients hang; set source_nat=vip on the virtual server"
        )
    });
    let hints = unchecked.into_iter().chain(slow_check_hint(before, after));
    hints.chain(bypassing).chain(unequal_weights(before, after)).collect()
}

/// The warning for the first virtual server that gets other weights which its scheduler ignores.
fn unequal_weights(before: &Config, after: &Config) -> Option<String> {
    let ignored = |server: Option<&VirtualServer>| {
        let server = server.filter(|server| server.lb_algo.ignores_weights())?;
        let weights = server.real_servers.iter().map(|real| (real.address, real.weight));
        let weights = BTreeSet::from_iter(weights.filter(|(_, weight)| *weight > 0));
        let first = weights.first()?.1;
        weights.iter().any(|(_, weight)| *weight != first).then_some(weights)
    };
    after.virtual_servers.since(&before.virtual_servers).find_map(|change| {
        let has_new =
            !ignored(change.after)?.is_subset(&ignored(change.before).unwrap_or_default());
        has_new.then_some(format!("warning: {}", ignored_weight(change.after?)))
    })
}

/// What to tell an operator who gives unequal weights to a scheduler that ignores them.
#[must_use]
pub fn ignored_weight(server: &VirtualServer) -> String {
    let name = server.name();
    let better = if server.lb_algo == Scheduler::Lc { "wlc" } else { "wrr" };
    format!(
        "the scheduler {} of {name} ignores weights above 0; to use them, run: leasehold vs set \
         {name} lb_algo={better}",
        server.lb_algo.name()
    )
}

/// The hint for a real server's own check that has keepalived's default interval.
#[must_use]
pub fn slow_check_hint(before: &Config, after: &Config) -> Option<String> {
    let default_ms = Check::new(CheckKind::Tcp).delay_loop_ms;
    let is_slow = |check: &Check| check.delay_loop_ms == default_ms && check.kind.file().is_none();
    let (first, others) = newly(before, after, |server| {
        server.real_servers.iter().filter(|real| real.checks.iter().any(is_slow)).collect()
    })?;
    Some(format!(
        "hint: {first}{others} has a check that runs only once a minute; set its delay_loop_ms, or \
         replace it with the virtual server's quick check: leasehold vs set {} check={}",
        first.virtual_server(),
        suitable_check(&first)
    ))
}

/// A type of the virtual server's check that this real server can pass.
fn suitable_check(real: &RealName) -> &'static str {
    match real.protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp if real.address.port() == 53 => "dns",
        Protocol::Udp | Protocol::Sctp => "ping",
    }
}

/// The first real server that `select` returns after the change but not before it, and a remark that
/// counts the others.
fn newly(
    before: &Config,
    after: &Config,
    select: impl Fn(&VirtualServer) -> Vec<&RealServer>,
) -> Option<(RealName, String)> {
    let mut all = after.virtual_servers.since(&before.virtual_servers).flat_map(|change| {
        let [old, new] = [change.before, change.after].map(|server| {
            let names = server.into_iter().flat_map(|server| {
                select(server).into_iter().map(|real| RealName::new(server, real.address))
            });
            names.collect::<BTreeSet<_>>()
        });
        &new - &old
    });
    let first = all.next()?;
    Some(match all.count() {
        0 => (first, String::new()),
        more => (first, format!(", like {more} more,")),
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{WEB, read};
    use super::*;

    #[test]
    fn only_new_real_servers_without_a_check_get_a_hint() {
        let of = |after: &str| hints(&read(WEB), &read(&after.replace("\"rr", "\"wrr")));
        assert!(of(&WEB.replace("weight = 2", "weight = 1")).is_empty());
        let own = "7:80\", check = [{ type = \"tcp\", delay_loop_ms = 6000 }]";
        assert!(of(&WEB.replace("9:80\"", own)).is_empty());
        assert!(of(&format!("{}check = \"tcp\"", WEB.replace("9:80", "7:80"))).is_empty());
        let lines = of(&WEB.replace("9:80", "7:80"));
        assert!(
            lines[0].starts_with("hint: 10.0.0.7:80 of 192.0.2.1:80 has no check"),
            "{lines:?}"
        );
        let lines = of(&WEB.replace("10.0.0.", "10.0.1."));
        assert!(lines.len() == 1 && lines[0].contains(", like 1 more, has no"), "{lines:?}");
        assert!(lines[0].ends_with("check=tcp"), "{lines:?}");
        let lines = of(&WEB.replace("lb_algo", "protocol = \"udp\"\nlb_algo"));
        assert!(lines[0].ends_with("check=ping"), "{lines:?}");
    }

    #[test]
    fn a_check_with_keepaliveds_interval_gets_a_hint_once() {
        let slow = WEB.replace("weight = 2", "check = [{ type = 'misc', script = '/bin/true' }]");
        let lines = hints(&read(WEB), &read(&slow));
        let start = "hint: 10.0.0.9:80 of 192.0.2.1:80 has a check that runs only once a minute";
        assert!(lines.len() == 1 && lines[0].starts_with(start), "{lines:?}");
        assert!(hints(&read(&slow), &read(&slow.replace("\"rr", "\"wrr"))).is_empty());
    }

    #[test]
    fn a_change_that_gives_unequal_weights_to_a_scheduler_without_weights_is_warned_of() {
        let with = |scheduler: &str, weight: u16| {
            let text = WEB.replace("\"rr\"", scheduler);
            read(&text.replace("weight = 2", &format!("weight = {weight}")))
        };
        let warns = |before, after| unequal_weights(&before, &after);
        let line = warns(with("'rr'", 1), with("'rr'", 9)).unwrap();
        assert!(line.ends_with("leasehold vs set 192.0.2.1:80 lb_algo=wrr"), "{line}");
        assert!(warns(with("'wlc'", 9), with("'lc'", 9)).unwrap().ends_with("lb_algo=wlc"));
        assert!(warns(Config::default(), with("'dh'", 9)).is_some());
        assert_eq!(warns(with("'rr'", 1), with("'rr'", 0)), None);
        assert_eq!(warns(with("'rr'", 9), with("'wrr'", 9)), None);
        assert_eq!(warns(with("'rr'", 9), with("'rr'\nomega = true", 9)), None);
    }

    #[test]
    fn plain_nat_within_the_network_of_the_vip_is_warned_of() {
        let near = WEB.replace("10.0.0.9", "192.0.2.9");
        let with = |setting: &str| near.replace("lb_algo = \"rr\"", setting);
        let warns = |before: &str, after: &str| {
            hints(&read(before), &read(after)).iter().any(|line| line.contains("source_nat=vip"))
        };
        assert!(warns(WEB, &near) && warns(&with("source_nat = true"), &near));
        assert!(!warns(WEB, &with("source_nat = true")) && !warns(WEB, &with("lb_kind = \"DR\"")));
        assert!(!warns(&near, &with("lb_algo = \"wrr\"")));
        assert!(!warns(WEB, &WEB.replace("10.0.0.9", "10.0.0.7")));
    }
}
