//! Turns a cluster's LAN into a cloud's network. No frame passes between two hosts: a gateway
//! answers every ARP request, ignores announcements, and routes all traffic.

use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, Weak};

use anyhow::Result;
use leasehold_lab::cluster::Cluster;
use leasehold_lab::{Host, Mac};
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, recvfrom, sendto,
    setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;

pub const GATEWAY: &str = "192.168.1.254";

/// The last byte of each member's address, and of the client's.
const HOSTS: [u8; 4] = [1, 2, 3, 50];

const ETHERTYPE_ARP: u16 = 0x0806;

pub struct Network {
    pub gateway: Host,
    _arp_socket: Arc<OwnedFd>,
}

impl Network {
    /// With `separate_subnets`, every host has only a /32.
    pub fn new(cluster: &Cluster, separate_subnets: bool) -> Result<Self> {
        let gateway = Host::new("gateway")?;
        let mac = cluster.lan.attach(&gateway, "eth0", 254)?.mac;
        gateway.sysctl("net.ipv4.ip_forward", "1")?;
        for key in ["all.send_redirects", "eth0.send_redirects", "all.rp_filter", "eth0.rp_filter"]
        {
            gateway.sysctl(&format!("net.ipv4.conf.{key}"), "0")?;
        }
        let open = || {
            socket(
                AddressFamily::Packet,
                SockType::Datagram,
                SockFlag::SOCK_CLOEXEC,
                SockProtocol::EthAll,
            )
        };
        let arp_socket = Arc::new(gateway.enter(open)??);
        setsockopt(&arp_socket, sockopt::ReceiveTimeout, &TimeVal::new(1, 0))?;
        let weak = Arc::downgrade(&arp_socket);
        std::thread::spawn(move || answer_arp(&weak, mac));

        let hosts: Vec<_> =
            cluster.nodes().iter().map(|node| &node.host).chain([&cluster.client]).collect();
        for (host, nth) in hosts.iter().zip(HOSTS) {
            let own = cluster.lan.port(host)?.mac;
            gateway.ip(&format!("neighbour replace 192.168.1.{nth} lladdr {own} dev eth0"))?;
            let mut lines = vec![format!("route replace default via {GATEWAY} dev eth0 onlink")];
            // The members must not lose each other when the ports are isolated.
            lines.extend(
                HOSTS.map(|other| {
                    format!("neighbour replace 192.168.1.{other} lladdr {mac} dev eth0")
                }),
            );
            if separate_subnets {
                lines.push(format!("address add 192.168.1.{nth}/32 dev eth0"));
                lines.push(format!("address del 192.168.1.{nth}/24 dev eth0"));
            }
            host.ip_batch(&lines)?;
        }
        cluster.lan.bridge().ip_batch(
            &HOSTS.map(|nth| format!("link set port{nth} type bridge_slave isolated on")),
        )?;
        Ok(Self { gateway, _arp_socket: arp_socket })
    }
}

/// Runs until the socket is dropped.
fn answer_arp(socket: &Weak<OwnedFd>, mac: Mac) {
    let mut arp = [0; 28];
    while let Some(socket) = socket.upgrade() {
        let Ok((_, Some(from))) = recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut arp) else {
            continue;
        };
        let (is_request, sender, target) = (arp[7] == 1, &arp[8..18], &arp[24..]);
        if from.protocol() == ETHERTYPE_ARP.to_be() && is_request && sender[6..] != *target {
            let reply = [&arp[..7], &[2], &mac.0, target, sender].concat();
            // The asking host may be switched off by now.
            let _ = sendto(socket.as_raw_fd(), &reply, &from, MsgFlags::empty());
        }
    }
}
