//! Tests with directors whose checks of a real server disagree.

use std::sync::Arc;

use leasehold_model::{
    Config, Down, Instance, Protocol, RealName, RealServer, Scope, Service, Vip, VirtualServer,
};
use leasehold_node_config::servers::find;

use super::{DirectorReport, RealServerHealth, disagreements, health_of, text};

fn server(service: Service, protocol: Protocol, real: &[&str]) -> VirtualServer {
    let mut server = VirtualServer::new(service, protocol);
    server.real_servers = real.iter().map(|at| RealServer::new(at.parse().unwrap())).collect();
    server
}

fn address(text: &str) -> Service {
    Service::Address(text.parse().unwrap())
}

/// Two virtual servers, each with its own instance.
fn site() -> Config {
    let mut config = Config {
        virtual_servers: vec![
            server(address("192.168.1.100:80"), Protocol::Tcp, &["10.0.0.9:80", "10.0.0.8:80"]),
            server(address("192.168.1.101:80"), Protocol::Tcp, &["10.0.0.9:80"]),
        ]
        .into(),
        ..Config::default()
    };
    for (name, vip) in [("web", "192.168.1.100"), ("mail", "192.168.1.101")] {
        let mut instance = Instance::new(1, "eth0");
        instance.virtual_ipaddress = vec![Vip {
            address: vip.parse().unwrap(),
            prefix: 24,
            dev: None,
            label: None,
            broadcast: None,
            scope: Scope::Global,
        }];
        config.instances.insert(name.to_owned(), instance);
    }
    config
}

fn down(names: &[&RealName], unnamed: u32) -> Option<Down> {
    let named = names.iter().map(|name| ((*name).clone(), "no route".to_owned().into())).collect();
    Some(Down { named: Arc::new(named), unnamed, ..Down::default() })
}

fn explained(config: &Config, reports: &[(&'static str, Option<Down>)]) -> String {
    let directors: Vec<_> =
        reports.iter().map(|(name, down)| DirectorReport { name, down: down.clone() }).collect();
    text(&disagreements(config, &directors, Some("ds1"), |instance| instance == "web"))
}

#[test]
fn a_disagreement_names_the_holder_and_the_path_to_check() {
    let config = site();
    let nine = find(&config, "192.168.1.100:80", "10.0.0.9:80").unwrap();
    let printed = explained(
        &config,
        &[("ds1", down(&[&nine], 0)), ("ds2", down(&[], 0)), ("ds3", down(&[], 0))],
    );
    assert_eq!(
        printed,
        "  192.168.1.100:80: real server 10.0.0.9:80 is down for ds1 (holder) and up for ds2 and \
         ds3; their checks may only be out of step, but if this lasts over 3 s, check the path \
         from ds1 (ds1: no route)\n"
    );
    let printed = explained(
        &config,
        &[("ds1", down(&[], 0)), ("ds2", down(&[&nine], 0)), ("ds3", down(&[&nine], 0))],
    );
    assert_eq!(
        printed,
        "  192.168.1.100:80: real server 10.0.0.9:80 is down for ds2 and ds3 and up for ds1; \
         their checks may only be out of step, but if this lasts over 3 s, check the path from \
         ds2 and ds3 (ds2: no route)\n"
    );
}

#[test]
fn nothing_is_printed_if_all_reporting_directors_agree() {
    let config = site();
    let nine = find(&config, "192.168.1.100:80", "10.0.0.9:80").unwrap();
    let all = || down(&[&nine], 0);
    assert_eq!(explained(&config, &[("ds1", all()), ("ds2", all())]), "");
    assert_eq!(explained(&config, &[("ds1", all()), ("ds2", None)]), "", "one is not heard");
    assert_eq!(
        explained(&config, &[("ds1", all()), ("ds2", down(&[], 9))]),
        "",
        "it can't name it"
    );
    let starting = Some(Down { is_incomplete: true, ..Down::default() });
    assert_eq!(explained(&config, &[("ds1", all()), ("ds2", starting)]), "", "no result yet");
    let other = find(&config, "192.168.1.101:80", "10.0.0.9:80").unwrap();
    let elsewhere = [("ds1", down(&[&other], 0)), ("ds2", down(&[], 0))];
    assert_eq!(explained(&config, &elsewhere), "", "another instance");
    let mut suspended = config.clone();
    suspended.virtual_servers[0].ha_suspend = true;
    assert_eq!(explained(&suspended, &[("ds1", all()), ("ds2", down(&[], 0))]), "", "ds2 asleep");
    let mut without = config;
    without.virtual_servers[0].real_servers.remove(0);
    assert_eq!(explained(&without, &[("ds1", all()), ("ds2", down(&[], 0))]), "", "removed");
}

#[test]
fn servers_missing_from_a_truncated_report_are_unknown() {
    let config = site();
    let nine = find(&config, "192.168.1.100:80", "10.0.0.9:80").unwrap();
    let eight = find(&config, "192.168.1.100:80", "10.0.0.8:80").unwrap();
    let some = down(&[&nine], 1);
    assert_eq!(health_of(some.as_ref(), &nine), RealServerHealth::Down("no route"));
    assert_eq!(health_of(some.as_ref(), &eight), RealServerHealth::Unknown);
    assert_eq!(health_of(down(&[&nine], 0).as_ref(), &eight), RealServerHealth::Up);
    assert_eq!(health_of(None, &eight), RealServerHealth::Unknown);
}

#[test]
fn many_disagreements_do_not_fill_the_screen() {
    let mut config = site();
    let real = (1..=30).map(|nth| RealServer::new(([10, 0, 1, nth], 80).into()));
    config.virtual_servers[0].real_servers = real.collect();
    let server = &config.virtual_servers[0];
    let names: Vec<_> =
        server.real_servers.iter().map(|real| RealName::new(server, real.address)).collect();
    let all = down(&names.iter().collect::<Vec<_>>(), 0);
    let printed = explained(&config, &[("ds1", all), ("ds2", down(&[], 0))]);
    assert_eq!(printed.lines().count(), 11);
    let last = "  and 20 more on which the directors disagree; --json lists them all\n";
    assert!(printed.ends_with(last), "{printed}");
}
