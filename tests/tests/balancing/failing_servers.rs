//! What the clients of a NAT service see when a real server stops, is disabled or dies.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use leasehold_lab::cluster::Plan;
use leasehold_lab::site::{LATER, NatSite, RealServer, ask, ask_often, plan, table};
use leasehold_lab::vm::with_module;
use leasehold_lab::{Host, Result, Signal, until};
use leasehold_tests::{examples, with_ipvs_and_nftables};

const NODEST_CONN: &str = "/proc/sys/net/ipv4/vs/expire_nodest_conn";

/// One director, so that no fault moves the VIP.
fn start(more: &str) -> Result<NatSite> {
    let site = NatSite::of(&Plan { directors: 1, ..plan(NatSite::SUBNET, "eth0")? })?;
    site.apply("rr", [1, 1, 1], &format!("check = \"tcp\"\n{more}"))?;
    wait_for_states(&site, ["up"; 3])?;
    Ok(site)
}

fn director(site: &NatSite) -> &Host {
    &site.cluster.nodes()[0].host
}

fn wait_for_states(site: &NatSite, wanted: [&str; 3]) -> Result<()> {
    until(&format!("the real servers to be {wanted:?}"), LATER, || {
        let status = site.cluster.status(0)?;
        let servers = status["virtual_servers"][0]["real_servers"].as_array()?;
        servers.iter().map(|server| server["state"].as_str()).eq(wanted.map(Some)).then_some(())
    })
}

/// A connection that is kept open between its requests.
struct Client {
    stream: TcpStream,
    server: String,
}

impl Client {
    fn connect(site: &NatSite) -> io::Result<Self> {
        let vip = SocketAddr::new(NatSite::VIP.parse().expect("an address"), 80);
        let connect = || TcpStream::connect_timeout(&vip, Duration::from_secs(10));
        let stream = site.cluster.client.enter(connect).expect("the client's namespace")?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        let mut client = Self { stream, server: String::new() };
        client.server = client.request()?;
        Ok(client)
    }

    /// A client of each real server, in their order.
    fn of_each_server(site: &NatSite) -> [Self; 3] {
        let in_turn = until("all servers to get clients", LATER, || {
            let answers = ask_often(&site.cluster.client, NatSite::VIP, 3).ok()?;
            (BTreeSet::from_iter(answers).len() == 3).then_some(())
        });
        in_turn.expect("a round robin");
        let mut all = [(); 3].map(|()| Self::connect(site).expect("a connection"));
        all.sort_by_key(|client| client.server.clone());
        assert_eq!(all.each_ref().map(|client| &client.server), ["rs1", "rs2", "rs3"]);
        all
    }

    /// Returns the name of the real server that replies.
    fn request(&mut self) -> io::Result<String> {
        self.stream.write_all(b"GET / HTTP/1.1\r\nHost: test\r\n\r\n")?;
        let mut reply = [0; 1024];
        let length = self.stream.read(&mut reply)?;
        let reply = String::from_utf8_lossy(&reply[..length]);
        Ok(reply.split_once("\r\n\r\n").unwrap_or_default().1.trim().to_owned())
    }

    fn assert_works(&mut self) {
        assert_eq!(self.request().expect("a reply"), self.server);
    }

    /// Sends nothing, as a client that waits for a reply.
    fn assert_is_told(&mut self) {
        let result = self.stream.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(result, Err(ErrorKind::ConnectionReset));
    }
}

#[test]
fn only_the_last_server_refuses_a_client() -> Result<()> {
    let mut site = start("")?;
    let config = NatSite::config("rr", [1, 1, 1], "");
    let instance = config.split("[[virtual_server]]").next().unwrap_or_default();
    let example = examples("guides/balancing.md", "toml")[0].replace("/health", "/");
    site.cluster.apply("toml", &format!("{instance}{example}"))?;
    let has_rule = |site: &NatSite| {
        director(site).run("nft", &["list", "table", "inet", "leasehold-refusals"]).is_ok()
    };
    until("the rule that hides refusals", LATER, || has_rule(&site).then_some(()))?;
    for nth in 0..2 {
        site.real[nth].stop();
        for _ in 0..3 {
            Client::connect(&site).expect("the repeated SYN finds another server");
        }
    }
    until("the rule to go", LATER, || (!has_rule(&site)).then_some(()))?;
    site.real[2].stop();
    let refused = Client::connect(&site).map(drop).map_err(|error| error.kind());
    assert_eq!(refused, Err(ErrorKind::ConnectionRefused));
    Ok(())
}

/// All servers fall silent for longer than a dead server does, and then only rs1.
fn only_a_dead_servers_clients_are_told(site: &NatSite) -> Result<()> {
    let mut clients = Client::of_each_server(site);
    site.back.isolate(director(site))?;
    wait_for_states(site, ["down"; 3])?;
    clients[0].stream.set_read_timeout(Some(Duration::from_secs(14))).expect("a timeout");
    let waited = clients[0].stream.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(waited, Err(ErrorKind::WouldBlock), "a fault of our own link ends nothing");
    site.back.heal_all()?;
    wait_for_states(site, ["up"; 3])?;
    clients.iter_mut().for_each(Client::assert_works);

    let [mut dead, mut second, mut third] = Client::of_each_server(site);
    site.back.isolate(&site.real[0].host)?;
    let died = Instant::now();
    for _ in 0..3 {
        Client::connect(site).expect("the repeated SYN finds another server");
    }
    dead.assert_is_told();
    assert!(died.elapsed() > Duration::from_secs(10), "{:?}", died.elapsed());
    second.assert_works();
    third.assert_works();
    site.back.heal_all()?;
    wait_for_states(site, ["up"; 3])?;
    until("rs1 to serve again", LATER, || {
        ask(&site.cluster.client, NatSite::VIP).filter(|server| server == "rs1").map(drop)
    })
}

