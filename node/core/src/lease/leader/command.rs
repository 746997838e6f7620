//! The inputs and outputs of the [`Leader`](super::Leader) state machine.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, MemberReport};
use leasehold_raft_core::state::Command;

use super::{Leases, Reports};
use crate::placement::Lag;

/// What a member sends the leader: what it can serve, and what it serves.
#[derive(Clone, Debug)]
pub struct ReportMessage {
    /// The member's clock, which orders its reports.
    pub sent: BootNanos,
    /// The open leases.
    pub leases: Leases,
    /// The log index that the member's fence and addresses reflect.
    pub programmed: u64,
    pub content: Box<MemberReport>,
}

/// Raft's view of the member that sent a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The member has responded to a message from this leader within the last ttl.
    pub answers: bool,
    pub votes: bool,
}

/// The outcome of a proposal.
#[derive(Clone, Debug)]
pub struct Settled {
    /// False if the entry may still be applied later. The entry's groups then stay blocked until
    /// this node is elected again. By that time all older entries are applied.
    pub definite: bool,
    /// The reply to the holder, if the proposal was a release.
    pub reply: Reply,
}

/// The reply to a report or a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The leader has the report.
    Received,
    /// The release is in the log, at this index.
    Committed(u64),
    /// The released leases had already ended.
    Stale,
    /// The release could not be committed, for this reason.
    Failed(String),
    /// This node can't decide the request. The member should retry with the current leader.
    AskAgain,
}

/// An action that the event loop must perform for the leader.
#[derive(Clone, Debug)]
pub enum LeaderCommand {
    Answer {
        request: u64,
        reply: Reply,
    },
    /// Commit `command` if this node still leads in `term`, and report the outcome.
    Propose {
        proposal: u64,
        term: u64,
        command: Command,
    },
    /// Tell the leadership policy that this node keeps stalling.
    StepDown,
    /// Make these reports available to `status` and `apply`.
    Publish(Arc<Reports>),
    Log(Notice),
}

/// A condition to log for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The event loop woke up late.
    Stalled { late: Duration },
    /// A member does not keep up with the log.
    Lags { name: String, lag: Lag },
}
