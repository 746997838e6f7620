//! Real servers that fail under their clients. Each fault has a host, and a TCP and a UDP service
//! which balance between that host and a healthy one. So all faults can run side by side.

pub(crate) mod clients;
pub(crate) mod server;
mod trial;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use leasehold_lab::{Host, LabError, Lan, Result, Scratch};

use self::server::Server;
use crate::history::RealServerFault;

pub(crate) use trial::Schedule;

/// The time between two datagrams, and between two pieces of an upload or a download.
const TICK: Duration = Duration::from_millis(100);

/// The servers' names.
const HEALTHY: u8 = 0;
const FAILING: u8 = 1;

/// The healthy host's number on its network. The other hosts follow.
const FIRST_HOST: u16 = 20;
const FIRST_PORT: u16 = 1001;

#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) services: Vec<Service>,
}

#[derive(Debug)]
pub(crate) struct Service {
    fault: RealServerFault,
    pub(crate) address: SocketAddr,
    /// The healthy and the failing server.
    pub(crate) real_servers: [SocketAddr; 2],
    hosts: [Host; 2],
    is_direct: bool,
}

/// How the real servers' replies reach the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replies {
    Through(IpAddr),
    /// The balancer is their peer, as with source NAT or a proxy.
    ToBalancer,
    Direct,
}

impl Pool {
    /// Adds the hosts to `lan`.
    pub(crate) fn attach(
        lan: &Lan,
        vip: IpAddr,
        replies: Replies,
        faults: &[RealServerFault],
    ) -> Result<Pool> {
        let attach = |nth: u16| -> Result<(Host, IpAddr)> {
            let host = Host::new(&format!("pool{nth}"))?;
            lan.attach(&host, "eth0", FIRST_HOST + nth)?;
            match replies {
                Replies::Through(gateway) => {
                    host.ip(&format!("route add default via {gateway}"))?;
                }
                Replies::ToBalancer => {}
                Replies::Direct => {
                    host.sysctl("net.ipv4.conf.all.arp_ignore", "1")?;
                    host.sysctl("net.ipv4.conf.all.arp_announce", "2")?;
                    host.add_address("lo", &vip.to_string())?;
                }
            }
            address_on(lan, &host, vip).map(|address| (host, address))
        };
        let (healthy, healthy_address) = attach(0)?;
        let service = |(nth, fault): (u16, &RealServerFault)| {
            let (host, address) = attach(nth + 1)?;
            let port = FIRST_PORT + nth;
            Ok(Service {
                fault: *fault,
                address: (vip, port).into(),
                real_servers: [(healthy_address, port).into(), (address, port).into()],
                hosts: [healthy.clone(), host],
                is_direct: replies == Replies::Direct,
            })
        };
        Ok(Pool { services: (0..).zip(faults).map(service).collect::<Result<_>>()? })
    }

    /// Starts both servers of each service.
    pub(crate) fn serve(&self) -> Result<Vec<[Server; 2]>> {
        let both = |service: &Service| Ok([service.serve(HEALTHY)?, service.serve(FAILING)?]);
        self.services.iter().map(both).collect()
    }

    /// The services in Leasehold's syntax, each with the further `settings`.
    pub(crate) fn virtual_servers(&self, check: Check, settings: &str) -> String {
        let both = |service: &Service| {
            ["tcp", "udp"].map(|protocol| {
                let settings = format!("protocol = \"{protocol}\"\n{settings}");
                check.virtual_server(service.address, &service.real_servers, &settings)
            })
        };
        self.services.iter().flat_map(both).collect()
    }
}

impl Service {
    fn serve(&self, name: u8) -> Result<Server> {
        let real = self.real_servers[usize::from(name)];
        let udp_address = if self.is_direct { self.address.ip() } else { real.ip() };
        Server::start(&self.hosts[usize::from(name)], udp_address, real.port(), name)
    }
}

/// How a TCP check of each second is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    OfVirtualServer,
    /// For a binary that lacks the virtual server's own check.
    OfEachRealServer,
}

impl Check {
    /// The first form that `binary` accepts.
    pub(crate) fn known_to(binary: &Path, host: &Host) -> Result<Check> {
        let validate = |check| accepts(binary, host, check, "").map(|()| check);
        validate(Check::OfVirtualServer).or_else(|_| validate(Check::OfEachRealServer))
    }

    pub(crate) fn virtual_server(
        self,
        address: SocketAddr,
        real_servers: &[SocketAddr],
        settings: &str,
    ) -> String {
        let entry = |real: &SocketAddr| match self {
            Check::OfVirtualServer => format!("\"{real}\", "),
            Check::OfEachRealServer => format!(
                "{{ address = \"{real}\", check = [{{ type = \"tcp\", delay_loop_ms = 1000 }}] }}, "
            ),
        };
        let entries: String = real_servers.iter().map(entry).collect();
        let check = if self == Check::OfVirtualServer { "check = \"tcp\"\n" } else { "" };
        format!(
            "[[virtual_server]]\naddress = \"{address}\"\n{check}{settings}\n\
             real_server = [{entries}]\n"
        )
    }
}

/// Succeeds if `binary` accepts a virtual server with this check and these `settings`.
pub(crate) fn accepts(binary: &Path, host: &Host, check: Check, settings: &str) -> Result<()> {
    let directory = Scratch::new()?;
    let file = directory.join("check.toml");
    let vip = IpAddr::from([192, 0, 2, 1]);
    let text = leasehold_lab::cluster::instance("VI_1", 1, &[vip])
        + &check.virtual_server((vip, 80).into(), &[([192, 0, 2, 2], 80).into()], settings);
    std::fs::write(&file, text).map_err(failed("writing a configuration"))?;
    host.run(&binary.to_string_lossy(), &["check", &file.to_string_lossy()]).map(drop)
}

/// The address of `host` that has the family of `vip`.
pub(crate) fn address_on(lan: &Lan, host: &Host, vip: IpAddr) -> Result<IpAddr> {
    let port = lan.port(host)?;
    let address = if vip.is_ipv4() { port.v4.map(IpAddr::from) } else { port.v6.map(IpAddr::from) };
    address.ok_or_else(|| LabError::Argument(format!("{} has no address like {vip}", host.label())))
}

pub(crate) fn failed(what: &str) -> impl FnOnce(io::Error) -> LabError + use<> {
    let what = what.to_owned();
    move |error| LabError::Argument(format!("{what}: {error}"))
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}
