//! One balancer with its clients and two real servers.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::load::{self, Clients, Pace, Server, Work};
use leasehold_lab::{Host, LabError, Lan, Process, Result, until};

use super::Balancer;
use crate::bench::start_haproxy;
use crate::workload::pool::failed;

pub(super) const INSTANCE: &str = "VI_1";
const PORT: u16 = 80;

/// The hosts' numbers on their networks.
const CLIENT: u16 = 50;
const REAL_SERVERS: [u16; 2] = [11, 12];
const VIP: u16 = 100;
const GATEWAY: u16 = 254;

pub(super) struct Site {
    pub(super) balancer: Balancer,
    pub(super) service: SocketAddr,
    pub(super) real_servers: Vec<(SocketAddr, Server)>,
    /// Whether the clients, the servers and HAProxy share one CPU.
    is_pinned: bool,
    front: Front,
    /// With NAT, the real servers' network.
    _back: Option<Lan>,
}

/// The clients' network, with the client and the balancer's hosts.
enum Front {
    Leasehold(Box<Cluster>),
    Haproxy { process: Box<Process>, lan: Box<Lan>, client: Host },
}

/// Numbers the hosts of one network, in one family.
#[derive(Clone, Copy)]
struct Network {
    is_back: bool,
    is_ipv6: bool,
}

impl Network {
    fn host(self, nth: u16) -> IpAddr {
        match (self.is_ipv6, self.is_back) {
            (false, false) => [192, 168, 1, nth as u8].into(),
            (false, true) => [10, 9, 0, nth as u8].into(),
            (true, false) => Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, nth).into(),
            (true, true) => Ipv6Addr::new(0xfd09, 0, 0, 0, 0, 0, 0, nth).into(),
        }
    }

    fn with_prefix(self, nth: u16) -> String {
        format!("{}/{}", self.host(nth), if self.is_ipv6 { 64 } else { 24 })
    }

    fn route_through(self, nth: u16, host: &Host) -> Result<()> {
        host.ip(&format!("route add default via {}", self.host(nth))).map(drop)
    }
}

impl Site {
    /// Returns once the balancer serves. A site that `is_pinned` has two directors, and no third voter.
    pub(super) fn start(
        binary: &Path,
        balancer: Balancer,
        is_ipv6: bool,
        is_pinned: bool,
    ) -> Result<Site> {
        let outer = Network { is_back: false, is_ipv6 };
        let inner = Network { is_back: balancer == Balancer::Nat, is_ipv6 };
        let service = SocketAddr::new(outer.host(VIP), PORT);
        let addresses = REAL_SERVERS.map(|nth| SocketAddr::new(inner.host(nth), PORT));
        let subnet6 = is_ipv6.then_some("fd77::/64");
        let plan = Plan { subnet6, ..Plan::as_shipped(binary.to_owned()) };
        let front = if balancer == Balancer::Haproxy {
            let lan = Lan::new("service", plan.subnet, subnet6)?;
            let client = Host::new("client")?;
            let host = Host::new("rival")?;
            lan.attach(&client, "eth0", CLIENT)?;
            lan.attach(&host, "eth0", VIP)?;
            let process = start_haproxy(&host, &haproxy_config(service, addresses))?;
            is_pinned.then(|| load::pin(process.pid())).transpose()?;
            Front::Haproxy { process: Box::new(process), lan: Box::new(lan), client }
        } else {
            let directors = if is_pinned { 2 } else { plan.directors };
            Front::Leasehold(Box::new(Cluster::start(&Plan { directors, ..plan })?))
        };
        let back =
            inner.is_back.then(|| Lan::new("back", "10.9.0.0/24", is_ipv6.then_some("fd09::/64")));
        let back = back.transpose()?;
        let (lan, client, hosts) = front.parts();
        load::add_client_addresses(client)?;
        for lan in back.iter().chain([lan]) {
            // A bridge only plays a switch. The setting is missing without the module br_netfilter.
            for tables in ["iptables", "ip6tables"] {
                drop(lan.bridge().sysctl(&format!("net.bridge.bridge-nf-call-{tables}"), "0"));
            }
        }
        for (nth, host) in (1..).zip(hosts) {
            back.as_ref().map(|back| back.attach(host, "eth1", nth)).transpose()?;
            outer.route_through(CLIENT, host)?;
            host.sysctl("net.ipv4.ip_forward", "1")?;
            host.sysctl("net.ipv6.conf.all.forwarding", "1")?;
        }
        let mut real_servers = Vec::new();
        for (nth, address) in REAL_SERVERS.into_iter().zip(addresses) {
            let host = Host::new(&format!("rs{nth}"))?;
            back.as_ref().unwrap_or(lan).attach(&host, "eth0", nth)?;
            inner.route_through(if inner.is_back { GATEWAY } else { CLIENT }, &host)?;
            real_servers.push((address, Server::start(&host, PORT, is_pinned)?));
        }
        if let Front::Leasehold(cluster) = &front {
            cluster.apply("toml", &leasehold_config(balancer, [outer, inner], addresses))?;
            cluster.settled_on(INSTANCE, 0)?;
            cluster.wait_for_real_servers(0, addresses.len())?;
        }
        let site = Site { balancer, service, real_servers, is_pinned, front, _back: back };
        until("a reply through the balancer", SOON, || site.is_served().then_some(()))?;
        Ok(site)
    }

