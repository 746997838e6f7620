//! The nftables ruleset that replaces IPVS.

use proptest::prelude::*;

use super::*;
use crate::service::{Ruleset, Stickiness, Unservable, refused, unservable};

fn nat(real: &[(&str, u16)]) -> Table {
    let mut server = server("10.0.0.1:80", &[]);
    server.lb_kind = Forward::Nat;
    server.real_servers = real
        .iter()
        .map(|(address, weight)| RealServer { weight: *weight, ..RealServer::new(at(address)) })
        .collect();
    table(&config(vec![server]), &[1])
}

fn script(table: &Table) -> String {
    Ruleset::of(table).contents().script("t")
}

/// Follows the rules of a round robin as the kernel does.
struct Turns<'a> {
    /// Each rule's words, with the state of the counter that begins at that word.
    chains: BTreeMap<&'a str, Vec<Vec<(&'a str, u32)>>>,
}

impl<'a> Turns<'a> {
    fn of(script: &'a str) -> Self {
        let chains = script.split("\nchain ").filter_map(|chain| {
            let (name, rules) = chain.split_once(" {\n")?;
            let words = |rule: &'a str| rule.split(' ').map(|word| (word, 0)).collect();
            Some((name, rules.lines().map(words).collect()))
        });
        Self { chains: chains.collect() }
    }

