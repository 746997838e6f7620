//! Source NAT from a VIP. The client, the directors and two real servers share one network. A third
//! real server is on the directors' second network, and has no route to the first.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::site::{self, LATER};
use leasehold_lab::{Host, Lan, Result};
use leasehold_tests::with_ipvs_and_nftables;

use crate::one_network::serve;

const TIMEOUT: Duration = Duration::from_secs(5);
const NFTABLES: &str = "nftables";
const IPVS: &str = "ipvs";

/// The first network's addresses begin with this, in each family.
const FRONT: [&str; 2] = ["192.168.1.", "fd00::"];
const BACK: [&str; 2] = ["10.9.0.", "fd09::"];

const INSTANCE: &str = r#"
[instance.web]
virtual_router_id = 51
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24", "192.168.1.101/24", "192.168.1.102/24"]
virtual_ipaddress_excluded = ["fd00::100/64", "fd00::101/64", "fd00::102/64"]
"#;
/// In place of the end of the last list.
const BACK_VIPS: &str = r#"::102/64", { address = "10.9.0.100/24", dev = "eth1" },
    { address = "fd09::100/64", dev = "eth1" }]"#;

struct Site {
    cluster: Cluster,
    dataplane: &'static str,
    near: [Host; 2],
    _far: (Host, Lan),
}

fn at(network: &str, host: u16, port: u16) -> SocketAddr {
    (format!("{network}{host}").parse::<IpAddr>().expect("an address"), port).into()
}

/// A virtual server at the first VIP of `front`.
fn service(front: &str, port: u16, settings: &str, real: &[SocketAddr]) -> String {
    format!(
        "[[virtual_server]]\naddress = \"{}\"\nlb_algo = \"rr\"\n{settings}\nreal_server = {:?}\n",
        at(front, 100, port),
        Vec::from_iter(real.iter().map(SocketAddr::to_string))
    )
}

/// The client is host 50, which IPv6 writes in hexadecimal.
fn client(front: &str) -> IpAddr {
    at(front, if front == FRONT[0] { 50 } else { 32 }, 0).ip()
}

fn near(front: &str, port: u16) -> [SocketAddr; 2] {
    [8, 9].map(|host| at(front, host, port))
}

/// Returns the connection, and the real server's `NAME PORT CLIENT`.
fn connect(from: &Host, to: SocketAddr) -> io::Result<(TcpStream, String)> {
    let stream = from.enter(|| TcpStream::connect_timeout(&to, TIMEOUT)).expect("the host")?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut reply = String::new();
    BufReader::new(&stream).read_line(&mut reply)?;
    Ok((stream, reply.trim().to_owned()))
}

fn udp_socket(from: &Host, own: IpAddr, to: SocketAddr) -> UdpSocket {
    let socket = from.enter(|| UdpSocket::bind((own, 0))).expect("the host").expect("a socket");
    socket.connect(to).and_then(|()| socket.set_read_timeout(Some(TIMEOUT))).expect("a route");
    socket
}

fn ask(socket: &UdpSocket) -> io::Result<String> {
    let mut reply = [0; 64];
    let length = socket.send(b"?").and_then(|_| socket.recv(&mut reply))?;
    Ok(String::from_utf8_lossy(&reply[..length]).trim().to_owned())
}

impl Site {
    fn start(dataplane: &'static str) -> Result<Self> {
        let plan = Plan {
            directors: 2,
            witness: true,
            logs_grants: true,
            subnet6: Some("fd00::/64"),
            ..site::plan("192.168.1.0/24", "eth0")?
        };
        let cluster = Cluster::start(&plan)?;
        let near = [Host::new("rs1")?, Host::new("rs2")?];
        for (host, nth) in near.iter().zip(8..) {
            cluster.lan.attach(host, "eth0", nth)?;
            [80, 5060, 40_000].into_iter().try_for_each(|port| serve(host, port))?;
        }
        let far = Host::new("far")?;
        let back = Lan::new("back", "10.9.0.0/24", Some("fd09::/64"))?;
        back.attach(&far, "eth0", 8)?;
        serve(&far, 80)?;
        for (node, nth) in cluster.nodes()[..2].iter().zip(1..) {
            back.attach(&node.host, "eth1", nth)?;
            node.host.sysctl("net.ipv4.ip_forward", "1")?;
            node.host.sysctl("net.ipv6.conf.all.forwarding", "1")?;
            serve(&node.host, 8080)?;
        }
        Ok(Self { cluster, dataplane, near, _far: (far, back) })
    }

