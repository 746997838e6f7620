//! Source NAT, port sets and directors as real servers. Client, directors and real servers share one
//! network, so a reply would bypass the holder without source NAT.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Host, Result, Returns, site, until};
use leasehold_tests::http::metric;
use leasehold_tests::{emulator, examples, with_ipvs_and_nftables};

const VIP: [u8; 4] = [192, 168, 1, 100];
const VIP6: [u16; 8] = [0xfd00, 0, 0, 0, 0, 0, 0, 0x100];
const TIMEOUT: Duration = Duration::from_secs(5);

/// The manual's port set has these ports, and not `OTHER_PORT`.
const PORTS: [u16; 4] = [5060, 5061, 10_000, 20_000];
const OTHER_PORT: u16 = 20_001;

const INSTANCE: &str = r#"
[instance.web]
virtual_router_id = 51
interface = "eth0"
virtual_ipaddress = ["192.168.1.100/24"]
virtual_ipaddress_excluded = ["fd00::100/64"]
"#;

/// Replies `HOST PORT CLIENT` over TCP and UDP, until the test's process ends.
pub(crate) fn serve(host: &Host, port: u16) -> Result<()> {
    let bind = || {
        (TcpListener::bind(("::", port)).expect("TCP"), UdpSocket::bind(("::", port)).expect("UDP"))
    };
    let ((tcp, udp), name) = (host.enter(bind)?, host.label().to_owned());
    let reply = move |client: SocketAddr| format!("{name} {port} {}\n", client.ip().to_canonical());
    let udp_reply = reply.clone();
    std::thread::spawn(move || {
        while let Ok((_, client)) = udp.recv_from(&mut [0; 16]) {
            let _ = udp.send_to(udp_reply(client).as_bytes(), client);
        }
    });
    std::thread::spawn(move || {
        while let Ok((mut stream, client)) = tcp.accept() {
            let _ = stream.write_all(reply(client).as_bytes());
            std::thread::spawn(move || io::copy(&mut &stream, &mut &stream));
        }
    });
    Ok(())
}

struct OneNetworkCluster {
    cluster: Cluster,
    config: String,
    _real_servers: Vec<Host>,
}

impl OneNetworkCluster {
    fn start(config: &str) -> Result<Self> {
        let plan = Plan {
            directors: 2,
            witness: true,
            logs_grants: true,
            subnet6: Some("fd00::/64"),
            ..site::plan("192.168.1.0/24", "eth0")?
        };
        let cluster = Cluster::start(&plan)?;
        let real_servers = vec![Host::new("rs1")?, Host::new("rs2")?];
        for (host, nth) in real_servers.iter().zip(8..) {
            cluster.lan.attach(host, "eth0", nth)?;
            PORTS.iter().chain(&[80, OTHER_PORT]).try_for_each(|port| serve(host, *port))?;
        }
        for node in &cluster.nodes()[..2] {
            node.host.sysctl("net.ipv4.ip_forward", "1")?;
            node.host.sysctl("net.ipv6.conf.all.forwarding", "1")?;
            serve(&node.host, 8080)?;
        }
        let manual = examples("reference/load-balancing.md", "toml")[..2].concat();
        let ipv6 = manual
            .replace("192.168.1.100", "[fd00::100]")
            .replace("192.168.1.8", "[fd00::8]")
            .replace("192.168.1.9", "[fd00::9]");
        let config = [config, INSTANCE, &manual, &ipv6].concat();
        cluster.apply("toml", &config)?;
        Ok(Self { cluster, config, _real_servers: real_servers })
    }

    fn connect(&self, vip: impl Into<IpAddr>, port: u16) -> io::Result<(TcpStream, String)> {
        let to = SocketAddr::new(vip.into(), port);
        let stream = self
            .cluster
            .client
            .enter(|| TcpStream::connect_timeout(&to, TIMEOUT))
            .expect("the client")?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut reply = String::new();
        BufReader::new(&stream).read_line(&mut reply)?;
        Ok((stream, reply.trim().to_owned()))
    }

