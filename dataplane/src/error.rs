//! The data plane's errors.

use std::io;
use std::net::IpAddr;

use leasehold_fence::FenceError;
use leasehold_model::GroupId;

/// Why the kernel could not be brought to the desired state.
#[derive(Debug, thiserror::Error)]
pub enum DataplaneError {
    #[error(transparent)]
    Fence(#[from] FenceError),

    #[error("cannot open a socket to the kernel: {0}; run as root with CAP_NET_ADMIN")]
    Netlink(#[source] io::Error),

    #[error(
        "cannot open a socket for ARP or neighbour discovery: {0}; run as root with CAP_NET_RAW"
    )]
    PacketSocket(#[source] io::Error),

    #[error("there is no interface {name}; create it, or configure another interface for the VIP")]
    NoInterface { name: String },

    #[error("cannot read the kernel's {what}: {source}")]
    Read { what: &'static str, source: rtnetlink::Error },

    #[error("cannot bind {address} to {interface}: {source}")]
    Bind { address: IpAddr, interface: String, source: io::Error },

    #[error("cannot unbind {address} from {interface}: {source}")]
    Unbind { address: IpAddr, interface: String, source: io::Error },

    #[error("cannot bind {address} of group {group}: the VIP has not been added to the fence yet")]
    Unfenced { address: IpAddr, group: GroupId },

    #[error(
        "{} disappeared after being bound (first: {first}); check whether another program on this \
         host removes addresses", count(*.missing)
    )]
    NotBound { missing: usize, first: IpAddr },

    #[error("cannot {what} {description}: {source}")]
    Route { what: &'static str, description: String, source: rtnetlink::Error },

    #[error(
        "cannot create or delete the macvlan {name}: {source}; check whether another interface \
         has this name"
    )]
    Macvlan { name: String, source: rtnetlink::Error },

    #[error("cannot set the sysctls for {name} in /proc/sys/net: {source}")]
    Settings { name: String, source: io::Error },

    #[error("cannot send ARP or neighbour discovery packets on {interface}: {source}")]
    Announce { interface: String, source: io::Error },

    #[error(
        "{unsent} of {wanted} announcements on {interface} could not be sent: the fence is \
         closed, or the transmit queue is full"
    )]
    Unsent { interface: String, unsent: usize, wanted: usize },
}

fn count(addresses: usize) -> String {
    if addresses == 1 { "1 address".to_owned() } else { format!("{addresses} addresses") }
}
