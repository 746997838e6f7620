//! Fills the holder's tables with entries that have no sockets, and counts entries.

use std::net::{Ipv4Addr, SocketAddr};

use super::{Method, Site};
use crate::load::flood::{ACK, SYN, forger};
use crate::{LabError, Result};

/// Unused addresses of the clients' network, for 240,000 entries.
const NETWORK: &str = "192.168.1.120/29";
/// They end below the ports of the holder's own connections.
const PORTS: u32 = 30_000;

fn client(nth: u32) -> SocketAddr {
    (Ipv4Addr::new(192, 168, 1, 120 + (nth / PORTS) as u8), (2000 + nth % PORTS) as u16).into()
}

impl Site {
    /// Gives a service `count` established entries, by IPv4. That is a service with DR or TUN for IPVS.
    /// With source NAT, each real server has ports for 30,000.
    pub fn write_entries(&self, service: usize, count: u32) -> Result<()> {
        let method = self.layout.services[service].0;
        let vip = self.layout.address(service);
        if matches!(method, Method::Direct | Method::Tunnel) {
            // The real servers now drop these packets as forged.
            let own = format!("route replace local {NETWORK} dev lo");
            self.real_hosts.iter().try_for_each(|host| host.ip(&own).map(drop))?;
            // A director sees no more of a connection than that.
            let segments = (0..count).flat_map(|nth| [SYN, ACK, ACK].map(|it| (client(nth), it)));
            return self.forge(vip, segments);
        }
        let servers = Vec::from_iter(self.layout.real_servers(method));
        let line = |nth: u32| {
            let from = client(nth);
            let port = vip.port();
            let real = servers[(nth / PORTS) as usize % servers.len()];
            let source = if method == Method::SourceVip { vip.ip() } else { from.ip() };
            format!(
                "-I -p tcp -s {} -d {} -r {real} -q {source} --sport {own} --dport {port} \
                 --reply-port-src {port} --reply-port-dst {own} --state ESTABLISHED \
                 -u SEEN_REPLY,ASSURED -t 3600\n",
                from.ip(),
                vip.ip(),
                own = from.port()
            )
        };
        let lines = String::from_iter((0..count).map(line));
        self.holder_host().feed("conntrack", &["--load-file", "-"], &lines).map(drop)
    }

    /// The established entries of a service on the holder, where [`write_entries`](Self::write_entries)
    /// puts them.
    pub fn count_entries(&self, service: usize) -> Result<u32> {
        let method = self.layout.services[service].0;
        let vip = self.layout.address(service);
        if matches!(method, Method::Direct | Method::Tunnel) {
            let table = self.holder_host().run("ipvsadm", &["-Ln", "-t", &vip.to_string()])?;
            let active = |line: &str| line.split_whitespace().nth_back(1)?.parse::<u32>().ok();
            return Ok(table.lines().skip(3).filter_map(active).sum());
        }
        let count = format!(
            "conntrack -L -p tcp -d {} --dport {} --state ESTABLISHED 2>/dev/null | wc -l",
            vip.ip(),
            vip.port()
        );
        let text = self.holder_host().run("sh", &["-c", &count])?;
        text.trim().parse().map_err(|_| LabError::Argument(format!("{text} is no count")))
    }

    /// Sends `count` stray ACKs to a service. Returns how many have made an entry in the holder's IPVS.
    pub fn send_stray_acks(&mut self, service: usize, count: u16) -> Result<usize> {
        let first_port = self.next_ports();
        let ports = first_port..first_port + count;
        let acks = ports.clone().map(|port| ((client(0).ip(), port).into(), ACK));
        self.forge(self.layout.address(service), acks)?;
        let port = |line: &str| u16::from_str_radix(line.split_whitespace().nth(2)?, 16).ok();
        let table = self.read("net/ip_vs_conn")?;
        Ok(table.lines().filter_map(port).filter(|port| ports.contains(port)).count())
    }

    fn forge(
        &self,
        to: SocketAddr,
        mut segments: impl Iterator<Item = (SocketAddr, u8)> + Send,
    ) -> Result<()> {
        let send = || {
            let forge = forger(to)?;
            segments.try_for_each(|(from, flags)| forge(from, flags, 1))
        };
        self.cluster.client.enter(send)?.map_err(LabError::system("sending forged segments"))
    }
}
