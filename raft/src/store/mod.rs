//! What a member keeps on disk: the Raft log, the vote and the last snapshot.
//!
//! ```text
//! DIR/raft/log.redb   the log and the vote, in redb
//! DIR/raft/mark       the number of the last batch, to detect a log that was rolled back
//! DIR/raft/synced     whether the log was closed cleanly, with every write synced
//! DIR/raft/snapshot   the replicated state, up to the entry where the log begins
//! DIR/probe           written only to see how quickly the disk syncs
//! ```
//!
//! A store that is damaged is reported and left alone. Starting empty instead would let a member
//! vote twice in one term and forget what it acknowledged.

mod disk_reserve;
mod engine;
mod error;
pub(crate) mod frame;
mod log;
mod machine;
mod mark;
mod open;
mod panics;
mod probe;
mod recover;
mod redb;
mod snapshot;
mod synced;
mod writer;

#[cfg(test)]
mod tests;

pub use self::disk_reserve::DiskReserve;
pub use self::engine::{Engine, Meta, Op};
pub use self::error::{EngineError, StoreError};
pub use self::log::{LogReader, LogStore};
pub(crate) use self::machine::CopyRequest;
pub use self::machine::{SnapshotBuilder, StateMachine, StoredSnapshot};
pub use self::open::{Opened, exists, open, open_existing, open_on};
pub use self::panics::take_damage_behind_panic;
pub use self::probe::Probe;
pub(crate) use self::recover::replay;
pub use self::recover::{StoreContents, create_recovered, inspect, last_state};
pub use self::redb::RedbEngine;
