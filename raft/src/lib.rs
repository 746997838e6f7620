//! Consensus: the pure protocol of `core`, wired to openraft, tonic and redb.

pub use leasehold_raft_core::{leadership, lease, model, state};

mod ack;
mod blocking;
pub mod clock;
mod confirm;
pub mod histories;
pub mod identity;
pub mod latency;
pub mod network;
pub mod node;
mod rollback;
pub mod store;
mod types;

pub use rollback::MissingEntries;
pub use types::{
    Answer, CommittedLeaderId, Entry, LogId, Peer, Proposal, SnapshotMeta, StoredMembership,
    TypeConfig, Vote,
};
