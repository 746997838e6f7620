//! Three directors, each with its own subnet to one router, and a client behind that router.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Host, Process, Program, Result, Scratch, find_binary, until};

pub(crate) const VIPS: [&str; 2] = ["192.0.2.10", "2001:db8:ffff::10"];

/// The number of the client's subnet. The directors have subnets 1 to 3.
const CLIENTS: usize = 9;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Daemon {
    Bird,
    Frr,
}

pub(crate) struct RoutedCluster {
    pub(crate) cluster: Cluster,
    pub(crate) router: Host,
    pub(crate) client: Host,
    daemons: Vec<Process>,
    pub(crate) folder: Scratch,
}

/// The block of `docs/recipes/bgp.md` whose first line names `file`.
pub(crate) fn page(file: &str) -> String {
    let page = fs::read_to_string(leasehold_tests::root().join("docs/recipes/bgp.md"));
    let page = page.expect("the page");
    let mut blocks = page.split("```").filter_map(|block| Some(block.split_once('\n')?.1));
    let is_wanted = |block: &&str| block.lines().next().is_some_and(|line| line.ends_with(file));
    blocks.find(is_wanted).expect("a block for the file").to_owned()
}

pub(crate) fn vips() -> [IpAddr; 2] {
    VIPS.map(|vip| vip.parse().expect("an address"))
}

impl RoutedCluster {
    /// Builds the network, without routing daemons. The directors communicate on `eth0`.
    pub(crate) fn new(profile: &'static str) -> Result<RoutedCluster> {
        let cluster = Cluster::start(&Plan { profile, ..Plan::new(find_binary()?) })?;
        let (router, client) = (Host::new("router")?, Host::new("far")?);
        router.sysctl("net.ipv4.ip_forward", "1")?;
        router.sysctl("net.ipv6.conf.all.forwarding", "1")?;
        router.sysctl("net.ipv6.conf.default.accept_dad", "0")?;
        router.sysctl("net.ipv6.conf.default.keep_addr_on_down", "1")?;
        let directors = (1..).zip(cluster.nodes().iter().map(|node| &node.host));
        for (nth, host) in directors.chain([(CLIENTS, &client)]) {
            let (port, namespace) = (format!("port{nth}"), host.namespace());
            host.sysctl("net.ipv6.conf.default.accept_dad", "0")?;
            router.ip(&format!("link add {port} type veth peer name eth1 netns {namespace}"))?;
            for (end, interface, last) in [(&router, port.as_str(), 1), (host, "eth1", 2)] {
                end.add_address(interface, &format!("10.0.{nth}.{last}/24"))?;
                end.add_address(interface, &format!("2001:db8:{nth}::{last}/64"))?;
                end.ip(&format!("link set {interface} up"))?;
            }
            host.ip(&format!("route add default via 10.0.{nth}.1"))?;
            host.ip(&format!("route add default via 2001:db8:{nth}::1"))?;
        }
        Ok(RoutedCluster { cluster, router, client, daemons: Vec::new(), folder: Scratch::new()? })
    }

    pub(crate) fn host(&self, director: usize) -> &Host {
        &self.cluster.nodes()[director].host
    }

    /// Starts BIRD on the router, and `daemon` on each director. The directors use the
    /// configuration from `docs/recipes/bgp.md`, after `edit` has changed it.
    pub(crate) fn route(&mut self, daemon: Daemon, edit: fn(String) -> String) -> Result<()> {
        let router = bird(&self.router, &self.folder.join("router"), &router_config())?;
        self.daemons.push(router);
        for director in 0..3 {
            let nth = director + 1;
            let own = |file| {
                let text = edit(page(file)).replace("10.0.1.", &format!("10.0.{nth}."));
                text.replace("2001:db8:1:", &format!("2001:db8:{nth}:"))
            };
            let (host, folder) = (self.host(director), self.sockets(director));
            let started = match daemon {
                Daemon::Bird => vec![bird(host, &folder, &own("bird.conf"))?],
                Daemon::Frr => frr(host, &folder, &own("frr.conf"))?,
            };
            self.daemons.extend(started);
        }
        self.wait_for_sessions()
    }

    pub(crate) fn kill_routing(&self, director: usize) -> Result<()> {
        let is_there =
            |daemon: &&Process| daemon.host().namespace() == self.host(director).namespace();
        self.daemons.iter().filter(is_there).try_for_each(Process::kill_tree)
    }

