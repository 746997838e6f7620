//! A director gets a VIP whose services it can't program. Clients must wait, and not be refused.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Host, Program, Result, find_binary};
use leasehold_tests::{Folder, wrap_nft};

const INSTANCE: &str = "VI_1";
const HANGS: &str = "exec sleep 20";
const FAILS: &str = "echo 'Error: Cannot allocate memory' >&2; exit 1";

/// Fewer than the client has ports.
const ATTEMPTS_MAX: usize = 20_000;

struct Site {
    cluster: Cluster,
    folder: Folder,
    config: String,
    services: [SocketAddr; 2],
    real_server: (Host, TcpListener),
}

impl Site {
    /// Three directors, ranked by their names. Once one is [broken](Self::break_nft), its `nft` runs
    /// the shell line `fault` in place of loading rules.
    fn start(fault: &str) -> Result<Site> {
        let folder = Folder::writable();
        let at = folder.display();
        let before = format!(
            "if [ -e {at}/$DIRECTOR.broken ]; then\n\
             case \"$*\" in *-f*) touch {at}/$DIRECTOR.hit; {fault} ;; esac\nfi"
        );
        let binary = wrap_nft(&folder, &before)?;
        let plan = Plan { binary, subnet6: Some("fd77::/64"), ..Plan::new(find_binary()?) };
        let cluster = Cluster::start(&plan)?;
        for node in cluster.nodes() {
            node.host.sysctl("net.ipv4.ip_forward", "1")?;
            node.host.sysctl("net.ipv6.conf.all.forwarding", "1")?;
        }
        let real = Host::new("rs1")?;
        let port = cluster.lan.attach(&real, "eth0", 21)?;
        let listener = real.enter(|| TcpListener::bind("[::]:80"))?.expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let services = ["192.168.1.100:80", "[fd77::100]:80"].map(|it| it.parse().expect("valid"));
        let mut config = format!(
            "global.dataplane = \"nftables\"\n[instance.{INSTANCE}]\nvirtual_router_id = 51\n\
             interface = \"eth0\"\nvirtual_ipaddress = [\"192.168.1.100/24\"]\n\
             virtual_ipaddress_excluded = [\"fd77::100/64\"]\n\
             director = {{ ds1.priority = 150, ds2.priority = 120, ds3.priority = 100 }}\n"
        );
        let addresses: [IpAddr; 2] = [port.v4.expect("IPv4").into(), port.v6.expect("IPv6").into()];
        for (service, address) in services.iter().zip(addresses) {
            config += &format!(
                "[[virtual_server]]\naddress = \"{service}\"\nsource_nat = true\n\
                 real_server = [\"{}\"]\n",
                SocketAddr::new(address, 80)
            );
        }
        cluster.apply("toml", &config)?;
        cluster.settled_on(INSTANCE, 0)?;
        let site = Site { cluster, folder, config, services, real_server: (real, listener) };
        site.wait_until_served().map(|()| site)
    }

    fn wait_until_served(&self) -> Result<()> {
        self.cluster.wait_for("the services", |_| (self.connect() == [None; 2]).then_some(()))
    }

    fn break_nft(&self, director: &str) {
        std::fs::write(self.folder.join(format!("{director}.broken")), "").expect("a file");
    }

    fn was_hit(&self, director: &str) -> bool {
        self.folder.join(format!("{director}.hit")).exists()
    }

    /// Connects to each service. Returns the errors.
    fn connect(&self) -> [Option<ErrorKind>; 2] {
        // Sleeps to pace the client, which would otherwise use up its attempts.
        std::thread::sleep(Duration::from_millis(1));
        while self.real_server.1.accept().is_ok() {}
        let connect = |to| TcpStream::connect_timeout(&to, Duration::from_millis(1)).err();
        let errors = self.cluster.client.enter(|| self.services.map(connect)).expect("a host");
        errors.map(|error| error.map(|error| error.kind()))
    }
}

/// Drains the first director. The second must be tried, and never bind the VIP.
fn the_vip_passes_the_second_director_by(site: &Site) -> Result<()> {
    let second = &site.cluster.nodes()[1];
    let monitor = Program::new("monitor", "ip").args(["monitor", "address"]).start(&second.host)?;
    let wait_for_monitor = |mark: &str| {
        site.cluster.wait_for("the monitor", |_| {
            second.host.ip(&format!("address replace {mark}/32 dev lo")).ok()?;
            monitor.output().iter().any(|line| line.contains(mark)).then_some(())
        })
    };
    wait_for_monitor("127.0.0.2")?;
    let is_over = AtomicBool::new(false);
    let count_refusals = || {
        let attempts = (0..ATTEMPTS_MAX).take_while(|_| !is_over.load(Ordering::Relaxed));
        let errors = attempts.flat_map(|_| site.connect()).flatten();
        errors.filter(|error| *error != ErrorKind::TimedOut).count()
    };
    let refusals = std::thread::scope(|scope| {
        let client = scope.spawn(count_refusals);
        let moved = site.cluster.cli(0, &["drain", "ds1"]).and_then(|_| {
            site.cluster.settled_on(INSTANCE, 2)?;
            site.wait_until_served()
        });
        is_over.store(true, Ordering::Relaxed);
        moved.map(|()| client.join().expect("it does not panic"))
    })?;
    site.cluster.daemon(1)?.wait_for_line("\"VI_1\" MASTER", SOON)?;
    assert!(site.was_hit("ds2"));
    assert_eq!(refusals, 0);
    wait_for_monitor("127.0.0.3")?;
    let changes = monitor.output().join("\n");
    assert!(!changes.contains("192.168.1.100") && !changes.contains("fd77::100"), "{changes}");
    Ok(())
}

#[test]
fn no_client_is_refused_by_a_director_whose_nft_hangs() -> Result<()> {
    let site = Site::start(HANGS)?;
    site.break_nft("ds2");
    // The leader moves nothing from a director that has not checked a change, for some seconds.
    let more = "[[virtual_server]]\naddress = \"192.168.1.100:81\"\nsource_nat = true\n\
                real_server = [\"192.168.1.21:81\"]\n";
    site.cluster.force(&(site.config.clone() + more))?;
    the_vip_passes_the_second_director_by(&site)
}

#[test]
fn no_client_is_refused_by_a_director_whose_nft_fails() -> Result<()> {
    let site = Site::start(FAILS)?;
    site.break_nft("ds2");
    the_vip_passes_the_second_director_by(&site)
}

#[test]
fn the_vip_is_bound_without_its_services_if_all_directors_fail_alike() -> Result<()> {
    let site = Site::start(FAILS)?;
    site.break_nft("ds2");
    site.break_nft("ds3");
    site.cluster.cli(0, &["drain", "ds1"])?;
    site.cluster.settled_on(INSTANCE, 1)?;
    assert!(site.was_hit("ds2") && site.was_hit("ds3"));
    Ok(())
}
