//! Loads every form of the ruleset into the real kernel.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use leasehold_dataplane::balancer::tables::WholeTable;
use leasehold_dataplane::connection::{Held, Kind, Target, hold_table};
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::service::{
    Contents, Drains, Health, PacketRules, Ruleset, Table, backup_table, closed_table, desired,
    event_table, refusal_table, reload_table, timeout_table,
};
use leasehold_dataplane::{Balancer, DesiredServices, Failures};
use leasehold_lab::{Host, Lan, until};
use leasehold_model::{
    Config, Dataplane, Family, Forward, Fwmark, GroupId, Instance, Overrides, Persistence,
    PortRange, Protocol, RealServer, Scheduler, Scope, Service, SourceNat, Vip, VirtualServer,
};
use nix::sched::{CloneFlags, unshare};

fn server(address: &str, protocol: Protocol, real: &[(&str, u16)]) -> VirtualServer {
    let at = |text: &str| text.parse::<SocketAddr>().expect("an address and a port");
    VirtualServer {
        lb_algo: Scheduler::Wrr,
        real_servers: real
            .iter()
            .map(|(address, weight)| RealServer { weight: *weight, ..RealServer::new(at(address)) })
            .collect(),
        ..VirtualServer::new(Service::Address(at(address)), protocol)
    }
}

fn all() -> Vec<VirtualServer> {
    let sticky = Some(Persistence { timeout_s: 60, granularity: None, engine: None });
    let mut every_port =
        server("10.0.0.1:0", Protocol::Tcp, &[("10.1.0.1:0", 1), ("10.1.0.2:0", 5)]);
    every_port.persistence = sticky.clone();
    let mut every_port6 = server("[fd00::1]:0", Protocol::Udp, &[("[fd00::7]:0", 1)]);
    every_port6.persistence = sticky;
    vec![
        server("10.0.0.1:80", Protocol::Tcp, &[("10.1.0.1:8080", 3), ("10.1.0.2:80", 1)]),
        server("10.0.0.1:81", Protocol::Tcp, &[("10.1.0.1:80", 1999), ("10.1.0.2:80", 1)]),
        server("10.0.0.1:82", Protocol::Tcp, &[("10.1.0.1:80", 0)]),
        server("10.0.0.1:53", Protocol::Udp, &[("10.1.0.1:53", 1)]),
        server("10.0.0.1:84", Protocol::Sctp, &[("10.1.0.1:84", 1)]),
        server("[fd00::1]:80", Protocol::Tcp, &[("[fd00::7]:80", 2), ("[fd00::8]:8080", 1)]),
        every_port,
        every_port6,
    ]
}

fn table(virtual_servers: Vec<VirtualServer>) -> Table {
    let vip = |address: &str| Vip {
        address: address.parse().expect("an address"),
        prefix: 24,
        dev: None,
        label: None,
        broadcast: None,
        scope: Scope::Global,
    };
    let instance =
        Instance { virtual_ipaddress: vec![vip("10.0.0.1")], ..Instance::new(1, "eth0") };
    let config = Config {
        instances: [("VI_1".to_owned(), instance)].into(),
        virtual_servers: virtual_servers.into(),
        ..Config::default()
    };
    let group = GroupId(1);
    let groups = [("VI_1".to_owned(), group)].into();
    desired(&config, &groups, &[group].into(), &Health::default(), &Overrides::new())
}

fn ruleset(name: &str, table: &Table) -> String {
    Ruleset::of(table).contents().script(name)
}

