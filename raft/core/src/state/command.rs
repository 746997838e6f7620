//! The log entry: what may be proposed, and what came of it.

use std::sync::Arc;

use leasehold_model::{Config, Epoch, GroupId, NodeId, Override, RealName, Revision, Role};
use serde::{Deserialize, Serialize};

use super::format::{first, is_first};
use super::{Cause, Choice, News, Note, Origin, Part, Retiring, Silence};
use crate::lease::Timing;

/// A [`Command`] and when its proposer's wall clock said it was. The time is for people to read
/// and for tokens to expire by; no lease depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub at_unix_ms: u64,
    pub command: Command,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// The first entry of a cluster: its identity and its first member, node 1.
    Found {
        cluster: String,
        name: String,
        address: String,
    },
    /// Replace the configuration; refused where `if_revision` is not the one in force.
    Apply {
        /// The log's cache, the replication tasks and the state share one copy.
        config: Arc<Config>,
        #[serde(default)]
        if_revision: Option<Revision>,
        /// Absent in entries from versions without notes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<Note>,
    },
    /// Change items of the configuration. Since format 3.
    Revise(Part),
    /// Drop the parts of a revision that will not be completed. Since format 3.
    Discard,
    /// Give the group to `holder`. A no-op unless `replaces` is still the group's epoch: the
    /// proposer judged that epoch over, and no other.
    Grant {
        group: GroupId,
        holder: NodeId,
        replaces: Epoch,
        cause: Cause,
    },
    /// The holder of `epoch` has stopped answering. `next` is granted the group in the same step.
    Release {
        group: GroupId,
        epoch: Epoch,
        #[serde(default)]
        next: Option<NodeId>,
        cause: Cause,
    },
    /// Several `Grant`, `Release` or `Handover` commands, each for a different group, in one entry:
    /// changing a thousand leases costs one write and one state update. Since format 2.
    Leases {
        changes: Vec<Command>,
    },
    /// Ask the holder of `epoch` to release in favour of `to`.
    Handover {
        group: GroupId,
        epoch: Epoch,
        to: NodeId,
        cause: Cause,
    },
    /// The operator wants the group on this node, whatever the priorities.
    Pin {
        group: GroupId,
        node: NodeId,
    },
    /// Priorities decide again where the group is.
    Unpin {
        group: GroupId,
    },
    /// The old holders of these addresses no longer answer for them. Exactly these: an address
    /// that came back meanwhile and left again has another item, and waits for its own.
    Retired {
        items: Vec<Retiring>,
    },
    /// The daemon of `node` has started, and closed the fence before it said so: every lease of
    /// its earlier starts is over. A no-op for a start that is not later than the last one known,
    /// so a copy of this message that arrives late takes nothing from the running daemon.
    Started {
        node: NodeId,
        incarnation: u64,
        /// The latest format that this daemon reads.
        #[serde(default = "first", skip_serializing_if = "is_first")]
        format: u8,
    },
    Drain {
        node: NodeId,
        drained: bool,
    },
    /// `leasehold member promote` and `demote`.
    Vote {
        node: NodeId,
        votes: bool,
    },
    AddToken {
        hash: String,
        role: Role,
        expires_unix_ms: u64,
    },
    /// Use a token up. The new member's id is this entry's index.
    Admit {
        token_hash: String,
        name: String,
        address: String,
    },
    /// The member is reached at another address from now on. Since format 2.
    Address {
        node: NodeId,
        address: String,
    },
    /// Set an operator's override of a real server, or clear it if `word` is absent. Refused if the
    /// configuration has no such real server.
    Override {
        real_server: RealName,
        #[serde(default)]
        word: Option<Override>,
    },
    /// Remove a member. Its certificate is refused, and its leases are reassigned once expired.
    Remove {
        node: NodeId,
    },
    /// An operator's command, with who gave it. Since format 4.
    Asked {
        author: String,
        command: Box<Command>,
    },
    /// Add what a member has observed to the journal. Since format 4.
    Record {
        news: Vec<News>,
    },
    /// Begin a silence, or end it. Since format 4.
    Silence(Option<Silence>),
    /// Change the timing. Since format 5.
    Retime {
        /// The timing until now. It is used only for the first change: the log lacks it until then.
        from: Box<Timing>,
        to: Box<Timing>,
        choice: Choice,
    },
    /// No holder answers any more by a longer ttl than the change at `index` set. Since format 5.
    Shortened {
        index: u64,
    },
}

/// What an entry did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Done,
    Applied {
        revision: Revision,
        changed: bool,
    },
    Admitted {
        node: NodeId,
        role: Role,
    },
    /// Another revision is in force than the proposer expected. Nothing changed.
    Conflict {
        expected: Revision,
        in_force: Revision,
        /// The origin of the revision in force.
        #[serde(default)]
        origin: Option<Origin>,
    },
    /// The outcome of each change of a [`Command::Leases`], in order.
    Each(Vec<Outcome>),
    /// It was about an epoch that had passed, or a draft that was dropped. Nothing changed.
    Stale,
    /// Nothing changed, and the proposer should hear why.
    Refused(String),
}

impl Command {
    /// One command for these changes of leases. A single one stays as it is, in format 1.
    #[must_use]
    pub fn batch(changes: Vec<Self>) -> Self {
        match <[Self; 1]>::try_from(changes) {
            Ok([only]) => only,
            Err(changes) => Self::Leases { changes },
        }
    }

    /// The changes of a [`batch`](Self::batch).
    #[must_use]
    pub fn changes(&self) -> &[Self] {
        if let Self::Leases { changes } = self { changes } else { std::slice::from_ref(self) }
    }
}