    /// The directory of the sockets of a director's routing daemon.
    pub(crate) fn sockets(&self, director: usize) -> PathBuf {
        self.folder.join(self.host(director).namespace())
    }

    /// Waits until the router has BGP and BFD with every director, in both families.
    pub(crate) fn wait_for_sessions(&self) -> Result<()> {
        let socket = self.folder.join("router/bird.ctl").display().to_string();
        let count = |command, state| {
            let output = self.router.run("birdc", &["-s", &socket, command]).unwrap_or_default();
            output.split_whitespace().filter(|word| *word == state).count()
        };
        until("six sessions of BGP and of BFD", SOON * 2, || {
            let up = [count("show protocols", "Established"), count("show bfd sessions", "Up")];
            (up == [6, 6]).then_some(())
        })
    }

    /// Waits until the router sends both VIPs to one director that matches `wanted`. Returns that
    /// director.
    pub(crate) fn wait_for_routes(&self, wanted: impl Fn(usize) -> bool) -> Result<usize> {
        self.cluster.wait_for("the routes to lead to the holder", |_| {
            let leads = |to: &usize, vip| {
                let route = self.router.ip(&format!("route get {vip}")).unwrap_or_default();
                route.contains(&format!("dev port{} ", to + 1))
            };
            (0..3).find(|to| wanted(*to) && VIPS.iter().all(|vip| leads(to, vip)))
        })
    }

    /// Makes the router drop a director's BFD packets. With `None`, the router drops nothing.
    pub(crate) fn drop_bfd(&self, director: Option<usize>) -> Result<()> {
        let rule = director.map(|index| format!("iifname port{} udp dport 3784 drop;", index + 1));
        let rules = format!(
            "flush ruleset\ntable inet lab {{ chain input {{ type filter hook input priority 0; {} }}; }}\n",
            rule.unwrap_or_default()
        );
        self.router.feed("nft", &["-f", "-"], &rules).map(drop)
    }
}

fn router_config() -> String {
    let mut text = "router id 10.0.9.1;\nprotocol device {}\n\
         protocol kernel { ipv4 { export all; }; }\nprotocol kernel { ipv6 { export all; }; }\n\
         protocol bfd { interface \"port*\" { interval 100 ms; multiplier 3; }; }\n\
         template bgp director { local as 65000; bfd on; connect delay time 1; error wait time 1, 2; }\n"
        .to_owned();
    for nth in 1..=3 {
        for (family, address) in [(4, format!("10.0.{nth}.2")), (6, format!("2001:db8:{nth}::2"))] {
            text.push_str(&format!(
                "protocol bgp from director {{ neighbor {address} as 65001; \
                 ipv{family} {{ import all; export none; }}; }}\n"
            ));
        }
    }
    text
}

fn write(folder: &Path, name: &str, text: &str) -> PathBuf {
    fs::create_dir_all(folder).expect("a folder");
    fs::write(folder.join(name), text).expect("a file");
    folder.join(name)
}

fn bird(host: &Host, folder: &Path, config: &str) -> Result<Process> {
    let file = write(folder, "bird.conf", config);
    let program = Program::new("bird", "nice").args(["-n", "-15", "bird", "-f", "-c"]).arg(file);
    program.arg("-s").arg(folder.join("bird.ctl")).start(host)
}

fn frr(host: &Host, folder: &Path, config: &str) -> Result<Vec<Process>> {
    let file = write(folder, "frr.conf", config).display().to_string();
    let at = folder.display().to_string();
    host.run("chown", &["frr:frr", &at])?;
    let mut daemons = Vec::new();
    for name in ["zebra", "bfdd", "bgpd"] {
        let mut args = format!(
            "--config_file /dev/null --vty_port 0 --vty_socket {at} --pid_file {at}/{name}.pid \
             --socket {at}/zserv.api"
        );
        if name == "bfdd" {
            args.push_str(&format!(" --bfdctl {at}/bfdd.sock"));
        }
        let program =
            Program::new(name, "nice").args(["-n", "-15", &format!("/usr/lib/frr/{name}")]);
        daemons.push(program.args(args.split(' ')).start(host)?);
        until(name, SOON, || folder.join(format!("{name}.vty")).exists().then_some(()))?;
    }
    host.run("vtysh", &["--vty_socket", &at, "--inputfile", &file])?;
    Ok(daemons)
}
