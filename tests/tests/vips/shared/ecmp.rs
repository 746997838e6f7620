//! Connections survive while directors come and go: IPVS, BIRD, and a router with ECMP.
//!
//! `SHARED_DOWNLOADS` and `SHARED_RATE` (new connections a second) set the load.
#![expect(clippy::print_stdout, reason = "the figures are for whoever asks to see them")]

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::Cluster;
use leasehold_lab::site::{LATER, Mode, RealServer, plan};
use leasehold_lab::vm::with_module;
use leasehold_lab::{Host, Lan, Process, Program, Result, Scratch, Signal, until};

use super::load::{LONG, Load, SHORT, StopOnDrop};
use super::{ALL, VIP, instance};

const ROUTER: &str = "192.168.1.50";
const REAL: [u16; 3] = [11, 12, 13];

/// The director that leaves and returns.
const VICTIM: usize = 1;

/// How long the load continues after the routes have changed. A server cannot keep sending this
/// long without an acknowledgement, so the test notices if the directors drop a download.
const WATCHED: Duration = Duration::from_secs(4);

/// Each client thread opens ten connections a second.
const VISIT_EVERY: Duration = Duration::from_millis(100);

const BFD: &str =
    "protocol device {}\nprotocol bfd { interface \"eth0\" { interval 500 ms; multiplier 6; }; }\n";
const BGP: &str = "bfd on; connect delay time 1; connect retry time 1; error wait time 1, 2;";

/// The cluster's client host acts as the router. The directors and real servers are on one side of
/// it, and `client` is on the other.
struct EcmpCluster {
    cluster: Cluster,
    client: Host,
    real: Vec<Host>,
    _birds: Vec<Process>,
    _far: Lan,
    _files: Scratch,
}

impl EcmpCluster {
    fn start() -> Result<Self> {
        let cluster = Cluster::start(&plan("192.168.1.0/24", "eth0")?)?;
        let (router, client) = (&cluster.client, Host::new("far")?);
        let far = Lan::new("far", "10.9.0.0/24", None)?;
        far.attach(router, "eth1", 1)?;
        far.attach(&client, "eth0", 2)?;
        client.ip("route add default via 10.9.0.1")?;
        router.sysctl("net.ipv4.ip_forward", "1")?;
        router.sysctl("net.ipv4.fib_multipath_hash_policy", "1")?;
        // A real router has a blackhole route for the prefix that it announces. The emulated
        // machine may stall until all leases end. With this route, connections then wait and are
        // not refused.
        router.ip("route add blackhole 192.0.2.0/24")?;
        let mut real = Vec::new();
        for nth in REAL {
            // Keep only the host and drop its nginx, because the load runs its own servers.
            let RealServer { host, .. } =
                RealServer::start(&cluster.lan, &format!("rs{nth}"), nth, VIP, Mode::Direct)?;
            host.ip(&format!("route add default via {ROUTER}"))?;
            real.push(host);
        }
        let (files, mut birds) = (Scratch::new()?, Vec::new());
        let mut of_router = format!(
            "router id {ROUTER};\n{BFD}protocol kernel {{ merge paths on; ipv4 {{ export all; }}; }}\n"
        );
        for node in cluster.nodes() {
            let own = node.port.v4.expect("directors have IPv4");
            node.host.ip(&format!("route add default via {ROUTER}"))?;
            node.host.run("modprobe", &["dummy"])?;
            node.host.ip("link add vips0 up type dummy")?;
            of_router += &format!(
                "protocol bgp {{ local as 65000; neighbor {own} as 65001; {BGP}\n\
                 ipv4 {{ import all; export none; }}; }}\n"
            );
            let config = format!(
                "router id {own};\n{BFD}protocol direct {{ ipv4; interface \"vips0\"; }}\n\
                 protocol bgp {{ local as 65001; neighbor {ROUTER} as 65000; {BGP}\n\
                 ipv4 {{ import none; export all; }}; }}\n"
            );
            birds.push(bird(&node.host, &files, &config)?);
        }
        birds.push(bird(router, &files, &of_router)?);
        Ok(Self { cluster, client, real, _birds: birds, _far: far, _files: files })
    }

    /// Waits until the router sends the VIP's traffic to these directors.
    fn wait_for_routes(&self, wanted: &[usize]) -> Result<()> {
        let cluster = &self.cluster;
        cluster.wait_longer_for(&format!("routes to the directors {wanted:?}"), LATER, || {
            // Sleeps so that the load gets the machine's only processor.
            std::thread::sleep(Duration::from_millis(500));
            let route = cluster.client.ip(&format!("route show {VIP}")).ok()?;
            let is_hop = |index: &usize| route.contains(&format!("via 192.168.1.{} ", index + 1));
            ALL.into_iter().filter(is_hop).eq(wanted.iter().copied()).then_some(())
        })
    }

    fn victim(&self) -> &Host {
        &self.cluster.nodes()[VICTIM].host
    }

    fn is_sloppy(&self) -> Result<bool> {
        Ok(self.victim().run("cat", &["/proc/sys/net/ipv4/vs/sloppy_tcp"])?.trim() == "1")
    }