#[test]
fn the_kernel_accepts_every_form_of_the_ruleset_and_its_saved_listing() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let table = table(all());
    assert_eq!(table.len(), all().len());
    let ports = Vec::from_iter(table.iter().filter_map(|(key, service)| service.ports(*key)));
    let marked = Service::Fwmark(Fwmark { mark: 7, family: Family::Inet });
    let servers = all().into_iter().chain([VirtualServer { service: marked, ..all().remove(0) }]);
    let every_other =
        |(server, nth): (_, u8)| VirtualServer { keep_connections: nth % 2 == 0, ..server };
    let config = Config {
        virtual_servers: servers.zip(0..).map(every_other).collect(),
        ..Config::default()
    };
    let held = [("10.0.0.1:80", "10.1.0.1:80"), ("[fd00::1]:80", "[fd00::7]:80")].map(|ends| {
        let [vip, real] = [ends.0, ends.1].map(|at| at.parse::<SocketAddr>().expect("an address"));
        [(Kind::Tcp, true), (Kind::Tcp, false), (Kind::Udp, false)].map(|(kind, admits_clients)| {
            Held { target: Target { real, vip, kind, source: Some(vip.ip()) }, admits_clients }
        })
    });
    let hidden = ["10.0.0.1:80", "[fd00::1]:80"].map(|at| at.parse().expect("an address"));
    for (name, contents) in [
        ("balancer", Ruleset::of(&table).contents()),
        ("reload", reload_table(&ports)),
        ("closed", closed_table(&ports)),
        ("refusals", refusal_table(&hidden.into())),
        ("timeouts", timeout_table(&config)),
        ("events", event_table(&config)),
        ("backup", backup_table("224.0.0.81:857".parse().expect("an address"), 0)),
        ("held", hold_table(held.as_flattened(), false)),
        ("held-ipvs", hold_table(held.as_flattened(), true)),
    ] {
        load(&contents.script(name));
    }
    let saved = nft(&["list", "ruleset"]);
    for wanted in ["dnat ip6 to [fd00::8]:8080", "dnat ip to 10.1.0.2", "seed 0x1ea5e401"] {
        assert!(saved.contains(wanted), "{wanted}: {saved}");
    }
    load(&format!("flush ruleset\n{saved}"));
    assert_eq!(nft(&["list", "ruleset"]), saved);
    load(&saved);
}

#[test]
fn the_owned_copy_has_the_same_rules_and_outlasts_a_flush() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let mut table = WholeTable::with_copy("t");
    for count in [0, 3000] {
        table.put(&source_nat_rules(count)).expect("nft");
        let lines = |text: &str| {
            let words = text.split([',', '\n', '{', '}']).map(|part| part.trim().to_owned());
            BTreeSet::from_iter(words.filter(|part| !part.starts_with("table ")))
        };
        let original = lines(&nft(&["list table inet t"]));
        nft(&["flush ruleset"]);
        let copy = lines(&nft(&["list ruleset"]));
        let differences = Vec::from_iter(original.symmetric_difference(&copy));
        assert!(
            matches!(&differences[..], [name, flags] if name.starts_with('#') && *flags == "flags owner"),
            "{differences:?}"
        );
        assert!(table.is_disturbed());
    }
    drop(table);
    assert_eq!(nft(&["list ruleset"]), "");
}

