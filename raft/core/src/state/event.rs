//! What happened in the cluster, as people and their tools read it. No decision depends on it.

use leasehold_model::{Cause, Epoch, Revision};
use serde::{Deserialize, Serialize};

/// Members and instances go by name, since an event outlives them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// By the wall clock of the member that saw it.
    pub at_unix_ms: u64,
    #[serde(flatten)]
    pub what: What,
    /// Only a move has one.
    #[serde(flatten)]
    pub account: Account,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum What {
    Moved(Move),
    /// These leases ran out, and their holder opened them again under the same epoch.
    Lapsed {
        instances: Vec<String>,
        node: String,
        closed_ms: u64,
    },
    /// The leader does not hear the member any more, or the member has said that it stops.
    MemberLost {
        node: String,
        stopped: bool,
    },
    MemberBack {
        node: String,
    },
    /// `node` has no leader, and reaches so many of the voters, itself included.
    QuorumLost {
        node: String,
        reached: usize,
        voters: usize,
    },
    QuorumBack {
        node: String,
        lost_ms: u64,
    },
    /// A real server went up or down, according to the serving director's health checks.
    RealServer {
        node: String,
        virtual_server: String,
        real_server: String,
        up: bool,
        reason: String,
    },
    /// A virtual server has gained or lost its quorum of real servers.
    VirtualServer {
        node: String,
        virtual_server: String,
        up: bool,
    },
    /// Something else changed the kernel, and the director undid that.
    Repaired {
        node: String,
        repair: String,
    },
    /// `count` real server changes and repairs came too fast to be recorded.
    Omitted {
        node: String,
        count: u64,
    },
    /// What an operator asked for. `author` is unknown while a member runs an earlier version.
    Asked {
        author: Option<String>,
        #[serde(flatten)]
        act: Act,
    },
    /// Not in the journal: it is read from the [`History`](super::History).
    Revised {
        revision: Revision,
        author: Option<String>,
        message: String,
        summary: String,
        instances: Vec<String>,
    },
}

/// The instances that one log entry took from one holder to another, for one cause.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Move {
    /// Sorted, and never empty.
    pub instances: Vec<String>,
    pub epoch: Epoch,
    pub from: Option<String>,
    pub to: Option<String>,
    pub cause: Cause,
    /// Who asked for the `move` or `drain` behind it.
    pub author: Option<String>,
    /// The instances are shared: `from` stopped serving them, or `to` began.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
    /// `from` was the last director to serve these shared instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub last: bool,
}

/// What only the leader knows of a move. It adds this once the new holder has renewed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The facts behind the cause, for the move's first instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// From the old holder's release, or else its last renewal, to the new holder's first renewal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "act", rename_all = "snake_case")]
pub enum Act {
    Move {
        instances: Vec<String>,
        to: String,
    },
    Unpin {
        instances: Vec<String>,
    },
    Drain {
        node: String,
    },
    Undrain {
        node: String,
    },
    Join {
        node: String,
    },
    Promote {
        node: String,
    },
    Demote {
        node: String,
    },
    Remove {
        node: String,
    },
    /// `word` is `drain`, `disable`, `weight N` or `enable`.
    RealServer {
        virtual_server: String,
        real_server: String,
        word: String,
    },
    Silence {
        until_unix_ms: u64,
        message: String,
    },
    EndSilence,
    /// `timing` is the profile's name and its ttl.
    Timing {
        timing: String,
        auto: bool,
    },
}

/// What a member adds to the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum News {
    Event(Event),
    /// The leader's details for the move of `instance` in `epoch`.
    Account {
        epoch: Epoch,
        instance: String,
        account: Account,
    },
}

impl News {
    /// Whether it says that a member is lost or back. Followers' `status` depends on such news, so
    /// it is recorded even while a disk is full.
    #[must_use]
    pub fn is_presence(&self) -> bool {
        matches!(
            self,
            Self::Event(Event { what: What::MemberLost { .. } | What::MemberBack { .. }, .. })
        )
    }
}

impl Event {
    #[must_use]
    pub fn new(at_unix_ms: u64, what: What) -> Self {
        Self { at_unix_ms, what, account: Account::default() }
    }

    #[must_use]
    pub fn as_move(&self) -> Option<&Move> {
        if let What::Moved(moved) = &self.what { Some(moved) } else { None }
    }
}

impl What {
    /// The instances that it names.
    #[must_use]
    pub fn instances(&self) -> &[String] {
        match self {
            Self::Moved(Move { instances, .. })
            | Self::Lapsed { instances, .. }
            | Self::Revised { instances, .. }
            | Self::Asked { act: Act::Move { instances, .. } | Act::Unpin { instances }, .. } => {
                instances
            }
            Self::MemberLost { .. }
            | Self::MemberBack { .. }
            | Self::QuorumLost { .. }
            | Self::QuorumBack { .. }
            | Self::RealServer { .. }
            | Self::VirtualServer { .. }
            | Self::Repaired { .. }
            | Self::Omitted { .. }
            | Self::Asked { .. } => &[],
        }
    }

    /// Whether it is of a kind that can come by the thousand. Those have limits of their own, so
    /// that a flapping real server can't push a failover out.
    #[must_use]
    pub fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::RealServer { .. }
                | Self::VirtualServer { .. }
                | Self::Repaired { .. }
                | Self::Omitted { .. }
                | Self::Asked { act: Act::RealServer { .. }, .. }
        )
    }
}
