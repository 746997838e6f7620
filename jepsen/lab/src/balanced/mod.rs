//! Many open connections through a director that fails. Each lives, is told by an error, or hangs.

mod ends;
mod entries;
mod event;
mod layout;
mod rivals;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::ends::{COUNT_MAX, Clients, Counts, Fates, Load, Server, exchange, watch};
pub use self::event::Event;
use self::layout::{INSTANCE, Place};
pub use self::layout::{Layout, Method};
use crate::cluster::{Cluster, Fault, Plan, SOON};
use crate::{End, Host, LabError, Lan, Process, ReplyRun, Result, Signal, now_ns, until};

/// Each set of connections has its own client ports, so that it meets no entry of an earlier set.
const FIRST_PORTS: [u16; 5] = [2000, 14_500, 27_000, 39_500, 52_000];

/// Directors that prefer the first, a client, and the servers of a [`Layout`].
#[derive(Debug)]
pub struct Site {
    pub cluster: Cluster,
    pub layout: Layout,
    pub holder: usize,
    pub real_hosts: Vec<Host>,
    system: System,
    servers: Vec<Server>,
    sets: usize,
    observer: Host,
    back: Lan,
}

#[derive(Debug)]
enum System {
    Leasehold,
    Keepalived,
    /// Behind keepalived's VIP.
    Haproxy {
        _processes: Vec<Process>,
    },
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
    /// The age at the fault of the oldest connection that has not lived.
    pub fn oldest_lost(&self, fates: &Fates) -> Option<Duration> {
        fates.oldest_lost_ns.map(|at| Duration::from_nanos(self.fault_ns.saturating_sub(at)))
    }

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
        site.cluster.apply("toml", &site.layout.document())?;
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
        let has_tunnel = layout.services.iter().any(|(method, _)| *method == Method::Tunnel);
        let places = layout.services.iter().filter_map(|(method, _)| method.place());
        let mut hosts: BTreeMap<_, Vec<Host>> = BTreeMap::new();
        for place in BTreeSet::from_iter(places) {
            for nth in (place.first()..).take(layout.servers.into()) {
                let host = Host::new(&format!("{place:?}{nth}").to_lowercase())?;
                let lan = if place == Place::Behind { &back } else { &cluster.lan };
                lan.attach(&host, "eth0", nth)?;
                match place {
                    Place::Behind => {
                        host.ip(&format!("route add default via {}", layout.gateway()))
                            .map(drop)?;
                    }
                    Place::Near => {}
                    Place::WithVip => add_vip(&host, &layout, has_tunnel)?,
                }
                hosts.entry(place).or_default().push(host);
            }
        }
        let mut servers = Vec::new();
        for (service, (method, _)) in layout.services.iter().enumerate() {
            for (number, host) in
                method.place().map_or(&directors, |it| &hosts[&it]).iter().enumerate()
            {
                servers.push(Server::start(host, number, layout.address(service).port())?);
            }
        }
        let observer = Host::new("observer")?;
        cluster.lan.attach(&observer, "eth0", 51)?;
        Ok(Site {
            cluster,
            layout,
            holder: 0,
            system: System::Leasehold,
            real_hosts: hosts.into_values().flatten().collect(),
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
        if self.is_leasehold() {
            self.cluster.settled_on(INSTANCE, self.holder)?;
            self.cluster.wait_for_real_servers(self.holder, count)?;
        }
        let observer = self.cluster.lan.observe(&self.observer, &[self.layout.vip()])?;
        observer.wait_for(
            self.layout.vip(),
            Some(self.cluster.nodes()[self.holder].port.mac),
            SOON,
        )?;
        if matches!(self.system, System::Keepalived) { self.wait_for_ipvs(count) } else { Ok(()) }
    }

    pub fn is_leasehold(&self) -> bool {
        matches!(self.system, System::Leasehold)
    }

    pub fn holder_host(&self) -> &Host {
        &self.cluster.nodes()[self.holder].host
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
        self.holder_host().run("cat", &[&format!("/proc/{file}")])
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
        let inject = |site: &Site| {
            if fault == Fault::PowerLoss {
                // The daemon must not see the first of its two links go.
                site.cluster.daemon(site.holder)?.signal_tree(Signal::SIGSTOP);
                site.back.link_down(site.holder_host(), End::Bridge)?;
            }
            fault.inject(&site.cluster, INSTANCE, site.holder)
        };
        self.observe(inject, returns, clients)
    }

    fn observe(
        &mut self,
        inject: impl FnOnce(&Site) -> Result<()>,
        returns: bool,
        clients: &[Clients],
    ) -> Result<Failover> {
        let vip = self.layout.vip();
        let mac = self.cluster.nodes()[self.holder].port.mac;
        let observer = self.cluster.lan.observe(&self.observer, &[vip])?;
        observer.wait_for(vip, Some(mac), SOON)?;
        if clients.iter().any(|clients| clients.fates().total().told > 0) {
            return Err(LabError::Argument("a connection broke before the fault".to_owned()));
        }
        let fault_ns = now_ns();
        inject(self)?;
        let next = observer.wait_for_other(vip, mac, 2 * SOON)?.mac;
        clients.iter().try_for_each(Clients::stop_opening)?;
        let found = self.cluster.nodes().iter().position(|node| node.port.mac == next);
        self.holder = found.ok_or_else(|| LabError::Argument(format!("{next} is no director")))?;
        if returns {
            self.restart_first(Duration::from_secs(1))?;
            observer.wait_for(vip, Some(mac), 2 * SOON)?;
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
        exchange(&self.servers, clients)
    }
}

/// Prepares a real server for DR and TUN.
fn add_vip(host: &Host, layout: &Layout, has_tunnel: bool) -> Result<()> {
    host.sysctl("net.ipv4.conf.all.arp_ignore", "1")?;
    host.sysctl("net.ipv4.conf.all.arp_announce", "2")?;
    host.add_address("lo", &layout.vip().to_string())?;
    if has_tunnel {
        host.run("modprobe", &["ipip"])?;
        host.ip("link set tunl0 up")?;
        host.sysctl("net.ipv4.conf.all.rp_filter", "0")?;
        host.sysctl("net.ipv4.conf.tunl0.rp_filter", "0")?;
    }
    Ok(())
}