    fn config(&self, services: &str) -> String {
        format!("[global]\ndataplane = \"{}\"\n{INSTANCE}{services}", self.dataplane)
    }

    /// Applies the `services` of both families.
    fn apply(&self, services: impl Fn(&str) -> String) -> Result<usize> {
        self.cluster.apply("toml", &self.config(&FRONT.map(services).concat()))?;
        self.cluster.settled("web")
    }

    fn move_to(&self, director: usize) -> Result<()> {
        self.cluster.cli(0, &["move", "web", "--to", &self.cluster.nodes()[director].name])?;
        self.cluster.settled_on("web", director)
    }

    /// Waits until `count` connections of the client get just the `expected` replies.
    fn expect(&self, to: SocketAddr, count: usize, expected: &[String]) -> Result<()> {
        let replies = || {
            let reply = |_| connect(&self.cluster.client, to).map(|(_, reply)| reply).ok();
            (0..count).map(reply).collect::<Option<BTreeSet<_>>>()
        };
        let expected = Some(BTreeSet::from_iter(expected.iter().cloned()));
        self.cluster.eventually(&format!("{expected:?}"), replies, |all| *all == expected).map(drop)
    }

    fn problem(&self) -> Option<Option<String>> {
        let status = self.cluster.cli(2, &["status"]).ok()?;
        Some(status.lines().find(|line| line.contains("source NAT from")).map(str::to_owned))
    }
}

/// The replies of both near servers on `port`, to each of these hosts.
fn seen_from(front: &str, port: u16, hosts: &[u16]) -> Vec<String> {
    let both = |host| ["rs1", "rs2"].map(|name| format!("{name} {port} {front}{host}"));
    hosts.iter().flat_map(both).collect()
}

fn every_form(front: &str) -> String {
    let list = format!("source_nat = [\"{front}101\", \"{front}102\"]");
    let port_set =
        "source_nat = \"vip\"\nextra_ports = [\"40000-40100\"]\nextra_protocols = [\"udp\"]";
    let directors = [at(front, 1, 8080), at(front, 2, 8080), at(front, 8, 80)];
    [
        service(front, 80, "source_nat = \"vip\"\ncheck = \"tcp\"", &near(front, 80)),
        service(front, 81, &list, &near(front, 80)),
        service(front, 82, "source_nat = \"vip\"", &directors),
        service(front, 5060, port_set, &near(front, 5060)),
    ]
    .concat()
}

fn assert_sources(site: &Site, holder: usize) -> Result<()> {
    for front in FRONT {
        site.expect(at(front, 100, 80), 4, &seen_from(front, 80, &[100]))?;
        site.expect(at(front, 100, 81), 40, &seen_from(front, 80, &[101, 102]))?;
        for port in [5060, 40_000] {
            site.expect(at(front, 100, port), 4, &seen_from(front, port, &[100]))?;
            let client = client(front);
            let reply = ask(&udp_socket(&site.cluster.client, client, at(front, 100, port)));
            assert!(seen_from(front, port, &[100]).contains(&reply.expect("a reply")));
        }
        let own = holder + 1;
        let other = 2 - holder;
        let with_directors = [
            format!("ds{own} 8080 {}", client(front)),
            format!("ds{other} 8080 {front}{own}"),
            format!("rs1 80 {front}100"),
        ];
        site.expect(at(front, 100, 82), 6, &with_directors)?;
    }
    Ok(())
}

