//! Many open connections through a director that fails. Each lives, is told by an error, or hangs.

mod ends;
mod layout;

use std::fs;
use std::time::Duration;

pub use self::ends::{COUNT_MAX, Clients, Counts, Fates, Load, Server};
use self::layout::{FIRST_SERVER, INSTANCE};
pub use self::layout::{Layout, Method};
use crate::cluster::{Cluster, Fault, Pair, Plan, Router, SOON};
use crate::{End, Host, LabError, Lan, ReplyRun, Result, Signal, nanos, now_ns, until};

/// The time for which a new holder takes up the connections of `mh`.
pub const SLOPPY_FOR: Duration = Duration::from_secs(60);

/// After this time, the standbys' lists should have the connections.
pub const LISTED_WITHIN: Duration = Duration::from_secs(10);

/// The remaining connections hang if none has had an exchange or an error for this long.
const HANGS_AFTER: Duration = Duration::from_secs(10);

/// Each set of connections has its own client ports, so that it meets no entry of an earlier set.
const FIRST_PORTS: [u16; 5] = [2000, 14_500, 27_000, 39_500, 52_000];

/// Directors that prefer the first, a client, and the servers of a [`Layout`].
#[derive(Debug)]
pub struct Site {
    pub cluster: Cluster,
    pub layout: Layout,
    pub holder: usize,
    is_leasehold: bool,
    servers: Vec<Server>,
    sets: usize,
    observer: Host,
    back: Lan,
}

/// What an observer saw of a fault.
#[derive(Clone, Debug)]
pub struct Failover {
    pub fault_ns: u64,
    pub outage_ns: u64,
    /// When the last holder first answered for the VIP.
    pub takeover_ns: u64,
    runs: Vec<ReplyRun>,
}

impl Failover {
    /// The longest time from a takeover to an error. An error belongs to the latest change of holder.
    pub fn last_error(&self, fates: &Fates) -> Option<Duration> {
        let delay = |error_ns: &u64| {
            let change = self.runs.windows(2).rfind(|pair| pair[0].last_ns <= *error_ns);
            change.map_or(0, |pair| error_ns.saturating_sub(pair[1].first_ns))
        };
        fates.errors_ns.iter().map(delay).max().map(Duration::from_nanos)
    }
}

impl Site {
    pub fn leasehold(plan: &Plan, layout: Layout) -> Result<Site> {
        let subnet6 = layout.is_ipv6.then_some("fd77::/64");
        let cluster = Cluster::start(&Plan { subnet6, ..plan.clone() })?;
        let site = Site::around(cluster, plan.directors, layout)?;
        site.cluster.apply("toml", &site.layout.document(0))?;
        Ok(site)
    }

    /// keepalived with IPVS. For source NAT, it has the usual masquerade rule.
    pub fn keepalived(layout: Layout) -> Result<Site> {
        let routers = vec![Router { name: INSTANCE.to_owned(), vrid: 51, vip: layout.vip() }];
        let pair = Pair { version: 2, advert_int: 1.0, routers, logs: None };
        let mut site = Site::around(Cluster::pair_at_rest(pair)?, 2, layout)?;
        site.is_leasehold = false;
        for node in site.cluster.nodes() {
            let file = node.data_dir.join("keepalived.conf");
            fs::read_to_string(&file)
                .and_then(|config| fs::write(&file, site.layout.keepalived(&config)))
                .map_err(LabError::system(file.display().to_string()))?;
            for (address, ..) in site.layout.balanced().filter(|it| it.1 == Method::SourceNat) {
                node.host.sysctl("net.ipv4.vs.conntrack", "1")?;
                let table = format!(
                    "table ip operator {{ chain out {{ type nat hook postrouting priority srcnat; \
                     tcp dport {} masquerade; }}; }}",
                    address.port()
                );
                node.host.feed("nft", &["-f", "-"], &table)?;
            }
        }
        (0..2).try_for_each(|index| site.cluster.launch_again(index))?;
        Ok(site)
    }

