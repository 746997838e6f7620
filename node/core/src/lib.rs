//! A node's decision logic, without I/O: placement, leases, tracking, notifications and events.
//!
//! Nothing here opens a file, reads a clock or uses the network. States, reports and times are
//! arguments, and results are return values.

pub mod changes;
#[cfg(test)]
mod fixtures;
pub mod host;
pub mod lease;
pub mod observability;
pub mod placement;
pub mod quorum;
pub mod setup;