#[test]
fn each_real_server_gets_its_share() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let set_up = "ip link set lo up; ip route add local 10.0.0.0/8 dev lo";
    assert!(Command::new("sh").args(["-ec", set_up]).status().expect("ip").success());
    let mut balancer = Balancer::open(Dataplane::Nftables).expect("nft");
    let many = Vec::from_iter((0..70).map(|nth| 1 + nth % 3));
    let mut clients = (1_u32..).map(|nth| Ipv4Addr::from_bits(0x0a80_0000 + nth));
    for (lb_algo, weights, tolerance) in [
        (Scheduler::Wrr, &[700, 299, 300][..], 0),
        (Scheduler::Wrr, &many, 0),
        (Scheduler::Sh, &[700, 299, 300], 70),
    ] {
        let bind = |_| UdpSocket::bind("10.1.0.1:0").expect("a port");
        let sockets = Vec::from_iter(weights.iter().map(bind));
        sockets.iter().for_each(|socket| socket.set_nonblocking(true).expect("a socket"));
        let address = |socket: &UdpSocket| socket.local_addr().expect("a socket").to_string();
        let addresses = Vec::from_iter(sockets.iter().map(address));
        let real =
            Vec::from_iter(addresses.iter().map(String::as_str).zip(weights.iter().copied()));
        let server = VirtualServer { lb_algo, ..server("10.0.0.1:53", Protocol::Udp, &real) };
        assert_eq!(put(&mut balancer, &table(vec![server])), Failures::new());
        let mut counts = vec![0_u16; weights.len()];
        for client in clients.by_ref().take(weights.iter().sum::<u16>().into()) {
            UdpSocket::bind((client, 0))
                .and_then(|it| it.send_to(b"x", "10.0.0.1:53"))
                .expect("a route");
            let receiver = || sockets.iter().position(|socket| socket.recv(&mut [0]).is_ok());
            counts[until("the datagram", Duration::from_secs(20), receiver).expect("a server")] +=
                1;
        }
        let is_near = |(count, weight): (&u16, &u16)| count.abs_diff(*weight) <= tolerance;
        assert!(counts.iter().zip(weights).all(is_near), "{counts:?} for {weights:?}");
    }
}

fn put(balancer: &mut Balancer, table: &Table) -> Failures {
    let owned = table.keys().copied().collect();
    let services = DesiredServices {
        table,
        owned: &owned,
        flows: None,
        timeouts: None,
        drain_for: Duration::ZERO,
    };
    let done = balancer.apply(&services, &mut Drains::default(), boot_now()).expect("nft");
    balancer.remove_stale(table, &owned).expect("nft");
    done.failures
}

fn nft(arguments: &[&str]) -> String {
    let output = Command::new("nft").args(arguments).output().expect("nft");
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The rules for every form of source NAT, and for `count` more services with ten servers each.
fn source_nat_rules(count: u16) -> Contents {
    let real = Vec::from_iter((1..=10).map(|nth| format!("10.1.0.{nth}:80")));
    let real = Vec::from_iter(real.iter().map(|address| (address.as_str(), 1)));
    let more =
        (1000..1003 + count).map(|port| server(&format!("10.0.0.1:{port}"), Protocol::Tcp, &real));
    let with_form = |(mut server, nth): (VirtualServer, u8)| {
        let list = match server.real_servers[0].address.is_ipv4() {
            true => vec![[10, 0, 0, 1].into(), [10, 0, 1, nth].into()],
            false => vec![[0xfd00, 0, 0, 0, 0, 0, 0, nth.into()].into()],
        };
        let forms = [SourceNat::Masquerade, SourceNat::OwnVip, SourceNat::Vips(list)];
        server.source_nat = forms[usize::from(nth % 3)].clone();
        server
    };
    let mut servers =
        Vec::from_iter(all().into_iter().chain(more).zip((0..=254).cycle()).map(with_form));
    servers[1].real_servers[0].source_nat = true;
    servers[1].extra_ports = vec![PortRange { first: 100, last: 200 }];
    servers[2].source_nat = SourceNat::Off;
    let config = Config { virtual_servers: servers.into(), ..Config::default() };
    PacketRules::of(&config).contents()
}

fn load(text: &str) {
    let mut child =
        Command::new("nft").args(["-f", "-"]).stdin(Stdio::piped()).spawn().expect("nft");
    child.stdin.take().expect("its input").write_all(text.as_bytes()).expect("the rules");
    assert!(child.wait().expect("nft").success(), "{text}");
}

#[test]
fn more_services_need_no_more_rules_for_source_nat() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let rules = [0, 3000].map(|count| {
        load(&source_nat_rules(count).script(&format!("t{count}")));
        nft(&["--handle", &format!("list chain inet t{count} source-nat")])
            .matches("# handle")
            .count()
    });
    assert_eq!(rules[0], rules[1]);
}

