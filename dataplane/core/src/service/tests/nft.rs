//! The nftables ruleset that replaces IPVS.

use std::collections::BTreeMap;

use super::*;
use crate::service::{Unservable, refused, ruleset, unservable};

fn nat(real: &[(&str, u16)]) -> Table {
    let mut server = server("10.0.0.1:80", &[]);
    server.lb_kind = Forward::Nat;
    server.real_servers = real
        .iter()
        .map(|(address, weight)| RealServer { weight: *weight, ..RealServer::new(at(address)) })
        .collect();
    table(&config(vec![server]), &[1])
}

/// The last digit of the real server that each round-robin number selects, in order.
fn dealt(text: &str) -> Vec<String> {
    let choice = text.lines().find(|line| line.contains("numgen inc")).expect("a choice");
    choice.split("/10.1.0.").skip(1).map(|rest| rest[..1].to_owned()).collect()
}

#[test]
fn weighted_servers_are_interleaved_evenly() {
    let text = ruleset("t", &nat(&[("10.1.0.1:80", 30), ("10.1.0.2:80", 10), ("10.1.0.3:80", 10)]));
    assert!(text.contains("numgen inc mod 5"), "{text}");
    assert_eq!(dealt(&text).concat(), "12131");
    let counts = dealt(&text).iter().fold(BTreeMap::new(), |mut counts, index| {
        *counts.entry(index.clone()).or_insert(0) += 1;
        counts
    });
    assert_eq!(counts.values().copied().collect::<Vec<_>>(), [3, 1, 1]);
}

#[test]
fn only_a_service_that_awaits_its_clients_drops_the_early_replies_of_its_servers() {
    let mut table = nat(&[("10.1.0.1:80", 1)]);
    assert!(!ruleset("t", &table).contains("drop"));
    table.values_mut().for_each(|service| service.awaits_clients = true);
    let rule = "ct state new tcp flags & syn == 0 ip saddr . tcp sport { 10.1.0.1 . 80 } drop";
    assert!(ruleset("t", &table).contains(rule));
}

#[test]
fn large_weights_use_random_selection() {
    let text = ruleset("t", &nat(&[("10.1.0.1:80", 1999), ("10.1.0.2:80", 1)]));
    let choice = "numgen random mod 2000 vmap { 0-1998 : goto s-t_10.0.0.1_80/10.1.0.1_80, \
                  1999 : goto s-t_10.0.0.1_80/10.1.0.2_80 }";
    assert!(text.contains(choice), "{text}");
}

#[test]
fn a_server_of_weight_0_is_left_out() {
    let text = ruleset("t", &nat(&[("10.1.0.1:80", 0), ("10.1.0.2:80", 7)]));
    assert!(text.contains("dnat ip to 10.1.0.2:80") && !text.contains("10.1.0.1"), "{text}");
    let none = ruleset("t", &nat(&[("10.1.0.1:80", 0)]));
    assert!(!none.contains("10.0.0.1"), "this machine refuses: {none}");
    assert!(none.contains("dnat ip to"), "open connections are still translated: {none}");
}

#[test]
fn without_services_the_table_is_removed() {
    assert_eq!(ruleset("t", &Table::new()), "add table inet t\ndelete table inet t\n");
}

#[test]
fn an_unsupported_service_is_reported_and_left_out() {
    let mut table = nat(&[("10.1.0.1:80", 1)]);
    let of = |table: &Table| table.iter().find_map(|(key, service)| unservable(key, service));
    assert_eq!(of(&table), None);
    let service = table.get_mut(&key("-t 10.0.0.1:80")).expect("a service");
    service.settings.scheduler = "lc".to_owned();
    assert_eq!(of(&table), Some(Unservable::Scheduler));
    assert_eq!(ruleset("t", &table), "add table inet t\ndelete table inet t\n");
    let service = table.get_mut(&key("-t 10.0.0.1:80")).expect("a service");
    service.settings.scheduler = "rr".to_owned();
    service.servers[0].forward = Forward::Dr;
    assert_eq!(of(&table), Some(Unservable::Forward));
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
