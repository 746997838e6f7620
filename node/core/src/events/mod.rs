//! What members observe for the [journal](leasehold_raft_core::state::Journal), and how it is read.
//!
//! The leader's [`EventRecorder`] accounts for moves and misses members. Every member has a
//! [`QuorumWatch`] and [`Lapses`]. Their news waits in an [`Outbox`] until the log has it.

mod lapses;
mod outbox;
mod quorum;
mod read;
mod recorder;
#[cfg(test)]
mod tests;
mod words;

use std::time::Duration;

pub use lapses::Lapses;
pub use outbox::Outbox;
pub use quorum::{NoQuorum, QuorumWatch, Voters};
pub use read::{Filter, known, unseen};
pub use recorder::EventRecorder;
pub use words::{Level, Told, tell, time_of_day};

fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
