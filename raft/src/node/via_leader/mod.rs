//! What Raft does only in a cluster that [renews with the leader](crate::lease::via_leader).

pub(super) mod acknowledged;
pub(super) mod lent;
mod restart;