#[test]
fn a_saved_listing_of_the_rules_for_source_nat_loads_again() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    load(&source_nat_rules(0).script("t"));
    let saved = nft(&["list ruleset"]);
    load(&format!("flush ruleset\n{saved}"));
    assert_eq!(nft(&["list ruleset"]), saved);
    load(&format!(
        "flush ruleset\n{}",
        source_nat_rules(9).script("t").replace("10.0.1.", "10.0.2.")
    ));
    load(&saved);
}

#[test]
fn the_packets_of_a_direct_service_are_not_tracked() -> leasehold_lab::Result<()> {
    let direct = |server| VirtualServer { lb_kind: Forward::Dr, ..server };
    let udp = |address| server(address, Protocol::Udp, &[("10.1.0.1:0", 1)]);
    let servers = [udp("10.88.0.1:53"), direct(udp("10.88.0.1:0"))];
    let servers = all().into_iter().map(direct).chain(servers);
    let config = Config { virtual_servers: servers.collect(), ..Config::default() };
    let chains = PacketRules::default().with_untracked_services(&config).contents().script("t");
    let firewall = "chain input { type filter hook input priority 0; ct state new drop; }";
    let director = Host::new("director")?;
    let client = Host::new("client")?;
    let lan = Lan::new("service", "10.88.0.0/24", None)?;
    lan.attach(&director, "eth0", 1)?;
    lan.attach(&client, "eth0", 50)?;
    director.run("nft", &[&format!("{chains}table inet t {{\n{firewall}\n}}")])?;

    let bind =
        |host: &Host, port| host.enter(|| UdpSocket::bind(("0.0.0.0", port)).expect("a port"));
    let tracked = bind(&director, 53)?;
    let untracked = bind(&director, 54)?;
    let sender = bind(&client, 0)?;
    for port in [53, 54] {
        sender.send_to(b"?", ("10.88.0.1", port)).expect("a route");
    }
    untracked.set_read_timeout(Some(Duration::from_secs(20))).expect("a socket");
    untracked.recv(&mut [0]).expect("the firewall passes an untracked packet");
    tracked.set_nonblocking(true).expect("a socket");
    tracked.recv(&mut [0]).expect_err("the service with NAT is tracked");
    Ok(())
}

#[test]
fn more_port_lists_need_no_more_rules() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    for count in [1, 200] {
        let with_ports = |nth| VirtualServer {
            extra_ports: vec![443.into(), PortRange { first: 8000, last: 8099 }],
            ..server(&format!("10.0.1.{nth}:80"), Protocol::Tcp, &[("10.1.0.1:80", 1)])
        };
        let servers: Vec<_> = (1..=count).map(with_ports).collect();
        let config = Config { virtual_servers: servers.clone().into(), ..Config::default() };
        load(&PacketRules::of(&config).contents().script(&format!("marks{count}")));
        load(&ruleset("t", &table(servers)));
        for chain in [&format!("marks{count} mark-input"), "t services"] {
            let listed = nft(&[&format!("list chain inet {chain}")]);
            assert_eq!(listed.matches("map {").count(), 2, "{listed}");
            assert_eq!(listed.matches("10.0.1.").count(), 3 * count, "{listed}");
        }
    }
}

#[test]
fn a_change_leaves_the_rules_of_other_services_in_place() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let mut balancer = Balancer::open(Dataplane::Nftables).expect("nft");
    let chains = |name| {
        // The tags of persistent servers depend on the order of the changes.
        let listed = nft(&["list", "table", "inet", name]);
        let words = listed.split(' ').filter(|word| !word.starts_with("0x0000"));
        let listed = Vec::from_iter(words).join(" ");
        let chains = listed.split("chain ").skip(1);
        BTreeSet::from_iter(
            chains.map(|chain| chain.trim_end_matches(['}', '\n', '\t']).to_owned()),
        )
    };
    let other = || nft(&["--handle", "list chain inet leasehold s-u_10.0.0.1_53"]);
    put(&mut balancer, &table(all()));
    let before = other();
    let changes: [fn(&mut Vec<VirtualServer>); 6] = [
        |all| drop(all[6].real_servers.pop()),
        |all| all[0].real_servers[0].weight = 7,
        |all| drop(all[0].real_servers.pop()),
        |all| all[2].real_servers[0].weight = 1,
        |all| drop(all.remove(5)),
        |all| all.push(server("10.0.0.1:22", Protocol::Tcp, &[("10.1.0.9:22", 1)])),
    ];
    let mut servers = all();
    for change in changes {
        change(&mut servers);
        let table = table(servers.clone());
        assert_eq!(put(&mut balancer, &table), Failures::new());
        nft(&[&ruleset("whole", &table)]);
        assert_eq!(chains("leasehold"), chains("whole"));
        assert_eq!(other(), before);
    }
}