fn servers_see_the_vip_through_moves(dataplane: &'static str) -> Result<()> {
    let site = Site::start(dataplane)?;
    let first = site.apply(every_form)?;
    let cluster = &site.cluster;
    let director = &cluster.nodes()[first].host;
    assert_sources(&site, first)?;
    let own_flows = FRONT.map(|front| {
        let own = at(front, u16::try_from(first).expect("an index") + 1, 0).ip();
        let socket = udp_socket(director, own, at(front, 100, 5060));
        assert!(ask(&socket).expect("a reply").ends_with(&format!(" {own}")));
        socket
    });
    let flows = || {
        let entries = director.run("conntrack", &["-L", "-p", "udp", "-s", "192.168.1.50"]);
        entries.ok().map(|entries| entries.lines().count())
    };
    assert!(flows() > Some(0));

    site.move_to(1 - first)?;
    assert_sources(&site, 1 - first)?;
    cluster.eventually("no flow of the client on the former holder", flows, |it| *it == Some(0))?;
    for socket in &own_flows {
        cluster.wait_for("the former holder's own flow", |_| ask(socket).ok())?;
    }

    site.move_to(first)?;
    assert_sources(&site, first)?;
    assert_eq!(site.problem(), Some(None));
    Ok(())
}

fn connections_outlast_a_change_of_the_form(dataplane: &'static str) -> Result<()> {
    let site = Site::start(dataplane)?;
    let mut open = Vec::new();
    for form in ["true", "\"vip\"", "[\"FRONT101\"]", "true"] {
        let setting = |front: &str| format!("source_nat = {}", form.replace("FRONT", front));
        let holder = site.apply(|front| service(front, 80, &setting(front), &near(front, 80)))?;
        let source = match form {
            "true" => u16::try_from(holder).expect("an index") + 1,
            "\"vip\"" => 100,
            _ => 101,
        };
        for front in FRONT {
            site.expect(at(front, 100, 80), 4, &seen_from(front, 80, &[source]))?;
            open.push(connect(&site.cluster.client, at(front, 100, 80)).expect("a reply").0);
        }
        for mut stream in &open {
            stream.write_all(b"?").and_then(|()| stream.read_exact(&mut [0])).expect("an echo");
        }
    }
    Ok(())
}

/// Asserts that a service with the server `real` is refused, and named if it is forced, also after a
/// move. Neither moves the VIP or takes the server out.
fn assert_refused_and_named(site: &Site, front: &str, real: SocketAddr) -> Result<()> {
    let cluster = &site.cluster;
    let holder = site.apply(|_| String::new())?;
    let config = site.config(&service(front, 80, "source_nat = \"vip\"\ncheck = \"tcp\"", &[real]));
    let tells = |line: &str| {
        let parts =
            [&format!("real server {real} "), &format!("from {front}100"), "source_nat = true"];
        parts.iter().all(|part| line.contains(part))
    };
    let refusal = cluster.apply("toml", &config).expect_err("a refusal").to_string();
    assert!(tells(&refusal) && refusal.contains("nothing was changed"), "{refusal}");

    cluster.force(&config)?;
    for holder in [holder, 1 - holder] {
        if cluster.holder("web") != Some(holder) {
            site.move_to(holder)?;
        }
        let name = &cluster.nodes()[holder].name;
        let problem = || site.problem()?.filter(|line| line.contains(name));
        let line = cluster.wait_longer_for("the problem", LATER, problem)?;
        assert!(tells(&line), "{line}");
        let status = cluster.status(holder).expect("the status");
        assert_eq!(status["virtual_servers"][0]["real_servers"][0]["state"], "up");
        assert_eq!(cluster.holder("web"), Some(holder));
    }
    connect(&cluster.client, at(front, 100, 80)).expect_err("no way back");
    Ok(())
}

fn a_server_without_a_way_back(dataplane: &'static str, family: usize) -> Result<()> {
    let site = Site::start(dataplane)?;
    let front = FRONT[family];
    let back = BACK[family];
    assert_refused_and_named(&site, front, at(back, 8, 80))?;
    let mended = service(front, 80, &format!("source_nat = [\"{back}100\"]"), &[at(back, 8, 80)]);
    site.cluster.apply("toml", &site.config(&mended).replace("::102/64\"]", BACK_VIPS))?;
    site.expect(at(front, 100, 80), 1, &[format!("far 80 {back}100")])?;
    site.cluster.wait_for("the problem's end", |_| site.problem()?.is_none().then_some(()))
}

