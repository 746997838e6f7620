//! Refusals are hidden only where the client's repeated SYN will find another server.

use leasehold_model::{CheckKind, PoolCheck};

use super::failed::{Fault, failing, pool};
use super::*;
use crate::service::{closed_ports, refusal_table};

fn is_hidden(fault: Fault, change: impl FnOnce(&mut VirtualServer)) -> bool {
    let mut server = pool();
    change(&mut server);
    let hidden = failing(server, fault).into_values().next().unwrap().hides_refusals_at;
    hidden.inspect(|address| assert_eq!(*address, at("10.0.0.1:80"))).is_some()
}

fn check(kind: CheckKind, port: Option<u16>) -> Option<Box<PoolCheck>> {
    Some(Box::new(PoolCheck { port, ..PoolCheck::new(kind) }))
}

#[test]
fn the_last_server_refuses_its_clients_at_once() {
    assert!(is_hidden(Fault::Down, |_| ()));
    assert!(is_hidden(Fault::None, |server| server.real_servers.truncate(2)));
    assert!(!is_hidden(Fault::Down, |server| server.real_servers.truncate(2)));
}

#[test]
fn the_virtual_servers_check_must_watch_that_very_port() {
    assert!(is_hidden(Fault::None, |server| server.check = check(CheckKind::Tcp, Some(80))));
    assert!(!is_hidden(Fault::None, |server| server.check = check(CheckKind::Tcp, Some(81))));
    assert!(!is_hidden(Fault::None, |server| server.check = check(CheckKind::Ping, None)));
    assert!(!is_hidden(Fault::None, |server| server.check = None));
    assert!(is_hidden(Fault::None, |server| server.real_servers[0].address.set_port(8080)));
    assert!(!is_hidden(Fault::None, |server| {
        server.extra_ports.push(443.into());
        server.real_servers[0].address.set_port(443);
    }));
}

#[test]
fn a_slow_check_hides_no_refusal() {
    for (interval_ms, fall, is_quick) in [(1000, 2, true), (1000, 3, false), (30_000, 1, false)] {
        let check = PoolCheck { interval_ms, fall, ..PoolCheck::new(CheckKind::Tcp) };
        assert_eq!(is_hidden(Fault::None, |server| server.check = Some(check.into())), is_quick);
    }
}

#[test]
fn only_tcp_by_nat_has_refusals_to_hide() {
    assert!(!is_hidden(Fault::None, |server| server.lb_kind = Forward::Dr));
    assert!(!is_hidden(Fault::None, |server| server.protocol = Protocol::Udp));
}

#[test]
fn the_rules_need_no_conntrack() {
    let text = refusal_table(&[at("10.0.0.1:80"), at("[fd00::1]:443")].into()).script("t");
    assert!(text.contains("ip saddr . tcp sport { 10.0.0.1 . 80 } drop"), "{text}");
    assert!(text.contains("ip6 saddr . tcp sport { fd00::1 . 443 } drop"), "{text}");
    assert!(!text.contains("ct "), "{text}");
    assert!(refusal_table(&[].into()).is_empty());
}

#[test]
fn a_port_is_closed_only_on_a_holder_without_any_server() {
    let alone = || VirtualServer { real_servers: pool().real_servers[..1].into(), ..pool() };
    assert_eq!(closed_ports(&failing(pool(), Fault::Down)), []);
    assert_eq!(closed_ports(&failing(alone(), Fault::None)), []);
    let mut table = failing(alone(), Fault::Down);
    assert!(closed_ports(&table)[0].contains(Protocol::Tcp, at("10.0.0.1:80")));
    table.values_mut().for_each(crate::service::Service::stand_by);
    assert_eq!(closed_ports(&table), []);
}
