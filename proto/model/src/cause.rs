//! The reasons for which a lease moves to a director.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a lease changed holder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    #[default]
    Created,
    /// No renewal reached the leader for a whole ttl.
    Expired,
    /// The holder's daemon died, and its guard process released the lease.
    DaemonDied,
    /// The holder's daemon was stopped.
    Stopped,
    /// `leasehold move`.
    Moved,
    /// `leasehold drain`.
    Drained,
    /// A director of higher priority was eligible for the preemption delay.
    Preempted,
    /// Directors of equal priority share instances evenly.
    Balanced,
    /// A VRRP router outside the cluster is master, and `foreign_master` is `yield`.
    Yielded,
    /// The holder lost an interface or could not program the kernel.
    Unserviceable,
    /// The other members agreed that `client_check` failed, or the holder's firewall stopped all NAT.
    /// Since format 9, like that setting.
    ClientCheckFailed,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Created => "the instance was created",
            Self::Expired => "the previous holder's lease expired",
            Self::DaemonDied => "the previous holder's daemon died",
            Self::Stopped => "the previous holder was stopped",
            Self::Moved => "moved by an operator",
            Self::Drained => "the previous holder was drained",
            Self::Preempted => "preempted by a director with a higher priority",
            Self::Balanced => "moved to balance the load between directors",
            Self::Yielded => "the previous holder yielded to a router outside the cluster",
            Self::Unserviceable => "the previous holder could not serve it",
            Self::ClientCheckFailed => {
                "the client check failed on the previous holder, or its firewall stopped NAT"
            }
        })
    }
}