fn a_server_that_has_the_vip(dataplane: &'static str, family: usize) -> Result<()> {
    let site = Site::start(dataplane)?;
    let front = FRONT[family];
    let server = &site.near[0];
    server.sysctl("net.ipv4.conf.all.arp_ignore", "1")?;
    server.sysctl("net.ipv4.conf.all.arp_announce", "2")?;
    let vip = format!("{front}100/{} dev lo", [32, 128][family]);
    server.ip(&format!("addr add {vip}"))?;
    assert_refused_and_named(&site, front, at(front, 8, 80))?;
    server.ip(&format!("addr del {vip}"))?;
    let has_ended = || site.problem()?.is_none().then_some(());
    site.cluster.wait_longer_for("the problem's end", LATER, has_ended)?;
    site.expect(at(front, 100, 80), 1, &[format!("rs1 80 {front}100")])
}

#[test]
fn servers_see_the_vip_through_moves_with_nftables() -> Result<()> {
    servers_see_the_vip_through_moves(NFTABLES)
}

#[test]
fn servers_see_the_vip_through_moves_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(|| servers_see_the_vip_through_moves(IPVS))
}

#[test]
fn a_former_holder_forwards_new_connections_and_sends_nothing_from_the_vip() -> Result<()> {
    let site = Site::start(NFTABLES)?;
    let former =
        site.apply(|front| service(front, 80, "source_nat = \"vip\"", &near(front, 80)))?;
    let cluster = &site.cluster;
    let services = FRONT.map(|front| at(front, 100, 80));
    let open =
        services.map(|to| cluster.wait_for("a reply", |_| connect(&cluster.client, to).ok()));
    let observer = cluster.observe_frames(&services.map(|to| to.ip()))?;
    site.move_to(1 - former)?;
    cluster.client.sysctl("net.ipv4.conf.all.accept_redirects", "0")?;
    cluster.client.sysctl("net.ipv4.conf.eth0.accept_redirects", "0")?;
    cluster.client.sysctl("net.ipv6.conf.eth0.accept_redirects", "0")?;
    for (front, open) in FRONT.into_iter().zip(open) {
        cluster.client.ip(&format!("route add {front}100 via {front}{}", former + 1))?;
        site.expect(at(front, 100, 80), 4, &seen_from(front, 80, &[100]))?;
        // This segment meets the former holder's entry, unless the client has been reset already.
        drop(open?.0.write_all(b"?"));
        site.expect(at(front, 100, 80), 4, &seen_from(front, 80, &[100]))?;
    }
    assert_eq!(cluster.duplicates("web", &observer.stop()?)?, []);
    Ok(())
}

#[test]
fn connections_outlast_a_change_of_the_form_with_nftables() -> Result<()> {
    connections_outlast_a_change_of_the_form(NFTABLES)
}

#[test]
fn connections_outlast_a_change_of_the_form_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(|| connections_outlast_a_change_of_the_form(IPVS))
}

#[test]
fn a_server_without_a_way_back_is_refused_and_named() -> Result<()> {
    a_server_without_a_way_back(NFTABLES, 0)
}

#[test]
fn an_ipv6_server_without_a_way_back_is_refused_and_named() -> Result<()> {
    a_server_without_a_way_back(NFTABLES, 1)
}

#[test]
fn a_server_that_has_the_vip_is_refused_and_named() -> Result<()> {
    a_server_that_has_the_vip(NFTABLES, 0)
}

#[test]
fn an_ipv6_server_that_has_the_vip_is_refused_and_named() -> Result<()> {
    a_server_that_has_the_vip(NFTABLES, 1)
}

#[test]
fn a_server_that_has_the_vip_is_refused_and_named_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(|| a_server_that_has_the_vip(IPVS, 0))
}

#[test]
fn a_server_that_answers_nobody_is_not_blamed_on_the_vip() -> Result<()> {
    let site = Site::start(NFTABLES)?;
    site.apply(|_| String::new())?;
    let closed_and_absent = |front: &str| [at(front, 8, 81), at(front, 77, 80), at(front, 9, 80)];
    site.apply(|front| service(front, 80, "source_nat = \"vip\"", &closed_and_absent(front)))
        .map(drop)
}
