//! Who gets a lease, and when its holder may answer.
//!
//! The [`leader`] grants leases, from each member's [`report`]. A [`member`] keeps them by
//! [`renewals`], and opens and closes its fence.

pub mod first_takeover;
pub(crate) mod group_index;
pub(crate) mod holdings;
pub mod leader;
pub mod member;
pub mod renewals;
pub mod report;
pub mod second_daemon;