    fn around(cluster: Cluster, directors: usize, layout: Layout) -> Result<Site> {
        let back = Lan::new("back", "10.9.0.0/24", layout.is_ipv6.then_some("fd09::/64"))?;
        let directors =
            Vec::from_iter(cluster.nodes()[..directors].iter().map(|it| it.host.clone()));
        for (nth, host) in (1..).zip(&directors) {
            back.attach(host, "eth1", nth)?;
            host.sysctl("net.ipv4.ip_forward", "1")?;
            host.sysctl("net.ipv6.conf.all.forwarding", "1")?;
        }
        let has = |wanted| layout.services.iter().any(|(method, _)| *method == wanted);
        let mut behind = Vec::new();
        let mut beside = Vec::new();
        for nth in (FIRST_SERVER..).take(layout.servers.into()) {
            let host = Host::new(&format!("behind{nth}"))?;
            back.attach(&host, "eth0", nth)?;
            host.ip(&format!("route add default via {}", layout.gateway()))?;
            behind.push(host);
            if has(Method::Direct) || has(Method::Tunnel) {
                beside.push(direct_server(&cluster.lan, &layout, nth, has(Method::Tunnel))?);
            }
        }
        let mut servers = Vec::new();
        for (service, (method, _)) in layout.services.iter().enumerate() {
            let hosts = match method {
                Method::Local => &directors,
                Method::Nat | Method::SourceNat => &behind,
                Method::Direct | Method::Tunnel => &beside,
            };
            for (number, host) in hosts.iter().enumerate() {
                servers.push(Server::start(host, number, layout.address(service).port())?);
            }
        }
        let observer = Host::new("observer")?;
        cluster.lan.attach(&observer, "eth0", 51)?;
        Ok(Site {
            cluster,
            layout,
            holder: 0,
            is_leasehold: true,
            servers,
            sets: 0,
            observer,
            back,
        })
    }

    /// Starts the first director again if it is down, and waits until the holder serves.
    pub fn settle(&mut self) -> Result<()> {
        if !self.cluster.is_up(0) {
            self.restart_first(Duration::ZERO)?;
        }
        let count = self.layout.balanced().count() * usize::from(self.layout.servers);
        if self.is_leasehold {
            self.cluster.settled_on(INSTANCE, self.holder)?;
            self.cluster.wait_for_real_servers(self.holder, count)?;
        }
        let observer = self.cluster.lan.observe(&self.observer, &[self.layout.vip()])?;
        observer.wait_for(
            self.layout.vip(),
            Some(self.cluster.nodes()[self.holder].port.mac),
            SOON,
        )?;
        if self.is_leasehold { Ok(()) } else { self.wait_for_ipvs(count) }
    }

    /// Waits until the first director has ended, and starts it again after `pause`.
    pub fn restart_first(&mut self, pause: Duration) -> Result<()> {
        let daemon = self.cluster.daemon(0)?;
        until("the first director's processes to end", SOON, || {
            daemon.tree().is_empty().then_some(())
        })?;
        std::thread::sleep(pause);
        self.cluster.mark_down(0);
        self.holder = 0;
        self.cluster.launch_again(0)
    }

    /// Waits until the holder's IPVS table has `count` real servers.
    fn wait_for_ipvs(&self, count: usize) -> Result<()> {
        let is_right = |table: &Result<String>| {
            table.as_ref().is_ok_and(|table| table.matches("->").count() == count + 1)
        };
        self.cluster.eventually("the real servers", || self.read("net/ip_vs"), is_right)?.map(drop)
    }

    /// A file below the holder's `/proc`.
    pub fn read(&self, file: &str) -> Result<String> {
        self.cluster.nodes()[self.holder].host.run("cat", &[&format!("/proc/{file}")])
    }

    /// Removes the first real server of each service from IPVS, and adds it again as the last.
    pub fn remove_and_add_server(&mut self) -> Result<()> {
        self.settle()?;
        for left_out in [1, 0] {
            self.cluster.apply("toml", &self.layout.document(left_out))?;
            let each = usize::from(self.layout.servers) - left_out;
            self.wait_for_ipvs(self.layout.balanced().count() * each)?;
        }
        Ok(())
    }

    /// The first of 12,500 client ports that the last four calls have not given.
    pub fn next_ports(&mut self) -> u16 {
        self.sets += 1;
        FIRST_PORTS[self.sets % FIRST_PORTS.len()]
    }

    /// Settles, ends the earlier connections, and opens each service's `load`, by its index.
    pub fn open(&mut self, load: impl Fn(usize) -> Load) -> Result<Vec<Clients>> {
        self.servers.iter().try_for_each(Server::close_all)?;
        self.settle()?;
        let first_port = self.next_ports();
        let start = |nth| {
            Clients::start(&self.cluster.client, self.layout.address(nth), first_port, load(nth))
        };
        let all: Vec<Clients> =
            (0..self.layout.services.len()).map(start).collect::<Result<_>>()?;
        all.iter().try_for_each(Clients::wait_until_open).map(|()| all)
    }

