//! A holder's routes go in front of the host's, and the host's own network survives the VIPs.
//!
//! `eth0` is set up statically, `eth1` by DHCP, and `eth2` by router advertisements.

use std::net::IpAddr;

use leasehold_lab::cluster::{Cluster, Fault, Plan, SOON};
use leasehold_lab::{Host, HostState, Lan, PortSpec, Program, Result, find_binary, until};
use leasehold_tests::Folder;

const INSTANCE: &str = "web";

/// The directors have no address in 10.9.0.0/24 and fd09::/64.
const CONFIG: &str = "
[instance.web]
virtual_router_id = 51
interface = 'eth0'
virtual_ipaddress = ['192.168.1.100/24', { address = '10.1.0.100/24', dev = 'eth1' }, '10.9.0.100/24']
virtual_ipaddress_excluded = ['fd00::100/64', { address = 'fd02::100/64', dev = 'eth2' }, 'fd09::100/64']
virtual_routes = [
  '192.168.1.0/24 dev eth0 src 192.168.1.100',
  'fd00::/64 dev eth0 src fd00::100 metric 256',
  'default via 10.1.0.253',
  'default via fd02::fd',
  'fd07::/64 via fd02::fd',
]
virtual_rules = ['from 192.168.1.100 table 7']
";

/// Destinations, and a part of the holder's route to each.
const IN_FORCE: [(&str, &str); 5] = [
    ("192.168.1.50", "src 192.168.1.100"),
    ("fd00::32", "src fd00::100"),
    ("10.8.0.1", "via 10.1.0.253 dev eth1 proto 76"),
    ("fd08::1", "via fd02::fd dev eth2 proto 76"),
    ("fd07::1", "via fd02::fd dev eth2 proto 76"),
];

const VIPS: [&str; 6] =
    ["192.168.1.100", "10.1.0.100", "10.9.0.100", "fd00::100", "fd02::100", "fd09::100"];
const NEIGHBOURS: [&str; 6] =
    ["192.168.1.50", "fd00::32", "10.1.0.254", "fd02::fe", "10.8.0.1", "fd08::1"];

const DNSMASQ: &str = "--no-daemon --conf-file=/dev/null --port=0 --leasefile-ro --no-ping \
    --dhcp-range=10.1.0.10,10.1.0.90,2h --enable-ra --dhcp-range=fd02::,ra-only,2h";
const DHCP_SCRIPT: &str = "#!/bin/sh
[ $1 = bound ] || exit 0
ip address add $ip/$mask dev $interface valid_lft $lease preferred_lft $lease
ip route add default via $router proto dhcp";

/// Counts what a member sends to the others from a VIP.
const COUNTER: &str = "table inet sources {
    counter from_vip {}
    chain output {
        type filter hook output priority 0
        meta l4proto { tcp, udp } th dport 7400 ip saddr 192.168.1.100 counter name from_vip
        meta l4proto { tcp, udp } th dport 7400 ip6 saddr fd00::100 counter name from_vip
    }
}
";