    /// Switches `keep_connections` off.
    pub(super) fn stop_copying(&self) -> Result<()> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        let text = cluster.cli(0, &["export"])?;
        let off =
            text.replace("[[virtual_server]]\n", "[[virtual_server]]\nkeep_connections = false\n");
        cluster.apply("toml", &off).map(drop)
    }

    fn is_served(&self) -> bool {
        let connect = || TcpStream::connect_timeout(&self.service, Duration::from_secs(1));
        // HAProxy starts before the real servers.
        let is_all_up = |process: &Process| {
            let count = |text| process.output().iter().filter(|line| line.contains(text)).count();
            count(" is DOWN") == count(" is UP")
        };
        self.client().enter(connect).is_ok_and(|stream| stream.is_ok())
            && self.process().is_ok_and(is_all_up)
    }

    pub(super) fn clients(&self, to: SocketAddr, work: Work, pace: Pace) -> Result<Clients> {
        Clients::start(self.client(), load::Plan { to, work, pace, is_pinned: self.is_pinned })
    }

    pub(super) fn client(&self) -> &Host {
        self.front.parts().1
    }

    /// `None` for HAProxy.
    pub(super) fn cluster(&self) -> Option<&Cluster> {
        if let Front::Leasehold(cluster) = &self.front { Some(cluster) } else { None }
    }

    /// HAProxy, or the daemon of the preferred director.
    pub(super) fn process(&self) -> Result<&Process> {
        match &self.front {
            Front::Leasehold(cluster) => cluster.daemon(0),
            Front::Haproxy { process, .. } => Ok(process),
        }
    }

    /// The epoch of the lease, which changes with each move.
    pub(super) fn epoch(&self) -> Result<Option<u64>> {
        let read = |cluster: &Cluster| cluster.instance(INSTANCE)?["epoch"].as_u64();
        self.cluster().map(|cluster| cluster.wait_for("the epoch", read)).transpose()
    }

    /// How often HAProxy, or any director, has logged that a real server is down.
    pub(super) fn taken_out(&self) -> Result<usize> {
        let count = |process: &Process, text| {
            process.output().iter().filter(|line| line.contains(text)).count()
        };
        match &self.front {
            Front::Leasehold(cluster) => (0..cluster.nodes().len())
                .map(|index| Ok(count(cluster.daemon(index)?, " is down: ")))
                .sum(),
            Front::Haproxy { process, .. } => Ok(count(process, " is DOWN")),
        }
    }

    /// The sysctl `nf_conntrack_NAME` on the host of [`process`](Self::process).
    pub(super) fn conntrack(&self, name: &str) -> Result<u64> {
        let path = format!("/proc/sys/net/netfilter/nf_conntrack_{name}");
        let text = self.process()?.host().enter(|| std::fs::read_to_string(&path))?;
        let number = text.map_err(failed("reading a sysctl of conntrack"))?.trim().parse();
        number.map_err(|error| LabError::Argument(format!("{path}: {error}")))
    }
}

impl Front {
    /// The network, the client and the balancer's hosts.
    fn parts(&self) -> (&Lan, &Host, Vec<&Host>) {
        match self {
            Front::Leasehold(cluster) => {
                (&cluster.lan, &cluster.client, cluster.nodes().iter().map(|it| &it.host).collect())
            }
            Front::Haproxy { process, lan, client } => (lan, client, vec![process.host()]),
        }
    }
}

fn leasehold_config(
    balancer: Balancer,
    [outer, inner]: [Network; 2],
    real: [SocketAddr; 2],
) -> String {
    let numbers = VIP..VIP + if balancer == Balancer::FourVips { 4 } else { 1 };
    let mut vips = Vec::from_iter(numbers.clone().map(|nth| outer.with_prefix(nth)));
    vips.extend(inner.is_back.then(|| format!("{} dev eth1", inner.with_prefix(GATEWAY))));
    let source_nat = match balancer {
        Balancer::Nat | Balancer::Haproxy => "false".to_owned(),
        Balancer::FourVips => {
            format!("{:?}", Vec::from_iter(numbers.map(|nth| outer.host(nth).to_string())))
        }
        Balancer::Readme => "\"vip\"".to_owned(),
    };
    format!(
        "[instance.{INSTANCE}]\nvirtual_router_id = 51\ninterface = \"eth0\"\n\
         virtual_ipaddress = {vips:?}\ndirector.ds1.priority = 150\n\
         [[virtual_server]]\naddress = \"{}\"\nlb_algo = \"wrr\"\nsource_nat = {source_nat}\n\
         check = \"tcp\"\nreal_server = {:?}\n",
        SocketAddr::new(outer.host(VIP), PORT),
        real.map(|address| address.to_string())
    )
}

/// The timeouts are those of Debian's haproxy.cfg.
fn haproxy_config(service: SocketAddr, [first, second]: [SocketAddr; 2]) -> String {
    format!(
        "global\nnbthread 1\nmaxconn 9000\ndefaults\nmode tcp\ntimeout connect 5s\n\
         timeout client 50s\ntimeout server 50s\nlisten web\nbind {service}\nbalance roundrobin\n\
         server first {first} check\nserver second {second} check\n"
    )
}