#[test]
fn an_outside_change_to_the_table_is_repaired() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let mut balancer = Balancer::open(Dataplane::Nftables).expect("nft");
    let table = table(all());
    let list = ["--stateless", "list", "table", "inet", "leasehold"];
    assert_eq!(put(&mut balancer, &table), Failures::new());
    let is = nft(&list);
    nft(&["flush", "chain", "inet", "leasehold", "prerouting"]);
    assert_ne!(nft(&list), is);
    put(&mut balancer, &table);
    assert_eq!(nft(&list), is);
}

#[test]
fn a_udp_flow_leaves_a_dead_real_server_but_not_a_drained_server() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let set_up =
        "ip link set lo up; ip address add 10.0.0.1 dev lo; ip address add fd00::1 dev lo nodad";
    assert!(Command::new("sh").args(["-ec", set_up]).status().expect("ip").success());
    let mut balancer = Balancer::open(Dataplane::Nftables).expect("nft");
    for host in ["10.0.0.1", "[fd00::1]"] {
        let [client, vip, first, second] = [0, 53, 1053, 2053].map(|port| format!("{host}:{port}"));
        let client = UdpSocket::bind(client).expect("a port");
        let arrives_at = |address: &str| {
            let socket = UdpSocket::bind(address).expect("a port");
            socket.set_read_timeout(Some(Duration::from_millis(20))).expect("a timeout");
            (0..100).any(|_| client.send_to(b"x", &vip).is_ok() && socket.recv(&mut [0]).is_ok())
        };
        let mut serve = |real: &[(&str, u16)]| {
            let server =
                VirtualServer { keep_connections: false, ..server(&vip, Protocol::Udp, real) };
            put(&mut balancer, &table(vec![server]))
        };
        serve(&[]);
        assert!(arrives_at(&vip));
        serve(&[(&first, 1)]);
        assert!(arrives_at(&first), "a flow from before the first real server");
        serve(&[(&first, 0), (&second, 1)]);
        assert!(!arrives_at(&second), "a drained server keeps its flows");
        serve(&[(&second, 1)]);
        assert!(arrives_at(&second));
    }
}