    /// The real server of the next connection.
    fn next(&mut self, chain: &str) -> &'a str {
        let rules = self.chains.get_mut(chain).expect("a chain");
        match rules.iter_mut().find_map(|rule| Self::action(rule)).expect("a rule that matches") {
            ("jump", chain) => self.next(chain),
            (_, server) => server,
        }
    }

    fn action(rule: &mut [(&'a str, u32)]) -> Option<(&'a str, &'a str)> {
        let number = |word: &str| word.parse::<u32>().expect("a number");
        match rule {
            [("numgen", state), ("inc", _), ("mod", _), (modulus, _), rest @ ..] => {
                let value = std::mem::replace(state, (*state + 1) % number(modulus));
                let (matches, words) = match rest[0].0 {
                    "<" => (value < number(rest[1].0), 2),
                    wanted => (value == number(wanted), 1),
                };
                if matches { Self::action(&mut rest[words..]) } else { None }
            }
            [(verb @ ("jump" | "to"), _), (target, _), ..] => Some((verb, target)),
            [_, rest @ ..] => Self::action(rest),
            [] => None,
        }
    }
}

/// The position of the real server of each of the first `count` connections.
fn dealt(weights: &[u16], count: usize) -> Vec<usize> {
    let addresses = Vec::from_iter((1..=weights.len()).map(|port| format!("10.1.0.1:{port}")));
    let real = addresses.iter().map(String::as_str).zip(weights.iter().copied());
    let script = script(&nat(&Vec::from_iter(real)));
    let mut turns = Turns::of(&script);
    Vec::from_iter((0..count).map(|_| usize::from(at(turns.next("s-t_10.0.0.1_80")).port()) - 1))
}

#[test]
fn servers_take_turns() {
    assert_eq!(dealt(&[7, 7, 7], 6), [0, 1, 2, 0, 1, 2]);
    assert_eq!(dealt(&[20, 10], 6), [1, 0, 0, 1, 0, 0]);
    assert_eq!(dealt(&[100, 99], 6), [1, 0, 1, 0, 1, 0]);
    assert_eq!(dealt(&[0, 7], 2), [1, 1]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn in_each_round_every_server_gets_exactly_its_weight(
        weights in prop::collection::vec(1_u16..12, 1..80),
    ) {
        let round = usize::from(weights.iter().sum::<u16>());
        for round in dealt(&weights, 2 * round).chunks(round) {
            let mut counts = vec![0; weights.len()];
            round.iter().for_each(|server| counts[*server] += 1);
            prop_assert_eq!(&counts, &weights);
        }
    }
}

#[test]
fn no_packet_meets_a_long_chain() {
    let addresses = Vec::from_iter((1..=5000).map(|port| format!("10.1.0.1:{port}")));
    let table = nat(&Vec::from_iter(addresses.iter().map(|address| (address.as_str(), 1))));
    let contents = Ruleset::of(&table).contents();
    assert_eq!(contents.rule_counts().map(|(_, count)| count).max(), Some(32));
}

#[test]
fn an_unsupported_service_is_reported_and_left_out() {
    let mut table = nat(&[("10.1.0.1:80", 1)]);
    let of = |table: &Table| table.iter().find_map(|(key, service)| unservable(key, service));
    assert_eq!(of(&table), None);
    let service = table.get_mut(&key("-t 10.0.0.1:80")).expect("a service");
    service.settings.scheduler = "lc".to_owned();
    assert_eq!(of(&table), Some(Unservable::Scheduler));
    assert!(Ruleset::of(&table).contents().is_empty());
    let service = table.get_mut(&key("-t 10.0.0.1:80")).expect("a service");
    service.settings.scheduler = "rr".to_owned();
    service.servers[0].forward = Forward::Dr;
    assert_eq!(of(&table), Some(Unservable::Forward));
}

#[test]
fn a_drain_among_a_thousand_services_changes_one_chain() {
    let mut ruleset = Ruleset::of(&many(1000));
    let drained = nat(&[("10.1.0.1:80", 0)]).into_values().next();
    let change = ruleset.update(vec![(key("-t 10.0.0.1:7"), drained)]);
    assert_eq!(change.chains(), [("s-t_10.0.0.1_7", 0)].into());
    assert!(change.script("t").len() < 100, "{}", change.script("t"));
}

#[test]
fn a_takeover_changes_only_the_chains_that_lead_to_the_services() {
    let held = many(1000);
    let mut standby = held.clone();
    standby.values_mut().for_each(crate::service::Service::stand_by);
    let mut ruleset = Ruleset::of(&standby);
    assert!(!ruleset.contents().script("t").contains("goto s-t"));
    let change = ruleset.update(held.iter().map(|(key, it)| (*key, Some(it.clone()))).collect());
    assert_eq!(change.chains(), [("services", 1)].into());
    assert_eq!(ruleset.contents(), Ruleset::of(&held).contents());
}

fn many(count: u16) -> Table {
    let service = nat(&[("10.1.0.1:80", 1)]).into_values().next().expect("a service");
    (1..=count).map(|port| (key(&format!("-t 10.0.0.1:{port}")), service.clone())).collect()
}

/// Searches 1000 services for `bad`. Returns the refused services and the number of tries.
fn found(bad: &[u16], tries: usize) -> (Vec<Key>, usize) {
    let bad: Vec<Key> = bad.iter().map(|port| key(&format!("-t 10.0.0.1:{port}"))).collect();
    let mut asked = 0;
    let refused = refused(&many(1000), tries, |table| {
        asked += 1;
        let first = bad.iter().find(|key| table.contains_key(key));
        Ok::<_, ()>(first.map(ToString::to_string))
    });
    let refused = refused.expect("it always says");
    if tries > 100 {
        assert!(refused.iter().all(|(key, why)| *why == key.to_string()), "{refused:?}");
    }
    (refused.into_keys().collect(), asked)
}

#[test]
fn a_refused_service_is_found_among_a_thousand() {
    for bad in [&[][..], &[1], &[1000], &[500], &[1, 2, 1000], &[7, 400, 401, 999]] {
        let keys: Vec<Key> = bad.iter().map(|port| key(&format!("-t 10.0.0.1:{port}"))).collect();
        let (found, asked) = found(bad, 1000);
        assert_eq!(found, keys);
        assert!(asked <= 11 * (bad.len() + 1), "{asked} questions for {bad:?}");
    }
}

#[test]
fn the_search_for_refused_services_stops_at_its_limit() {
    let every_tenth: Vec<u16> = (1..=100).map(|nth| nth * 10).collect();
    let (found, asked) = found(&every_tenth, 32);
    assert_eq!(asked, 32);
    assert!(every_tenth.iter().all(|port| found.contains(&key(&format!("-t 10.0.0.1:{port}")))));
    assert!(!found.contains(&key("-t 10.0.0.1:1")), "what was found good is served");
}

#[test]
fn persistent_services_share_their_sets_and_forget_their_clients_with_the_lease() {
    let mut table = many(1000);
    let persistence = Stickiness { timeout_s: 60, prefix: 32, engine: None };
    table.values_mut().for_each(|it| it.settings.persistence = Some(persistence.clone()));
    let mut ruleset = Ruleset::of(&table);
    assert_eq!(ruleset.contents().script("t").matches("\nset ").count(), 64);
    let (key, held) = table.pop_first().expect("a service");
    let mut standby = held.clone();
    standby.stand_by();
    let release = ruleset.update(vec![(key, Some(standby))]).script("t");
    assert!(release.contains("| 1001 timeout") && !release.contains("delete"), "{release}");
    assert_eq!(ruleset.update(vec![(key, Some(held))]).chains(), [("services", 1)].into());
    assert!(!ruleset.update(vec![(key, None)]).script("t").contains("delete set"));
}
