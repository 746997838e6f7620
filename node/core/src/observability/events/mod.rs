//! Produces events for the [journal](leasehold_raft_core::state::Journal), and reads them back.
//!
//! The leader's [`EventRecorder`] adds details to moves and detects unreachable members. Every
//! member has a [`QuorumWatch`] and a [`PathWatch`]. New events wait in an [`Outbox`]
//! until they are committed.

mod outbox;
mod paths;
mod quorum;
mod read;
mod recorder;
#[cfg(test)]
mod tests;
mod text;

use std::time::Duration;

pub use outbox::Outbox;
pub use paths::PathWatch;
pub use quorum::{NoQuorum, QuorumWatch, Rollback, SpareStatus, Voters};
pub use read::{Filter, known_events, unseen};
pub use recorder::EventRecorder;
pub use text::{DescribedEvent, Level, describe_event, describe_outage, time_of_day};

/// `span` in whole milliseconds.
#[must_use]
pub fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
