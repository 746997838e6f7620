//! A three-member cluster of Debian's etcd.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::{Host, LabError, Lan, Process, Program, Result, Scratch};

const MEMBERS: u16 = 3;

/// The first member's host number in the subnet.
const FIRST: u16 = 11;

const CLIENTS: u16 = 2379;
const PEERS: u16 = 2380;

const START_LIMIT: Duration = Duration::from_secs(60);

/// A running etcd cluster. Dropping it stops all members and removes their files.
#[derive(Debug)]
pub struct Etcd {
    members: Vec<Member>,
    directory: Scratch,
}

/// The transport between members. Clients never use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerTransport {
    Plain,
    /// TLS with certificates that etcd generates itself.
    Tls,
}

/// One etcd member, with the address on which it serves clients.
#[derive(Debug)]
pub struct Member {
    pub host: Host,
    pub clients: SocketAddr,
    pub process: Process,
}

impl Etcd {
    /// Starts three members on new hosts in `lan`, and waits until all of them accept requests.
    pub fn start(lan: &Lan, between: PeerTransport) -> Result<Etcd> {
        let directory = Scratch::new()?;
        let mut etcd = Etcd { members: Vec::new(), directory };
        let mut hosts = Vec::new();
        for nth in 0..MEMBERS {
            let host = Host::new(&format!("etcd{nth}"))?;
            let port = lan.attach(&host, "eth0", FIRST + nth)?;
            let address = port
                .v4
                .ok_or_else(|| LabError::Argument("the host has no IPv4 address".to_owned()))?;
            hosts.push((host, address));
        }
        let (scheme, auto) = match between {
            PeerTransport::Plain => ("http", "--peer-auto-tls=false"),
            PeerTransport::Tls => ("https", "--peer-auto-tls=true"),
        };
        let peers = |address: &Ipv4Addr| format!("{scheme}://{address}:{PEERS}");
        let all: Vec<String> = hosts
            .iter()
            .map(|(host, address)| format!("{}={}", host.label(), peers(address)))
            .collect();
        let all = all.join(",");
        for (host, address) in hosts {
            let (clients, peers) = (format!("http://{address}:{CLIENTS}"), peers(&address));
            let data = etcd.directory.join(host.label());
            let process = Program::new(&format!("etcd in {}", host.label()), "etcd")
                .args(["--name", host.label(), "--initial-cluster", &all])
                .args(["--logger", "zap", "--initial-cluster-state", "new"])
                .args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients])
                .args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers])
                .args([auto, "--data-dir"])
                .arg(data)
                .start(&host)?;
            let clients = SocketAddr::from((address, CLIENTS));
            etcd.members.push(Member { host, clients, process });
        }
        for member in &etcd.members {
            member.process.wait_for_line("serving client traffic", START_LIMIT)?;
        }
        Ok(etcd)
    }

    pub fn members(&self) -> &[Member] {
        &self.members
    }
}
