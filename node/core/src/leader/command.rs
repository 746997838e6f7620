//! What goes into the [`Leader`](super::Leader), and what comes out.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Eligibility, NodeId};
use leasehold_raft_core::state::Command;

use super::{Leases, Reports};
use crate::placement::Lag;

/// A member's request to extend its leases, with its report. Sent several times per ttl.
#[derive(Clone, Debug)]
pub struct Renewal {
    pub leases: Leases,
    /// The log index that the member's fence and addresses reflect.
    pub programmed: u64,
    pub eligibility: Box<Eligibility>,
}

/// What Raft knows of the member that renews.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The member has answered one of this leader's messages within a ttl.
    pub answers: bool,
    pub votes: bool,
}

/// What became of a proposal.
#[derive(Clone, Debug)]
pub struct Settled {
    /// False where the entry may still be applied later. Its groups then stay blocked until this
    /// node is elected again, by when everything older has been applied.
    pub definite: bool,
    /// The answer for the holder, if the proposal was a release.
    pub reply: Reply,
}

/// The answer to a renewal or a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// These leases of a renewal are still good.
    Confirmed(Leases),
    /// The release is in the log, at this index.
    Committed(u64),
    /// The released leases were over already.
    Stale,
    /// The release could not be committed, for this reason.
    Failed(String),
    /// This node can't tell: the member is to ask whoever leads now.
    AskAgain,
}

/// What the loop is to do.
#[derive(Clone, Debug)]
pub enum LeaderCommand {
    /// Have a quorum confirm, in messages sent after this, that this node still leads.
    Confirm {
        round: u64,
    },
    Answer {
        request: u64,
        reply: Reply,
    },
    /// Commit `command` if this node still leads in `term`, and report what became of it.
    Propose {
        proposal: u64,
        term: u64,
        command: Command,
    },
    /// Ask the voters when they last acknowledged an earlier leader.
    AskVoters {
        term: u64,
    },
    /// Transfer the leadership to a member that holds fewer leases.
    Transfer {
        to: NodeId,
    },
    /// Transfer the leadership to any voter.
    StepDown,
    /// Show these reports to `status` and `apply`.
    Publish(Arc<Reports>),
    Log(Notice),
}

/// What an operator should read in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The loop woke up late.
    Stalled { late: Duration },
    /// A member does not keep up with the log.
    Lags { name: String, lag: Lag },
}