#[test]
fn only_a_dead_servers_clients_are_told_with_the_default_dataplane() -> Result<()> {
    only_a_dead_servers_clients_are_told(&start("")?)
}

#[test]
fn only_a_dead_servers_clients_are_told_with_ipvs() -> Result<()> {
    with_module("ip_vs", || only_a_dead_servers_clients_are_told(&start("")?))
}

fn a_disabled_server_loses_its_connections_only_if_asked(site: &NatSite) -> Result<()> {
    let [mut first, mut second, _] = Client::of_each_server(site);
    site.cluster.cli(0, &["rs", "disable", "192.168.1.100:80", "10.9.0.1:80"])?;
    until("rs1 to get no new connections", LATER, || {
        let answers = ask_often(&site.cluster.client, NatSite::VIP, 3).ok()?;
        answers.iter().all(|server| server != "rs1").then_some(())
    })?;
    first.assert_works();
    site.apply("rr", [1, 1, 1], "check = \"tcp\"\nend_connections = \"when_down\"")?;
    first.assert_is_told();
    second.assert_works();
    Ok(())
}

#[test]
fn a_disabled_server_loses_its_connections_only_if_asked_with_the_default_dataplane() -> Result<()>
{
    a_disabled_server_loses_its_connections_only_if_asked(&start("")?)
}

#[test]
fn a_disabled_server_loses_its_connections_only_if_asked_with_ipvs() -> Result<()> {
    with_module("ip_vs", || a_disabled_server_loses_its_connections_only_if_asked(&start("")?))
}

fn wait_for_sysctl(site: &NatSite, value: &str) -> Result<()> {
    until(&format!("expire_nodest_conn to be {value}"), LATER, || {
        (director(site).run("cat", &[NODEST_CONN]).ok()?.trim() == value).then_some(())
    })
}

#[test]
fn connections_outlive_the_removal_of_their_service_with_ipvs() -> Result<()> {
    with_module("ip_vs", || {
        let mut site = start("")?;
        let mut clients = Client::of_each_server(&site);
        // Another service stays meanwhile, and so does the sysctl. This comes before the restarts,
        // because a client that is tickled while its service is absent gets a reset.
        let all = NatSite::config("rr", [1, 1, 1], "");
        site.cluster.apply("toml", &all.replace("100:80", "100:81"))?;
        until("the service to go", LATER, || {
            let rows = table(&site.cluster, 0).ok()?;
            rows.iter().all(|row| row.1 != "192.168.1.100:80").then_some(())
        })?;
        wait_for_sysctl(&site, "1")?;
        site.apply("rr", [1, 1, 1], "")?;
        clients.iter_mut().for_each(Client::assert_works);
        for signal in [Signal::SIGKILL, Signal::SIGTERM] {
            wait_for_sysctl(&site, "1")?;
            site.cluster.daemon(0)?.kill(signal)?;
            until("the service to go", LATER, || {
                table(&site.cluster, 0).ok()?.is_empty().then_some(())
            })?;
            wait_for_sysctl(&site, "0")?;
            site.cluster.daemon(0)?.wait(LATER)?;
            site.cluster.run(0)?;
            until("an answer", LATER, || ask(&site.cluster.client, NatSite::VIP))?;
            clients.iter_mut().for_each(Client::assert_works);
        }
        Ok(())
    })
}

#[test]
fn the_sysctl_is_off_beside_other_services_or_if_forbidden_with_ipvs() -> Result<()> {
    with_module("ip_vs", || {
        let site = start("")?;
        wait_for_sysctl(&site, "1")?;
        director(&site).run("ipvsadm", &["-A", "-t", "192.168.1.77:25", "-s", "rr"])?;
        wait_for_sysctl(&site, "0")?;
        director(&site).run("ipvsadm", &["-D", "-t", "192.168.1.77:25"])?;
        wait_for_sysctl(&site, "1")?;
        let config = NatSite::config("rr", [1, 1, 1], "");
        site.cluster.apply("toml", &format!("[global]\nexpire_nodest_conn = false\n{config}"))?;
        wait_for_sysctl(&site, "0")
    })
}

#[test]
fn without_a_server_every_client_is_refused_at_once_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(|| {
        let mut site = start("")?;
        site.real.iter_mut().for_each(RealServer::stop);
        let is_closed = || director(&site).run("nft", &["list table inet leasehold-closed"]).ok();
        until("the rule that refuses clients", LATER, is_closed)?;
        for _ in 0..30 {
            let refused = Client::connect(&site).map(drop).map_err(|error| error.kind());
            assert_eq!(refused, Err(ErrorKind::ConnectionRefused));
        }
        let counters = site.cluster.client.run("nstat", &["-asz", "TcpExtTCPSynRetrans"])?;
        assert_eq!(counters.split_whitespace().nth(2), Some("0"), "{counters}");
        site.real[0].start_again()?;
        until("a reply", LATER, || ask(&site.cluster.client, NatSite::VIP)).map(drop)
    })
}
