//! A real server behind the directors, reached through an operator's own masquerade rule.
//!
//! The operator's nftables table keeps conntrack active after Leasehold has removed its own table,
//! so existing entries keep translating. Masquerading also returns the real server's replies to the
//! director on which a flow started, even if that director has lost the lease.

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};

use super::server::{self, Sends};
use super::ticker::Ticker;
use super::{NAT_PORT, Service, Transport};
use crate::{Host, LabError, Lan, Result};

const REAL_V4: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 8, 0, 1));
const REAL_V6: IpAddr = IpAddr::V6(Ipv6Addr::new(0xfd08, 0, 0, 0, 0, 0, 0, 1));

/// The directors' interface to the real server.
const INTERFACE: &str = "eth8";

#[derive(Debug)]
pub(super) struct Nat {
    _server: Ticker,
    _lan: Lan,
}

impl Nat {
    pub(super) fn start(directors: &[&Host]) -> Result<Nat> {
        let lan = Lan::new("masqueraded", "10.8.0.0/24", Some("fd08::/64"))?;
        let real = Host::new("real")?;
        lan.attach(&real, "eth0", 1)?;
        for (nth, director) in (11..).zip(directors) {
            lan.attach(director, INTERFACE, nth)?;
            director.sysctl("net.ipv4.ip_forward", "1")?;
            director.sysctl("net.ipv6.conf.all.forwarding", "1")?;
            director.feed("nft", &["-f", "-"], &operators_table())?;
        }
        let _server = server::start(&real, &[REAL_V4, REAL_V6], NAT_PORT, Sends::RepliesOnly)?;
        Ok(Nat { _server, _lan: lan })
    }
}

fn operators_table() -> String {
    format!(
        "table inet operator {{\nchain out {{\ntype nat hook postrouting priority srcnat;\n\
         oifname \"{INTERFACE}\" masquerade\n}}\n}}\n"
    )
}

/// The TOML for a virtual server that forwards `service` to the real server.
pub(super) fn virtual_server(service: Service) -> String {
    let Service { transport, address } = service;
    let real = SocketAddr::new(if address.is_ipv4() { REAL_V4 } else { REAL_V6 }, NAT_PORT);
    let protocol = match transport {
        Transport::Tcp => "tcp",
        Transport::Udp => "udp",
    };
    format!(
        "[[virtual_server]]\naddress = \"{address}\"\nprotocol = \"{protocol}\"\n\
         lb_algo = \"rr\"\nlb_kind = \"NAT\"\nreal_server = [{{ address = \"{real}\" }}]\n"
    )
}

/// Resets netfilter as a reboot does: leaves only the operator's table, and flushes conntrack.
pub(super) fn reset(director: &Host) -> Result<()> {
    director.feed("nft", &["-f", "-"], &format!("flush ruleset\n{}", operators_table()))?;
    director.enter(flush_connections)?.map_err(LabError::system("flushing tracked connections"))
}

/// Does what `conntrack -F` does, by sending a netlink delete request that names no connection. The
/// flush is complete when the send returns.
fn flush_connections() -> std::io::Result<()> {
    use nix::libc::{AF_NETLINK, NETLINK_NETFILTER, NFNL_SUBSYS_CTNETLINK, NLM_F_REQUEST};
    const DELETE: u16 = (NFNL_SUBSYS_CTNETLINK as u16) << 8 | 2;
    let mut request = [0; 20];
    request[..4].copy_from_slice(&20_u32.to_ne_bytes());
    request[4..6].copy_from_slice(&DELETE.to_ne_bytes());
    request[6..8].copy_from_slice(&(NLM_F_REQUEST as u16).to_ne_bytes());
    let protocol = Some(Protocol::from(NETLINK_NETFILTER));
    let mut socket = Socket::new(Domain::from(AF_NETLINK), Type::RAW.nonblocking(), protocol)?;
    socket.write_all(&request)?;
    // The kernel replies only if the request fails.
    match std::io::Read::read(&mut socket, &mut [0; 64]) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Ok(()),
        Err(error) => Err(error),
        Ok(_) => Err(std::io::Error::other("the kernel refused; load nf_conntrack_netlink")),
    }
}
