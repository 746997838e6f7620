//! Persistence with nftables. A set remembers the recent clients of each usable real server, and such
//! a client goes to that server again. So a change of the servers or of their weights moves only the
//! clients of a server that takes no more connections.
//!
//! Services share the sets, since the kernel is slow with thousands. An element has a client and the
//! *tag* of its server. A server that gets a new tag has thus forgotten its clients.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use leasehold_model::{Family, fnv1a};

use super::{Contents, header};
use crate::service::{Key, Stickiness};

/// The most sets of each address family.
const SETS: u32 = 64;
/// The most elements of a set.
const CLIENTS_MAX: u32 = 1 << 20;

/// The expression for a packet's client: its source address, or the network that counts as one client.
fn client(family: Family, persistence: &Stickiness) -> String {
    let address = format!("{} saddr", header(family));
    match (family, persistence.prefix) {
        (Family::Inet, prefix @ ..32) => {
            format!("{address} & {}", Ipv4Addr::from_bits(!(u32::MAX >> prefix)))
        }
        (Family::Inet6, prefix @ ..128) => {
            format!("{address} & {}", Ipv6Addr::from_bits(!(u128::MAX >> prefix)))
        }
        _ => address,
    }
}

/// The part of the source address whose hash assigns a new client: its network, rounded up to whole
/// bytes. `nft` 1.0.6 refuses a mask inside a hash that is compared with a range.
pub(super) fn hashed_source(family: Family, persistence: Option<&Stickiness>) -> String {
    match (family, persistence.map(|persistence| persistence.prefix.max(1).next_multiple_of(8))) {
        (Family::Inet, Some(bits @ ..32)) => format!("@nh,96,{bits}"),
        (Family::Inet6, Some(bits @ ..128)) => format!("@nh,64,{bits}"),
        _ => format!("{} saddr", header(family)),
    }
}

/// The tags of a service's usable real servers.
pub type Tags = BTreeMap<SocketAddr, u32>;

/// The name of a service's set. It does not depend on the settings, so a change of them keeps the
/// clients.
#[must_use]
pub fn client_set(key: Key) -> String {
    format!("clients-{}-{}", header(key.family()), fnv1a(&key.to_string()) % SETS)
}

/// Adds a service's set, and returns its name.
pub(super) fn add_set(key: Key, contents: &mut Contents) -> String {
    let name = client_set(key);
    let address = if key.family() == Family::Inet { "ipv4_addr" } else { "ipv6_addr" };
    let body = format!("type {address} . mark\nsize {CLIENTS_MAX}\nflags dynamic,timeout");
    contents.add_object("set", &name, body);
    name
}

/// The expression for an element. `nft` takes no constant there, so the tag is made from the mark.
pub(super) fn element(family: Family, persistence: &Stickiness, tag: u32) -> String {
    format!("{} . meta mark & 0 | {tag}", client(family, persistence))
}
