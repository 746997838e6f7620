//! Services as an nftables ruleset: for kernels without IPVS.
//!
//! The kernel's connection tracking translates addresses in both directions. The real server is
//! chosen at the first packet of a connection: by round robin, by weighted round robin, or by a
//! hash of the client's address that is the same on every director.

mod choice;
mod contents;
mod persistence;
mod ruleset;
mod service_chains;
mod unservable;

use leasehold_model::Family;

pub use contents::{Change, Contents};
pub use persistence::{Tags, client_set};
pub use ruleset::{Ruleset, reload_table};
pub use service_chains::counted_server;
pub use unservable::{Unservable, refused, unservable};

/// The name of the network header.
pub(crate) fn header(family: Family) -> &'static str {
    match family {
        Family::Inet => "ip",
        Family::Inet6 => "ip6",
    }
}

pub(crate) fn set(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    format!("{{ {} }}", items.join(", "))
}
