//! One balancer with its own client, real servers and networks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::site::profile;
use leasehold_lab::{Host, Lan, Process, Result, until};

use super::Balancer;
use crate::bench::start_haproxy;
use crate::history::RealServerFault::{self, GracefulStop, PowerLoss, Restart, Stop};
use crate::history::RealServerTrial;
use crate::workload::pool::server::Server;
use crate::workload::pool::{Check, Pool, Replies, Schedule, Service, address_on, clients};

const FAULTS: [RealServerFault; 4] = [Stop, Restart, GracefulStop, PowerLoss];
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const VIP6: IpAddr = IpAddr::V6(Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, 0x100));

pub(super) struct Site {
    pool: Pool,
    servers: Vec<[Server; 2]>,
    _keepalived: Option<Keepalived>,
    _haproxy: Option<Process>,
    /// With NAT, the real servers' network.
    back: Option<Lan>,
    front: Front,
}

/// The clients' network, with the client and the balancer's host.
enum Front {
    Leasehold(Box<Cluster>),
    Rival { lan: Lan, client: Host, host: Host },
}

impl Front {
    fn start(binary: &Path, balancer: Balancer) -> Result<Front> {
        if balancer.is_leasehold() {
            let subnet6 = (balancer == Balancer::NftablesIpv6).then_some("fd77::/64");
            let plan =
                Plan { directors: 1, profile: profile(), subnet6, ..Plan::new(binary.to_owned()) };
            return Ok(Front::Leasehold(Box::new(Cluster::start(&plan)?)));
        }
        let lan = Lan::new("service", "192.168.1.0/24", None)?;
        let client = Host::new("client")?;
        let host = Host::new("rival")?;
        lan.attach(&client, "eth0", 50)?;
        lan.attach(&host, "eth0", 1)?;
        host.add_address("eth0", &format!("{VIP}/24"))?;
        Ok(Front::Rival { lan, client, host })
    }

    /// The network, the client and the balancer's host.
    fn parts(&self) -> (&Lan, &Host, &Host) {
        match self {
            Front::Leasehold(cluster) => (&cluster.lan, &cluster.client, &cluster.nodes()[0].host),
            Front::Rival { lan, client, host } => (lan, client, host),
        }
    }
}

impl Site {
    pub(super) fn start(binary: &Path, balancer: Balancer) -> Result<Site> {
        let front = Front::start(binary, balancer)?;
        let (lan, client, host) = front.parts();
        let vip = if balancer == Balancer::NftablesIpv6 { VIP6 } else { VIP };
        host.sysctl("net.ipv4.ip_forward", "1")?;
        host.sysctl("net.ipv6.conf.all.forwarding", "1")?;
        let mut back = None;
        let replies = match balancer {
            Balancer::NftablesIpv6
            | Balancer::IpvsNat
            | Balancer::Keepalived
            | Balancer::KeepalivedTuned => {
                let back = back.insert(Lan::new("back", "10.9.0.0/24", Some("fd09::/64"))?);
                back.attach(host, "eth1", 1)?;
                Replies::Through(address_on(back, host, vip)?)
            }
            Balancer::Nftables
            | Balancer::IpvsSourceNat
            | Balancer::Haproxy
            | Balancer::HaproxyTuned => Replies::ToBalancer,
            Balancer::IpvsDr => Replies::Direct,
        };
        let pool = Pool::attach(back.as_ref().unwrap_or(lan), vip, replies, &FAULTS)?;
        let servers = pool.serve()?;
        let mut _keepalived = None;
        let mut _haproxy = None;
        match &front {
            Front::Leasehold(cluster) => {
                let check = Check::known_to(binary, client)?;
                cluster.apply("toml", &leasehold(balancer, vip, replies, &pool, check))?;
                cluster.wait_for_real_servers(cluster.settled("VI_1")?, 4 * FAULTS.len())?;
            }
            Front::Rival { .. } if balancer.is_haproxy() => {
                _haproxy = Some(haproxy(host, &pool, balancer == Balancer::HaproxyTuned)?);
            }
            Front::Rival { .. } => {
                _keepalived = Some(keepalived(host, &pool, balancer == Balancer::KeepalivedTuned)?);
            }
        }
        for service in &pool.services {
            let is_served = || clients::is_answered(client, service.address).unwrap_or(false);
            until("a reply through the balancer", SOON, || is_served().then_some(()))?;
        }
        Ok(Site { pool, servers, _keepalived, _haproxy, back, front })
    }

    pub(super) fn run_trials(mut self, schedule: Schedule) -> Result<Vec<RealServerTrial>> {
        let (lan, client, _) = self.front.parts();
        self.pool.run_trials(&mut self.servers, self.back.as_ref().unwrap_or(lan), client, schedule)
    }
}

fn leasehold(
    balancer: Balancer,
    vip: IpAddr,
    replies: Replies,
    pool: &Pool,
    check: Check,
) -> String {
    let dataplane = if balancer.needs_ipvs() { "ipvs" } else { "nftables" };
    let method = match replies {
        Replies::Through(_) => "lb_kind = \"NAT\"",
        Replies::ToBalancer => "source_nat = true",
        Replies::Direct => "lb_kind = \"DR\"",
    };
    format!(
        "global.dataplane = \"{dataplane}\"\n[instance.VI_1]\nvirtual_router_id = 51\n\
         interface = \"eth0\"\nvirtual_ipaddress = [\"{vip}/{}\"]\n{}",
        if vip.is_ipv4() { 24 } else { 64 },
        pool.virtual_servers(check, method)
    )
}

fn keepalived(host: &Host, pool: &Pool, is_tuned: bool) -> Result<Keepalived> {
    let (settings, timers) = if is_tuned {
        host.sysctl("net.ipv4.vs.expire_nodest_conn", "1")?;
        ("lb_algo rr\ndelay_loop 1\n", "connect_timeout 1\nretry 1\ndelay_before_retry 0.5\n")
    } else {
        ("lb_algo wlc\n", "")
    };
    let both = |service: &Service| {
        let port = service.address.port();
        let real_servers = service.real_servers.map(|real| {
            format!("real_server {} {port} {{\nTCP_CHECK {{\n{timers}}}\n}}\n", real.ip())
        });
        ["TCP", "UDP"].map(|protocol| {
            format!(
                "virtual_server {VIP} {port} {{\nlb_kind NAT\nprotocol {protocol}\n{settings}{}}}\n",
                real_servers.concat()
            )
        })
    };
    Keepalived::check(host, &pool.services.iter().flat_map(both).collect::<String>())
}

/// The default timeouts are those of Debian's haproxy.cfg.
fn haproxy(host: &Host, pool: &Pool, is_tuned: bool) -> Result<Process> {
    let settings = if is_tuned {
        "timeout connect 1s\noption redispatch 1\n\
         option srvtcpka\nsrvtcpka-idle 5s\nsrvtcpka-intvl 1s\nsrvtcpka-cnt 5\n"
    } else {
        "timeout connect 5s\n"
    };
    let check = if is_tuned { "check inter 1s fall 2 tcp-ut 10s" } else { "check" };
    let mut config = format!(
        "global\nmaxconn 4000\ndefaults\nmode tcp\nbalance roundrobin\ntimeout client 50s\n\
         timeout server 50s\n{settings}"
    );
    for Service { address, real_servers: [healthy, failing], .. } in &pool.services {
        config += &format!(
            "listen port{}\nbind {address}\nserver healthy {healthy} {check}\n\
             server failing {failing} {check}\n",
            address.port()
        );
    }
    start_haproxy(host, &config)
}