/// Sets up the directors' interfaces, with the client as their router. dnsmasq ends with this
/// call, so that no later advertisement repairs a route.
fn set_up_hosts(cluster: &Cluster) -> Result<[Lan; 2]> {
    let dhcp = Lan::new("dhcp", "10.1.0.0/24", None)?;
    let advertised = Lan::new("advertised", "10.2.0.0/24", Some("fd02::/64"))?;
    let (router, folder) = (&cluster.client, Folder::readable());
    router.sysctl("net.ipv6.conf.all.forwarding", "1")?;
    dhcp.attach(router, "eth1", 254)?;
    advertised.attach(router, "eth2", 254)?;
    for (interface, address) in
        [("eth0", "10.9.0.50/24"), ("eth0", "fd09::50/64"), ("lo", "10.8.0.1"), ("lo", "fd08::1")]
    {
        router.add_address(interface, address)?;
    }
    let dnsmasq = Program::new("dnsmasq", "dnsmasq").args(DNSMASQ.split(' ')).start(router)?;
    dnsmasq.wait_for_line("IP range", SOON)?;
    let script = folder.program("dhcp", DHCP_SCRIPT).display().to_string();
    let bare = PortSpec { mac: None, without_v4: true, without_v6: true };
    for (nth, node) in (1..).zip(&cluster.nodes()[..2]) {
        let host = &node.host;
        host.ip("route add fd07::/64 via fd00::32")?;
        host.ip("rule add from 192.168.1.0/24 table 8")?;
        dhcp.attach_with(host, "eth1", nth, &bare)?;
        host.run("busybox", &["udhcpc", "-fnq", "-T1", "-t20", "-i", "eth1", "-s", &script])?;
        host.sysctl("net.ipv6.conf.default.accept_ra", "2")?;
        advertised.attach_with(host, "eth2", nth, &bare)?;
        until("a router advertisement", SOON, || {
            host.ip("route get fd08::1").ok().filter(|route| route.contains("src fd02:"))
        })?;
    }
    dnsmasq.kill_tree()?;
    Ok([dhcp, advertised])
}

/// Moves the instance to ds1, and waits until its routes are in force and its VIPs answer.
fn hold(cluster: &Cluster, host: &Host) -> Result<()> {
    cluster.eventually(
        "a move",
        || cluster.cli(0, &["move", INSTANCE, "--to", "ds1"]),
        Result::is_ok,
    )??;
    for (to, expected) in IN_FORCE {
        let route = || host.ip(&format!("route get fibmatch {to}")).unwrap_or_default();
        cluster.eventually(expected, route, |route| route.contains(expected))?;
    }
    // Nobody has the virtual default gateways, so each reply needs the route to its network.
    VIPS.iter().try_for_each(|vip| cluster.client.run("ping", &["-c1", "-w10", vip]).map(drop))
}

#[test]
fn the_hosts_network_is_as_before_however_the_vips_leave() -> Result<()> {
    let plan = Plan { subnet6: Some("fd00::/64"), ..Plan::new(find_binary()?) };
    let mut cluster = Cluster::start(&Plan { directors: 2, witness: true, ..plan })?;
    let _lans = set_up_hosts(&cluster)?;
    let host = cluster.nodes()[0].host.clone();
    let neighbours = NEIGHBOURS.map(|text| text.parse::<IpAddr>().expect("an address"));
    let before = HostState::read(&host, &neighbours)?;
    host.feed("nft", &["-f", "-"], COUNTER)?;
    cluster.apply("toml", CONFIG)?;
    hold(&cluster, &host)?;

    // The holder opens new connections in both families.
    cluster.cli(1, &["member", "address", "ds2", "[fd00::2]:7400"])?;
    cluster.wait_for_voters()?;
    cluster.stop(2)?;
    cluster.run(2)?;
    for fault in [Fault::Move, Fault::Terminate, Fault::KillDaemon, Fault::KillAll] {
        if !cluster.is_up(0) {
            cluster.run(0)?;
        }
        cluster.wait_for_voters()?;
        hold(&cluster, &host)?;
        let log = cluster.daemon(0)?.output().join("\n");
        assert!(!log.contains("but no route to") && !log.contains("cannot add"), "{log}");
        if fault == Fault::Move {
            cluster.cli(0, &["move", INSTANCE, "--to", "ds2"])?;
        } else {
            fault.inject(&cluster, INSTANCE, 0)?;
            cluster.daemon(0)?.wait(SOON)?;
        }
        if fault == Fault::KillAll {
            // The VIPs expire. Virtual routes and rules wait for `close`, which systemd runs.
            let addresses = || host.ip("address").unwrap_or_default();
            cluster.eventually("the VIPs to expire", addresses, |all| !all.contains("100/"))?;
            cluster.cli(0, &["close"])?;
        }
        cluster.eventually(&fault.name(), || before.changes(), Vec::is_empty)?;
    }
    let counted = host.run("nft", &["list", "counters"])?;
    assert!(counted.contains("packets 0 "), "{counted}");
    Ok(())
}
