//! Judges an override of a real server, by the rule with which the holder counts a pool's quorum.

use std::net::SocketAddr;

use leasehold_dataplane_core::health::{Findings, Health, Verdict};
use leasehold_model::{
    BootNanos, Config, Override, Overrides, RealName, RealServer, VirtualServer,
};

/// Says why `server` would go down, if it is up and `word` becomes the override of its real servers
/// at `addresses`.
#[must_use]
pub fn outage_by_override(
    config: &Config,
    overrides: &Overrides,
    (server, addresses, word): (&VirtualServer, &[SocketAddr], Option<Override>),
    is_failed: impl Fn(&RealServer) -> bool,
) -> Option<String> {
    let finding = |real: &RealServer| {
        let verdict = if is_failed(real) { Verdict::Down } else { Verdict::Up };
        ((server.key(), real.address), verdict.into())
    };
    let findings: Findings = server.real_servers.iter().map(finding).collect();
    let pool = config.excerpt([&server.key()]);
    let mut health = Health::default();
    health.handle_config(&pool, &findings, overrides, BootNanos(0));
    let was_up = health.has_quorum(server);

    let own = overrides.range(RealName::all_of(&server.key()));
    let kept = own.filter(|(name, _)| !addresses.contains(&name.address));
    let set = addresses.iter().filter_map(|real| Some((RealName::new(server, *real), word?)));
    let after = kept.map(|(name, word)| (name.clone(), *word)).chain(set).collect();
    health.handle_overrides(&pool, &after);
    (was_up && !health.has_quorum(server)).then(|| {
        let named = Vec::from_iter(addresses.iter().map(ToString::to_string)).join(" and ");
        let why = match (server.quorum, addresses) {
            (0 | 1, [_]) => format!("{named} is its last usable real server"),
            (0 | 1, _) => format!("it has no usable real server but {named}"),
            (quorum, _) => format!("it needs {named} for its quorum of {quorum}"),
        };
        format!("virtual server {} would go down ({why})", server.name())
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{WEB, read};
    use super::*;

    /// Judges `word` for 10.0.0.8, while 10.0.0.9 has the override `other`.
    fn outage(
        text: &str,
        word: Option<Override>,
        other: Option<Override>,
        failed: &[&str],
    ) -> Option<String> {
        let config = read(text);
        let server = config.virtual_servers.iter().next().unwrap();
        let [first, second] =
            [0, 1].map(|nth| RealName::new(server, server.real_servers[nth].address));
        let overrides = other.map(|other| (second, other)).into_iter().collect();
        outage_by_override(&config, &overrides, (server, &[first.address], word), |real| {
            failed.contains(&&*real.address.ip().to_string())
        })
    }

    #[test]
    fn the_last_real_server_is_the_last_that_is_up_and_in_service() {
        let line = "virtual server 192.0.2.1:80 would go down (10.0.0.8:80 is its last usable real \
                    server)";
        let words = [Override::Drain, Override::Disable, Override::Weight(0)].map(Some);
        for word in words {
            assert_eq!(outage(WEB, word, None, &[]), None);
            assert_eq!(outage(WEB, word, None, &["10.0.0.9"]).unwrap(), line);
            assert_eq!(outage(&WEB.replace("= 2", "= 0"), word, None, &[]).unwrap(), line);
            for other in words {
                assert_eq!(outage(WEB, word, other, &[]).unwrap(), line);
            }
        }
        assert_eq!(outage(WEB, Some(Override::Weight(5)), None, &["10.0.0.9"]), None);
    }

    #[test]
    fn a_pool_that_is_down_already_blocks_nothing() {
        assert_eq!(outage(WEB, Some(Override::Drain), None, &["10.0.0.8", "10.0.0.9"]), None);
    }

    #[test]
    fn real_servers_that_are_drained_together_do_not_stand_in_for_each_other() {
        let config = read(WEB);
        let server = config.virtual_servers.iter().next().unwrap();
        let both = Vec::from_iter(server.real_servers.iter().map(|real| real.address));
        let drain = (server, &both[..], Some(Override::Drain));
        let why = outage_by_override(&config, &Overrides::new(), drain, |_| false).unwrap();
        assert!(why.ends_with("no usable real server but 10.0.0.8:80 and 10.0.0.9:80)"), "{why}");
    }

    #[test]
    fn a_quorum_counts_too() {
        let text = WEB.replace("lb_algo", "quorum = 3\nlb_algo");
        let why = outage(&text, Some(Override::Drain), None, &[]).unwrap();
        assert!(why.ends_with("(it needs 10.0.0.8:80 for its quorum of 3)"), "{why}");
    }
}
