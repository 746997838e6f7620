//! Leasehold's own consensus logic, without I/O.
//!
//! [`lease`] is the protocol that lets a director answer for a VIP. [`state`] applies log entries
//! to the replicated state. [`leadership`] decides on elections and transfers.
//! None of them uses openraft, a socket or a clock.

pub use leasehold_model as model;

pub mod leadership;
pub mod lease;
pub mod state;