    fn ask_udp(&self, vip: IpAddr, port: u16) -> io::Result<String> {
        let socket =
            self.cluster.client.enter(|| UdpSocket::bind("[::]:0")).expect("the client")?;
        socket.connect((vip, port))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.send(b"?")?;
        let mut reply = [0; 64];
        let length = socket.recv(&mut reply)?;
        Ok(String::from_utf8_lossy(&reply[..length]).trim().to_owned())
    }

    /// The different replies to four connections that are open at the same time.
    fn replies(&self, vip: impl Into<IpAddr> + Copy, port: u16) -> Vec<String> {
        let open: Vec<_> = (0..4).map(|_| self.connect(vip, port).expect("a reply")).collect();
        Vec::from_iter(open.into_iter().map(|(_, reply)| reply).collect::<BTreeSet<_>>())
    }

    /// Waits until `holder` serves, and checks the manual's two virtual servers.
    fn check(&self, holder: usize) -> Result<()> {
        for (vip, prefix) in [(IpAddr::from(VIP), "192.168.1."), (VIP6.into(), "fd00::")] {
            let source = format!("{prefix}{}", holder + 1);
            self.cluster.wait_for(&format!("a reply to {source}"), |_| {
                self.connect(vip, 80).ok().filter(|(_, reply)| reply.ends_with(&source))
            })?;
            assert_eq!(
                self.replies(vip, 80),
                [format!("rs1 80 {source}"), format!("rs2 80 {source}")]
            );
            let chosen = self.replies(vip, PORTS[0]).remove(0);
            for port in PORTS {
                let expected = format!("{} {port} {source}", &chosen[..3]);
                assert_eq!(self.ask_udp(vip, port).expect("a reply"), expected);
                assert_eq!(self.replies(vip, port), [expected]);
            }
            assert_eq!(
                self.connect(vip, OTHER_PORT).expect_err("no service").kind(),
                ErrorKind::ConnectionRefused
            );
        }
        // Both directors serve, whichever holds the VIP. The holder sees the client itself.
        let source = |director| if director == holder { 50 } else { holder + 1 };
        let expected = [0, 1]
            .map(|director| format!("ds{} 8080 192.168.1.{}", director + 1, source(director)));
        assert_eq!(self.replies(VIP, 8080), expected);
        Ok(())
    }

    /// Kills the holder's daemon and guard, which leaves its VIP and its services in the kernel.
    fn fail_over(&mut self) -> Result<usize> {
        let old = self.cluster.wait_for_holder("web")?;
        let observer = emulator::observe(&self.cluster.client, VIP.into())?;
        self.check(old)?;
        let (mut open, _) = self.connect(VIP, 80).expect("a reply");
        self.cluster.daemon(old)?.kill_tree()?;
        self.cluster.mark_down(old);
        self.check(1 - old)?;
        let broken = open.write_all(b"?").and_then(|()| open.read_exact(&mut [0]));
        assert_eq!(broken.expect_err("another source address").kind(), ErrorKind::ConnectionReset);
        let seen = observer.stop()?;
        assert_eq!(seen.duplicates(VIP.into(), Returns::Granted(&self.cluster.grants("web")?)), []);
        Ok(1 - old)
    }

    /// Removes the only real server that has source NAT, under an open connection.
    fn assert_last_server_drains(&self, holder: usize, global: &str) -> Result<()> {
        let with = |real_servers: &str| {
            format!(
                "[global]\n{global}\n{INSTANCE}[[virtual_server]]\naddress = \"192.168.1.100:80\"\n\
                 lb_kind = \"NAT\"\nlb_algo = \"rr\"\nreal_server = [{real_servers}]\n"
            )
        };
        let host = &self.cluster.nodes()[holder].host;
        let rules = || host.run("nft", &["list ruleset"]).ok();
        self.cluster.force(&with("{ address = \"192.168.1.9:80\", source_nat = true }"))?;
        until("only rs2", SOON, || rules().filter(|rules| !rules.contains("192.168.1.8")))?;
        let (mut open, _) = until("a reply", SOON, || self.connect(VIP, 80).ok())?;
        self.cluster.force(&with(""))?;
        until("its rule to go", SOON, || rules().filter(|rules| !rules.contains("masquerade")))?;
        // Long enough for a periodic pass, which could remove what the connection needs.
        let end = Instant::now() + Duration::from_secs(3);
        while Instant::now() < end {
            open.write_all(b"?").and_then(|()| open.read_exact(&mut [0])).expect("an echo");
        }
        Ok(())
    }