#[test]
fn a_persistent_client_keeps_its_real_server_when_the_others_change() {
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let set_up = "ip link set lo up; ip route add local 10.0.0.0/8 dev lo; \
                  ip route add local fd00::/16 dev lo; sysctl -qw net.ipv6.ip_nonlocal_bind=1";
    assert!(Command::new("sh").args(["-ec", set_up]).status().expect("ip").success());
    let mut balancer = Balancer::open(Dataplane::Nftables).expect("nft");
    let cases = [("10.0.0.1", "10.NET.HOST.1:0", 21), ("[fd00::1]", "[fd00:NET::HOST]:0", 64)];
    for (host, clients, prefix) in cases {
        let vip = format!("{host}:53");
        let addresses = [1053, 2053, 3053].map(|port| format!("{host}:{port}"));
        let sockets = addresses.each_ref().map(|address| UdpSocket::bind(address).expect("a port"));
        sockets.iter().for_each(|socket| socket.set_nonblocking(true).expect("a socket"));
        // Each client's socket stays open, so that no later client repeats its flow.
        let mut flows = Vec::new();
        let mut servers_of = |networks: Range<u8>, host: &str| {
            Vec::from_iter(networks.map(|network| {
                let client = clients.replace("NET", &network.to_string()).replace("HOST", host);
                let client = UdpSocket::bind(client).expect("a port");
                client.send_to(b"x", &vip).expect("a route");
                flows.push(client);
                let receiver = || sockets.iter().position(|socket| socket.recv(&mut [0]).is_ok());
                until("the datagram", Duration::from_secs(20), receiver).expect("a real server")
            }))
        };
        let mut serve = |weights: [u16; 3]| {
            let real = Vec::from_iter(addresses.iter().map(String::as_str).zip(weights));
            let persistence =
                Some(Persistence { timeout_s: 600, granularity: Some(prefix), engine: None });
            let server = VirtualServer { persistence, ..server(&vip, Protocol::Udp, &real) };
            assert_eq!(put(&mut balancer, &table(vec![server])), Failures::new());
        };
        serve([1, 1, 0]);
        let first = servers_of(1..40, "1");
        assert!(first.contains(&0) && first.contains(&1), "{first:?}");
        assert_eq!(servers_of(1..40, "2"), first, "a network counts as one client");
        for weights in [[1, 1, 1], [1, 5, 9]] {
            serve(weights);
            assert_eq!(servers_of(1..40, "1"), first, "with {weights:?}");
        }
        assert!(servers_of(40..80, "1").contains(&2), "new clients reach the new server");
        serve([0, 5, 9]);
        let moved = servers_of(1..40, "1");
        for (before, now) in first.iter().zip(&moved) {
            assert!(*now != 0 && (*before == 0 || before == now), "from {before} to {now}");
        }
        serve([1, 5, 9]);
        assert_eq!(servers_of(1..40, "1"), moved, "a server that returns has no clients");
    }
}

/// A mock `nft` refuses any ruleset that contains one particular real server, as a kernel might.
#[test]
fn one_service_that_is_refused_stops_no_other() {
    const AGAIN: &str = "LEASEHOLD_TEST_NFT_REFUSES";
    if std::env::var_os(AGAIN).is_none() {
        let folder = tempfile::tempdir().expect("a directory");
        let nft = folder.path().join("nft");
        let script = "#!/bin/sh\nPATH=${PATH#*:}\ntext=$(cat)\ncase $text in\n\
                      *10.1.0.66*) echo 'no such luck' >&2; exit 1;; esac\n\
                      printf '%s\\n' \"$text\" | nft \"$@\"\n";
        std::fs::write(&nft, script).expect("a disk");
        std::fs::set_permissions(&nft, Permissions::from_mode(0o755)).expect("ours");
        let path = std::env::var("PATH").expect("a path");
        let path = format!("{}:{path}", folder.path().display());
        let mut again = Command::new(std::env::current_exe().expect("this test"));
        again.args(["--exact", &leasehold_lab::test_name(), "--nocapture"]);
        assert!(again.env("PATH", path).env(AGAIN, "").status().expect("it runs").success());
        return;
    }
    unshare(CloneFlags::CLONE_NEWNET).expect("root");
    let mut balancer = Balancer::open(Dataplane::Nftables).expect("nft");
    let mut servers = all();
    servers.push(server("10.0.0.1:99", Protocol::Tcp, &[("10.1.0.66:80", 1)]));
    let failures = put(&mut balancer, &table(servers));
    let messages: Vec<String> = failures.iter().map(|(key, why)| format!("{key}: {why}")).collect();
    assert_eq!(messages, ["-t 10.0.0.1:99: nft refused the service: no such luck"]);
    let is = nft(&["list", "table", "inet", "leasehold"]);
    assert!(is.contains("dnat ip6 to [fd00::8]:8080"), "{is}");
    assert_eq!(put(&mut balancer, &table(all())), Failures::new());
}
