//! The replicated state: what every member computes from the log, entry by entry.
//!
//! [`State::apply`] is a function of the state and the entry alone. Whatever depends on a clock,
//! on a member's health or on who answers whom was decided before the entry was proposed.

mod address;
mod apply;
mod command;
mod draft;
mod event;
mod format;
mod history;
mod journal;
mod lease;
mod packed;
mod recover;
mod shares;
mod timing;
mod view;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{Config, GroupId, NodeId, Overrides, Revision, Role, pairs};
use serde::{Deserialize, Serialize};

pub use command::{Command, Entry, Outcome};
pub use draft::{Draft, Part, Then, is_small};
pub use event::{Account, Act, Event, Move, News, What};
pub use format::{CHANGES, EVENTS, FIRST, FORMAT};
pub use history::{
    BYTES_KEPT, History, MESSAGE_MAX, NotKept, Note, Origin, REVISIONS_KEPT, Revised,
};
pub use journal::{Absence, EVENTS_KEPT, Journal, SILENCES_MS, Silence, Totals};
pub use lease::{Lease, Retiring};
pub use leasehold_model::Cause;
pub use recover::RECOVERY_GAP;
pub use shares::Shares;
pub use timing::{Choice, Retimed};
pub use view::{Elsewhere, Held};

/// Everything the group agrees on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The index of the last entry applied.
    pub applied: u64,
    /// The cluster's permanent identifier.
    pub cluster: String,
    pub members: BTreeMap<NodeId, Member>,
    pub revision: Revision,
    /// Shared: a state is copied with every batch of entries, and this is the bulk of it.
    pub config: Arc<Config>,
    /// Absent in snapshots of older versions. Omitted while empty, so that they can read ours.
    #[serde(default, skip_serializing_if = "nothing_noted")]
    pub history: Arc<History>,
    /// The revision that is being sent, if it needs several entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draft: Option<Draft>,
    /// The group of each instance in `config` that is not shared. A sync group's have the same.
    pub groups: Arc<BTreeMap<String, GroupId>>,
    /// The groups of each shared instance in `config`, one for each director.
    #[serde(default, skip_serializing_if = "nothing_shared")]
    pub shares: Arc<Shares>,
    /// Numbers of groups are not reused: a late packet of an old group must not meet a new one.
    pub next_group: u32,
    /// One for each group in `groups` and `shares`.
    pub leases: BTreeMap<GroupId, Lease>,
    /// Addresses that an old holder may still answer for.
    pub retiring: Vec<Retiring>,
    /// Where the operator moved a group to. Outranks priority until the group leaves that node.
    pub pins: BTreeMap<GroupId, NodeId>,
    /// Operators' overrides of real servers in `config`. Absent in snapshots of older versions.
    /// Omitted while empty, so that they can read ours.
    #[serde(default, with = "pairs", skip_serializing_if = "none_said")]
    pub overrides: Arc<Overrides>,
    /// Unused join tokens by the hex SHA-256 of their secret.
    pub tokens: BTreeMap<String, Token>,
    /// Earlier versions skip this and `silence` when they read a snapshot.
    #[serde(default)]
    pub journal: Arc<Journal>,
    /// The latest silence, which may have ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silence: Option<Silence>,
    /// Absent while the cluster has the timing that it was founded with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retimed: Option<Retimed>,
}

/// A node that was admitted and not removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    /// host:port, as its peers reach it.
    pub address: String,
    pub role: Role,
    /// Holds nothing until undrained.
    #[serde(default)]
    pub drained: bool,
    /// The operator wants this member to vote. It becomes a voter once it has caught up.
    #[serde(default)]
    pub votes: bool,
    /// The number of the daemon's latest start. A daemon uses no lease before the log says that
    /// this start is the latest: what earlier ones held was released in the same step.
    #[serde(default)]
    pub incarnation: u64,
    /// The latest format of entries that its daemon reads, as it said with that start.
    #[serde(default = "format::first", skip_serializing_if = "format::is_first")]
    pub format: u8,
}

/// Permission for one unknown machine to join once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub role: Role,
    /// Milliseconds of the Unix epoch, by the clock of the node that proposes the admission.
    pub expires_unix_ms: u64,
}

fn none_said(overrides: &Arc<Overrides>) -> bool {
    overrides.is_empty()
}

fn nothing_shared(shares: &Arc<Shares>) -> bool {
    shares.is_empty()
}

fn nothing_noted(history: &Arc<History>) -> bool {
    history.is_empty()
}
