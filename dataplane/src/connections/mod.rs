//! Reads and ends connections: this host's own, and those in the tables of IPVS and conntrack.
//! The modules are listed by rank, as explained in `lib.rs`.

pub(crate) mod ipvs_listing;
pub(crate) mod swallowed_syns;
pub mod tickle;

mod local;
pub(crate) mod stale_flows;
pub mod tables;
pub mod usage;

pub(crate) mod conntrack;

pub use conntrack::read_records;
pub use local::{Connection, counts, end_all, list, listeners, reset, with_clients};
