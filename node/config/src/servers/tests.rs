//! Names of virtual and real servers, as operators write them.

use leasehold_model::RealServer;

use super::*;

fn server(service: Service, protocol: Protocol, real: &[&str]) -> VirtualServer {
    let mut server = VirtualServer::new(service, protocol);
    server.real_servers = real.iter().map(|at| RealServer::new(at.parse().unwrap())).collect();
    server
}

fn address(text: &str) -> Service {
    Service::Address(text.parse().unwrap())
}

fn config() -> Config {
    let mark = |mark, family| Service::Fwmark(Fwmark { mark, family });
    let real = ["10.0.0.9:80", "10.0.0.10:8080"];
    let virtual_servers = vec![
        server(address("192.168.1.100:80"), Protocol::Tcp, &real),
        server(address("192.168.1.100:53"), Protocol::Udp, &["10.0.0.9:53"]),
        server(address("192.168.1.100:54"), Protocol::Tcp, &["10.0.0.9:54"]),
        server(address("192.168.1.100:54"), Protocol::Udp, &["10.0.0.9:54"]),
        server(address("192.168.1.100:132"), Protocol::Sctp, &["10.0.0.9:132"]),
        server(address("[fd00::100]:80"), Protocol::Tcp, &["[fd00::9]:80"]),
        server(mark(7, Family::Inet), Protocol::Udp, &["10.0.0.9:0"]),
        server(mark(8, Family::Inet6), Protocol::Tcp, &["[fd00::9]:0"]),
        server(Service::Group("web".to_owned()), Protocol::Tcp, &["10.0.0.9:80"]),
        server(Service::Group("dns".to_owned()), Protocol::Udp, &["10.0.0.9:53"]),
        server(address("192.168.1.101:80"), Protocol::Tcp, &[]),
    ];
    Config { virtual_servers: virtual_servers.into(), ..Config::default() }
}

fn found(server: &str, real: &str) -> String {
    find(&config(), server, real).map_or_else(|why| format!("! {why}"), |name| name.to_string())
}

#[test]
fn the_name_that_status_shows_is_read_back() {
    let config = config();
    for server in &config.virtual_servers {
        for real in &server.real_servers {
            let name = find(&config, &server.name(), &real.address.to_string()).unwrap();
            assert_eq!(name, RealName::new(server, real.address));
            assert_eq!(config.real_server(&name), Some((server, real)));
        }
    }
}

#[test]
fn virtual_servers_are_named_in_the_ways_that_keepalived_and_ipvsadm_know() {
    let http = "10.0.0.9:80 of 192.168.1.100:80";
    for name in ["192.168.1.100:80/tcp", "tcp://192.168.1.100:80", "192.168.1.100 80"] {
        assert_eq!(found(name, "10.0.0.9:80"), http);
    }
    let dns = "10.0.0.9:53 of 192.168.1.100:53/udp";
    for name in ["192.168.1.100:53/udp", "udp://192.168.1.100:53", "192.168.1.100 53/udp"] {
        assert_eq!(found(name, "10.0.0.9:53"), dns);
    }
    let sctp = found("sctp://192.168.1.100:132", "10.0.0.9:132");
    assert_eq!(sctp, "10.0.0.9:132 of 192.168.1.100:132/sctp");
    assert_eq!(found("fd00::100 80", "[fd00::9]:80"), "[fd00::9]:80 of [fd00::100]:80");
    // Equivalent spellings of an IPv6 address match.
    assert_eq!(found("[fd00:0::100]:80", "[fd00:0::9]:80"), "[fd00::9]:80 of [fd00::100]:80");
    assert_eq!(found("fwmark 7", "10.0.0.9:0"), "10.0.0.9:0 of fwmark 7");
    assert_eq!(found("fwmark 8 inet6", "[fd00::9]:0"), "[fd00::9]:0 of fwmark 8 inet6");
    assert_eq!(found("web", "10.0.0.9:80"), "10.0.0.9:80 of group web");
    assert_eq!(found("dns/udp", "10.0.0.9:53"), "10.0.0.9:53 of group dns/udp");
}

#[test]
fn the_protocol_selects_between_servers_on_one_port() {
    assert_eq!(found("192.168.1.100:54", "10.0.0.9:54"), "10.0.0.9:54 of 192.168.1.100:54");
    let udp = "10.0.0.9:54 of 192.168.1.100:54/udp";
    assert_eq!(found("192.168.1.100:54/udp", "10.0.0.9:54"), udp);
}

#[test]
fn an_unknown_server_is_reported_with_the_closest_match() {
    let far = |server, real| found(server, real);
    let no_server = "! no virtual server is called";
    assert_eq!(
        far("192.168.1.100:81", "10.0.0.9:80"),
        format!("{no_server} 192.168.1.100:81; the closest match is 192.168.1.100:80")
    );
    assert_eq!(
        far("192.168.1.100:53", "10.0.0.9:53"),
        format!("{no_server} 192.168.1.100:53; the closest match is 192.168.1.100:53/udp")
    );
    assert_eq!(
        far("wep", "10.0.0.9:80"),
        format!("{no_server} wep; the closest match is group web")
    );
    assert_eq!(
        far("fwmark 8", "[fd00::9]:0"),
        format!("{no_server} fwmark 8; the closest match is fwmark 7")
    );
    let no_real = "is not a real server of 192.168.1.100:80; the closest match is";
    assert_eq!(
        far("192.168.1.100:80", "10.0.0.10:80"),
        format!("! 10.0.0.10:80 {no_real} 10.0.0.10:8080")
    );
    assert_eq!(far("192.168.1.100:80", "x"), format!("! x {no_real} 10.0.0.9:80"));
    assert_eq!(far("192.168.1.101:80", "x"), "! 192.168.1.101:80 has no real servers");
    assert_eq!(find(&Config::default(), "x", "y"), Err(LookupError::NoVirtualServers));
}

#[test]
fn the_port_of_a_real_server_may_be_left_out() {
    assert_eq!(found("192.168.1.100:80", "10.0.0.9"), "10.0.0.9:80 of 192.168.1.100:80");
    assert_eq!(found("192.168.1.100:80", "10.0.0.10"), "10.0.0.10:8080 of 192.168.1.100:80");
    assert_eq!(found("fwmark 8 inet6", "fd00::9"), "[fd00::9]:0 of fwmark 8 inet6");
}