    /// Injects `fault` into the holder, and waits for the takeover. With `returns`, the holder must be
    /// the first director; it starts again a second after its end, and takes the VIP back.
    pub fn fail(&mut self, fault: Fault, returns: bool, clients: &[Clients]) -> Result<Failover> {
        let vip = self.layout.vip();
        let former = self.holder;
        let mac = self.cluster.nodes()[former].port.mac;
        let observer = self.cluster.lan.observe(&self.observer, &[vip])?;
        observer.wait_for(vip, Some(mac), SOON)?;
        if clients.iter().any(|clients| clients.fates().total().told > 0) {
            return Err(LabError::Argument("a connection broke before the fault".to_owned()));
        }
        let fault_ns = now_ns();
        if fault == Fault::PowerLoss {
            // The daemon must not see the first of its two links go.
            self.cluster.daemon(former)?.signal_tree(Signal::SIGSTOP);
            self.back.link_down(&self.cluster.nodes()[former].host, End::Bridge)?;
        }
        fault.inject(&self.cluster, INSTANCE, former)?;
        clients.iter().try_for_each(Clients::stop_opening)?;
        let next = observer.wait_for_other(vip, mac, SOON)?.mac;
        let found = self.cluster.nodes().iter().position(|node| node.port.mac == next);
        self.holder = found.ok_or_else(|| LabError::Argument(format!("{next} is no director")))?;
        if returns {
            self.restart_first(Duration::from_secs(1))?;
            observer.wait_for(vip, Some(mac), SOON)?;
        }
        let seen = observer.stop()?;
        let runs = seen.reply_runs(vip);
        let outage_ns = seen.outage(vip, fault_ns).map_or(0, |outage| outage.length_ns);
        let takeover_ns = runs.last().map_or(fault_ns, |run| run.first_ns);
        Ok(Failover { fault_ns, outage_ns, takeover_ns, runs })
    }

    /// After `quiet`, the servers reply and the idle clients send. Returns each service's fates.
    pub fn exchange(&self, quiet: Duration, clients: &[Clients]) -> Result<Vec<Fates>> {
        std::thread::sleep(quiet);
        self.servers.iter().try_for_each(Server::reply)?;
        clients.iter().try_for_each(Clients::send)?;
        Ok(watch(clients, HANGS_AFTER))
    }

    /// Sends `count` stray ACKs to a service. Returns how many have made an entry in the holder's IPVS.
    pub fn flood(&mut self, service: usize, count: u16) -> Result<usize> {
        let first_port = self.next_ports();
        ends::send_acks(&self.cluster.client, self.layout.address(service), first_port, count)?;
        let port = |line: &str| u16::from_str_radix(line.split_whitespace().nth(2)?, 16).ok();
        let table = self.read("net/ip_vs_conn")?;
        let ports = table.lines().filter_map(port);
        Ok(ports.filter(|port| (first_port..first_port + count).contains(port)).count())
    }
}

/// Each service's fates, as soon as no connection hangs, or when none has changed for `limit`.
pub fn watch(clients: &[Clients], limit: Duration) -> Vec<Fates> {
    let mut hung_before = 0;
    let mut end_ns = 0;
    loop {
        let all = Vec::from_iter(clients.iter().map(Clients::fates));
        let hung: usize = all.iter().map(|fates| fates.total().hung()).sum();
        if std::mem::replace(&mut hung_before, hung) != hung {
            end_ns = now_ns() + nanos(limit);
        }
        if hung == 0 || now_ns() >= end_ns {
            return all;
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// A real server for DR and TUN, on the clients' network.
fn direct_server(lan: &Lan, layout: &Layout, nth: u16, has_tunnel: bool) -> Result<Host> {
    let host = Host::new(&format!("beside{nth}"))?;
    lan.attach(&host, "eth0", nth)?;
    host.sysctl("net.ipv4.conf.all.arp_ignore", "1")?;
    host.sysctl("net.ipv4.conf.all.arp_announce", "2")?;
    host.add_address("lo", &layout.vip().to_string())?;
    if has_tunnel {
        host.run("modprobe", &["ipip"])?;
        host.ip("link set tunl0 up")?;
        host.sysctl("net.ipv4.conf.all.rp_filter", "0")?;
        host.sysctl("net.ipv4.conf.tunl0.rp_filter", "0")?;
    }
    Ok(host)
}