    /// Asserts that every director forwards some of the downloads.
    fn assert_spread(&self) -> Result<()> {
        for node in self.cluster.nodes() {
            let connections = node.host.run("cat", &["/proc/net/ip_vs_conn"])?;
            let is_download = |line: &&str| line.contains(" 0050 ") && line.contains("ESTABLISHED");
            let count = connections.lines().filter(is_download).count();
            println!("{} forwards {count} downloads", node.name);
            assert_ne!(count, 0);
        }
        Ok(())
    }

    /// Runs `act` and waits for the routes to change. Asserts that no connection fails during that
    /// time or for [`WATCHED`] afterwards.
    fn stage(
        &mut self,
        load: &Load,
        (what, routes): (&str, &[usize]),
        act: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let begun = Instant::now();
        act(self)?;
        self.wait_for_routes(routes)?;
        let (routed, then) = (begun.elapsed(), Instant::now() + WATCHED);
        until("every connection to go on", LATER, || load.has_passed(then).then_some(()))?;
        let stats = load.take();
        println!(
            "{what:<22} routes after {:>5} ms; downloads: {} broken, longest gap {:>5} ms; new: \
             {:.0}/s, {} failed, slowest {:>5} ms",
            routed.as_millis(),
            stats.broken,
            stats.gap.as_millis(),
            stats.opened as f64 / stats.since.unwrap_or(begun).elapsed().as_secs_f64(),
            stats.failed.len(),
            stats.slowest.as_millis(),
        );
        assert!(
            stats.opened > 0 && stats.broken == 0 && stats.failed.is_empty(),
            "{what}: {stats:?}"
        );
        Ok(())
    }

    fn restart(&mut self) -> Result<()> {
        self.cluster.mark_down(VICTIM);
        self.cluster.launch_again(VICTIM)
    }

    fn stages(&mut self, load: &Load) -> Result<()> {
        let (others, cli) =
            (&[0, 2][..], |site: &Self, verb| site.cluster.cli(0, &[verb, "ds2"]).map(drop));
        self.stage(load, ("nothing", &ALL), |_| Ok(()))?;
        self.assert_spread()?;
        self.stage(load, ("drain", others), |site| cli(site, "drain"))?;
        until("sloppy_tcp to be off", LATER, || (!self.is_sloppy().ok()?).then_some(()))?;
        self.stage(load, ("undrain", &ALL), |site| cli(site, "undrain"))?;
        self.stage(load, ("kill -9 of the daemon", others), |site| {
            site.cluster.daemon(VICTIM)?.kill(Signal::SIGKILL)
        })?;
        until("the guard to end sloppy_tcp", LATER, || (!self.is_sloppy().ok()?).then_some(()))?;
        self.stage(load, ("start", &ALL), Self::restart)?;
        self.stage(load, ("kill -9 of all", others), |site| {
            site.cluster.daemon(VICTIM)?.kill_tree()
        })?;
        self.stage(load, ("start", &ALL), Self::restart)?;
        self.stage(load, ("link cut", others), |site| site.cluster.lan.isolate(site.victim()))?;
        self.stage(load, ("link back", &ALL), |site| site.cluster.lan.heal_all())
    }
}

fn bird(host: &Host, files: &Scratch, config: &str) -> Result<Process> {
    let file = files.join(format!("{}.conf", host.label()));
    std::fs::write(&file, config).expect("a scratch file");
    // Run BIRD at high priority. Otherwise a starting daemon could occupy the only processor until
    // the BFD sessions time out.
    let program = Program::new(&format!("bird in {}", host.label()), "nice");
    let program = program.args(["-n", "-20", "bird", "-f", "-c"]).arg(&file);
    program.arg("-s").arg(file.with_extension("socket")).start(host)
}

fn config() -> String {
    let server = |port| {
        let real = REAL.map(|nth| format!("{{ address = \"192.168.1.{nth}:{port}\" }}")).join(", ");
        format!(
            "[[virtual_server]]\naddress = \"{VIP}:{port}\"\nlb_algo = \"mh\"\nlb_kind = \"DR\"\n\
             flags = [\"mh-port\", \"mh-fallback\"]\nreal_server = [{real}]\n"
        )
    };
    instance("vips0", true) + &server(LONG) + &server(SHORT)
}

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

#[test]
fn with_ipvs_no_connection_breaks_when_a_director_leaves_or_returns() -> Result<()> {
    with_module("ip_vs", || {
        let mut site = EcmpCluster::start()?;
        site.cluster.apply("toml", &config())?;
        site.wait_for_routes(&ALL)?;
        let (downloads, rate) = (setting("SHARED_DOWNLOADS", 36), setting("SHARED_RATE", 20));
        println!("{downloads} downloads, {rate} new connections a second");
        let (client, real) = (&site.client.clone(), site.real.clone());
        let (load, vip) = (&Load::default(), VIP.parse::<Ipv4Addr>().expect("an address"));
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(load);
            for host in &real {
                scope.spawn(|| host.enter(|| load.serve()));
                until("a real server to listen", LATER, || {
                    host.run("ss", &["-Hltn"]).ok()?.contains(&format!(":{SHORT} ")).then_some(())
                })?;
            }
            scope.spawn(move || client.enter(|| load.download(vip, downloads)));
            let begun = Instant::now();
            until("every download to begin", LATER, || load.has_passed(begun).then_some(()))?;
            for _ in 0..rate.div_ceil(10) {
                scope.spawn(move || client.enter(|| load.visit(vip, VISIT_EVERY)));
            }
            site.stages(load)
        })
    })
}