    fn assert_repair_and_cleanup(&self, holder: usize) -> Result<()> {
        let host = &self.cluster.nodes()[holder].host;
        host.run("nft", &["delete table inet leasehold-rules"])?;
        until("the rules to be restored", SOON, || {
            host.run("nft", &["list table inet leasehold-rules"]).ok()
        })?;
        self.cluster.apply("toml", INSTANCE)?;
        until("all tables to go", SOON, || {
            host.run("nft", &["list tables"]).ok().filter(|text| text.trim().is_empty())
        })
        .map(drop)
    }
}

fn own_real_servers(global: &str, forwarding: &str) -> String {
    format!(
        "[global]\n{global}\n[[virtual_server]]\naddress = \"192.168.1.100:8080\"\n{forwarding}\nlb_algo = \"rr\"\n\
         real_server = [{{ address = \"192.168.1.1:8080\" }}, {{ address = \"192.168.1.2:8080\" }}]\n"
    )
}

fn nftables_site() -> Result<OneNetworkCluster> {
    OneNetworkCluster::start(&own_real_servers("dataplane = \"nftables\"", "source_nat = true"))
}

#[test]
fn through_a_failover_with_nftables() -> Result<()> {
    let mut site = nftables_site()?;
    let holder = site.fail_over()?;
    site.assert_repair_and_cleanup(holder)
}

#[test]
fn through_a_failover_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(|| {
        let mut site = OneNetworkCluster::start(&own_real_servers("", "lb_kind = \"DR\""))?;
        let is_nat = |row: &&site::Row| row.0.ends_with(":8080") && row.1 == "Masq";
        site.cluster.wait_for("NAT to both directors", |this| {
            let table = site::table(this, this.holder("web")?).ok()?;
            (table.iter().filter(is_nat).count() == 2).then_some(())
        })?;
        let holder = site.fail_over()?;
        site.assert_repair_and_cleanup(holder)?;
        let sysctl = || {
            site.cluster.nodes()[holder].host.run("cat", &["/proc/sys/net/ipv4/vs/conntrack"]).ok()
        };
        until("the sysctl to be restored", SOON, || sysctl().filter(|value| value.trim() == "0"))
            .map(drop)
    })
}

#[test]
fn a_last_server_with_its_own_source_nat_drains_with_nftables() -> Result<()> {
    let site = nftables_site()?;
    site.assert_last_server_drains(site.cluster.settled("web")?, "dataplane = \"nftables\"")
}

#[test]
fn a_last_server_with_its_own_source_nat_drains_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(|| {
        let site = OneNetworkCluster::start("")?;
        site.assert_last_server_drains(site.cluster.settled("web")?, "")
    })
}

#[test]
fn nftables_counts_connections_across_changes() -> Result<()> {
    let site = nftables_site()?;
    let holder = site.cluster.settled("web")?;
    let _first = until("a reply", SOON, || site.connect(VIP, 80).ok())?;
    let _second = site.connect(VIP, PORTS[2]).expect("a reply");
    let host = &site.cluster.nodes()[holder].host;
    let table = || host.run("nft", &["--stateless", "list table inet leasehold"]);
    let old_table = table()?;
    site.cluster.apply("toml", &site.config.replace("\"rr\"", "\"sh\""))?;
    // A connection that begins while the table is being replaced is missing from the total.
    until("the new table", SOON, || table().ok().filter(|table| *table != old_table))?;
    site.ask_udp(VIP6.into(), PORTS[1]).expect("a reply");
    let total = |name| metric(host, &format!("leasehold_real_server_{name}"));
    until("the counts", SOON, || {
        (["connections_total", "active_connections", "inactive_connections"].map(total)
            == [3.0, 2.0, 1.0].map(Some))
        .then_some(())
    })?;
    let status = site.cluster.status(holder).expect("the status");
    assert_eq!(status["virtual_servers"].to_string().matches("\"active\":1").count(), 2);
    Ok(())
}
