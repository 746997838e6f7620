//! Open TCP and UDP flows. They make a former holder keep trying to send from a VIP.
//!
//! Sockets and conntrack entries remain after their address is removed, and ARP probes do not
//! detect them. Each director therefore has its own client, which ignores gratuitous ARP. The
//! client has two kinds of flows to each VIP: to a server on the director, and through NAT to a
//! real server. The observer's tap records the frames that the directors send.

mod client;
mod nat;
mod server;
pub(crate) mod stamp;
mod ticker;

use std::net::{IpAddr, SocketAddr};

use self::client::Client;
use self::nat::Nat;
use self::server::Sends;
use self::ticker::Ticker;
use crate::{Host, Lan, Result};

/// The port of the servers on the directors.
pub const LOCAL_PORT: u16 = 7;

/// The port of the virtual servers.
pub const NAT_PORT: u16 = 8;

/// The first client's host number in the LAN's subnets.
const FIRST_CLIENT: u16 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Tcp,
    Udp,
}

/// The destination of a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Service {
    transport: Transport,
    address: SocketAddr,
}

/// The running clients and servers, stopped on drop.
#[derive(Debug)]
pub(crate) struct Flows {
    vips: Vec<IpAddr>,
    /// `clients` and `servers` are both indexed by director.
    clients: Vec<Client>,
    servers: Vec<Option<Ticker>>,
    _nat: Nat,
}

impl Flows {
    pub(crate) fn start(lan: &Lan, directors: &[&Host], vips: &[IpAddr]) -> Result<Flows> {
        let _nat = Nat::start(directors)?;
        let services = [services(vips, LOCAL_PORT), services(vips, NAT_PORT)].concat();
        let (mut clients, mut servers) = (Vec::new(), Vec::new());
        for (nth, director) in (FIRST_CLIENT..).zip(directors) {
            servers.push(Some(server::start(director, vips, LOCAL_PORT, Sends::Unprompted)?));
            let host = Host::new(&format!("client-of-{}", director.label()))?;
            lan.attach(&host, "eth0", nth)?;
            clients.push(Client::start(host, lan.port(director)?.mac, &services)?);
        }
        Ok(Flows { vips: vips.to_vec(), clients, servers, _nat })
    }

    pub(crate) fn vips(&self) -> &[IpAddr] {
        &self.vips
    }

    /// The services that have not replied to this director's client since `from_ns`.
    pub(crate) fn unanswered_since(&self, director: usize, from_ns: u64) -> Option<Vec<Service>> {
        Some(self.clients.get(director)?.unanswered_since(from_ns))
    }

    /// Closes a director's sockets and flushes its conntrack entries, as a reboot does.
    pub(crate) fn forget(&mut self, director: usize, host: &Host) -> Result<()> {
        let Some(server) = self.servers.get_mut(director) else { return Ok(()) };
        *server = None;
        nat::reset(host)?;
        *server = Some(server::start(host, &self.vips, LOCAL_PORT, Sends::Unprompted)?);
        Ok(())
    }
}

/// The virtual servers for the flows to `vips`, to be added to the configuration. They work only
/// with the nftables dataplane, because IPVS forwards packets without masquerading them.
pub fn virtual_servers(vips: &[IpAddr]) -> String {
    services(vips, NAT_PORT).into_iter().map(nat::virtual_server).collect()
}

fn services(vips: &[IpAddr], port: u16) -> Vec<Service> {
    let both = |vip: &IpAddr| {
        let address = SocketAddr::new(*vip, port);
        [Transport::Tcp, Transport::Udp].map(|transport| Service { transport, address })
    };
    vips.iter().flat_map(both).collect()
}
