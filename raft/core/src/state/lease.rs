//! A group's lease as the log records it.

use leasehold_model::{Cause, Epoch, GroupId, NodeId, Zoned};
use serde::{Deserialize, Serialize};

/// Which node may hold a group. Only the holder's own deadline tells whether it does right now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Absent: free for anyone.
    pub holder: Option<NodeId>,
    /// The index of the entry that last changed `holder`.
    pub epoch: Epoch,
    /// When, by the proposer's wall clock; for people to read.
    pub since_unix_ms: u64,
    pub cause: Cause,
    /// The holder must release in favour of this node. For a share, that node serves its own share.
    #[serde(default)]
    pub handover: Option<NodeId>,
}

/// An address that left a group while a holder may still have been answering for it.
///
/// Nobody else opens the address until the log says [`Retired`](super::Command::Retired): the
/// old holder has reported an applied index of at least `index`, or its epoch is over.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Retiring {
    /// The zone follows the configuration's interface names.
    #[serde(flatten)]
    pub vip: Zoned,
    pub group: GroupId,
    pub epoch: Epoch,
    pub holder: NodeId,
    /// The entry that took the address out of the group.
    pub index: u64,
    /// The group was a share. Shared instances need not wait for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}
