//! Balanced connections as records, which one director learns from its kernel and another writes into
//! its own.
//!
//! A [`Record`] is the same for IPVS and for nftables. The [`Store`] keeps records, the [`Scope`]
//! relates them to the services, and the [`hold_table`] protects those that are not written yet.

mod hold;
mod record;
mod scope;
mod store;
#[cfg(test)]
mod tests;

pub use hold::{Held, SPARE_PORTS, hold_table};
pub use record::{Id, InvalidRecord, Kind, Record, State, decode};
pub use scope::{Backend, Fate, IpvsTimeouts, Place, Scope, Source};
pub use store::{Origin, Put, Store, Stored, Target};
