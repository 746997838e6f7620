//! Accepts connections, limits them, and authenticates and authorizes their calls.

pub(crate) mod author;
mod handshakes;
mod limiter;
mod on_runtime;
mod revoked;
pub(super) mod rights;
pub mod serve;
pub(crate) mod standard_services;
