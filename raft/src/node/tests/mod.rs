//! Tests with clusters of real Raft nodes in one process, over loopback, with logs in memory.

mod cluster;
mod leading;
mod links;
mod membership;
mod renewals;
mod spare_vote;
mod speed;
mod store;
mod timing;
