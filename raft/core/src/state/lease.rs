//! A group's lease as the log records it.

use leasehold_model::{Cause, Epoch, GroupId, NodeId, Zoned};
use serde::{Deserialize, Serialize};

/// Which node may hold a group. The log does not show whether that node is answering right now:
/// that depends on the node's own deadline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// `None` if the group is free.
    pub holder: Option<NodeId>,
    /// The index of the entry that last changed `holder`.
    pub epoch: Epoch,
    /// When `holder` last changed, by the proposer's wall clock; for display only.
    pub since_unix_ms: u64,
    pub cause: Cause,
    /// The holder must release in favour of this node. A share is not transferred: the named node
    /// serves its own share instead.
    #[serde(default)]
    pub handover: Option<NodeId>,
}

/// An address that left a group while a holder may still have been answering for the address.
///
/// No other node opens the address until a [`Retired`](super::Command::Retired) entry is applied.
/// That entry is proposed once the old holder reports that it has applied `index`, or once the old
/// holder's epoch has ended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Retiring {
    /// The zone is derived from the interface name in the configuration.
    #[serde(flatten)]
    pub vip: Zoned,
    pub group: GroupId,
    pub epoch: Epoch,
    pub holder: NodeId,
    /// The entry that took the address out of the group.
    pub index: u64,
    /// The group was a share. Other shared instances may open the address without waiting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared: bool,
}
