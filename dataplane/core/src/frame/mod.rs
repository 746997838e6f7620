//! Frames that the data plane sends and reads: Ethernet, ARP, neighbour discovery, IP.
//!
//! Decoding is strict, but reports no errors: a malformed frame, or a frame of another kind, yields
//! `None`.

mod arp;
mod ethernet;
mod hello;
mod infiniband;
mod ip;
mod nd;
#[cfg(test)]
mod tests;

pub use arp::{Arp, ArpOperation};
pub use ethernet::{Ethernet, Mac, Tag};
pub use hello::{Hello, MARK, MARK_AT, mark_of};
pub use infiniband::Infiniband;
pub use ip::Ip;
pub use nd::{Advertisement, Nd, Solicitation};

use std::net::IpAddr;

/// The frame that announces to all neighbours that `address` is at `mac`.
///
/// For IPv4, this is a gratuitous ARP request (RFC 5944, 4.6), which keepalived sends and most
/// stacks accept. For IPv6, it is an unsolicited neighbour advertisement with the override flag
/// (RFC 4861, 7.2.6). `router` sets the router flag. If a neighbour clears that flag, hosts drop
/// their default route through the neighbour (7.2.5).
#[must_use]
pub fn announcement(address: IpAddr, mac: Mac, router: bool) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => Arp::gratuitous(address, mac).frame(),
        IpAddr::V6(address) => Advertisement::unsolicited(address, mac, router).frame(),
    }
}
