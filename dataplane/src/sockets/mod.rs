//! Options for any socket: its source address, its priority and its filter.
//! The modules are listed by rank, as explained in `lib.rs`.

pub(crate) mod sources;

pub mod control_traffic;
mod readable;
pub(crate) mod socket_filter;

pub(crate) use readable::readable;
