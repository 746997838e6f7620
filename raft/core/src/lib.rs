//! Leasehold's own consensus logic, without I/O.
//!
//! [`lease`] is the protocol that lets a director answer for a VIP. [`state`] applies log entries
//! to the replicated state. [`reachability`] decides when a leader should transfer its leadership.
//! None of them uses openraft, a socket or a clock.

pub use leasehold_model as model;

pub mod lease;
pub mod reachability;
pub mod state;
