//! The two messages of the lease protocol. Neither names a lease, so their size does not depend on
//! the number of VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};

/// Identifies a renewal. A node's later renewals have greater ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RenewalId {
    pub incarnation: u64,
    /// The sender's clock, read before the renewal was sent.
    pub sent: BootNanos,
}

/// What a node knows about revocations. Each index stays true for ever, so a late or repeated
/// message can't mislead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Clearance {
    /// The sender has waited out its own promises for every revocation up to this index.
    pub waited: u64,
    /// A quorum has done so.
    pub cleared: u64,
}

/// A node's request for a [`Promise`], sent to every voter.
///
/// Safety rests on `id` and `clearance`. The other fields help to decide when a node has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renewal {
    pub id: RenewalId,
    pub clearance: Clearance,
    /// The last log entry that the sender has applied.
    pub applied: u64,
    /// The sender has a quorum's promises, and has no news that it can't get to a leader.
    pub is_well: bool,
    /// The members that have sent the sender no good renewal for a ttl.
    pub suspects: BTreeSet<NodeId>,
    /// How long ago each suspect sent its last good renewal, if it ever did. Used to date events.
    pub last_heard: BTreeMap<NodeId, Duration>,
}

/// A voter's reply to a [`Renewal`]: for a ttl, the voter will clear no revocation that concerns
/// the renewing node and is later than `must_know`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Promise {
    pub renewal: RenewalId,
    /// The last revocation that concerns the renewing node, as far as the voter has applied the
    /// log. The promise counts only if that node has applied the revocation too.
    pub must_know: u64,
    pub clearance: Clearance,
}
