//! What a new cluster takes over from a lost one.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{Epoch, NodeId};

use super::{Lease, State};

/// How many entries the lost cluster may have written that its survivor never heard of. Epochs
/// are indices of entries, so the new cluster's begin so much later. 2^32 is fifty days of a
/// thousand entries a second, which no cluster writes; 2^64 bears four thousand million recoveries.
pub const RECOVERY_GAP: u64 = 1 << 32;

/// Stands for a holder in the lost cluster. No node ever has this number.
pub(super) const LOST: NodeId = NodeId(0);

impl State {
    /// The state that `survivor` starts the cluster `cluster` with, as its node 1 and only member.
    ///
    /// The configuration and its revision stay. Every lease gets the placeholder holder `LOST`: the
    /// operator says that the old holder is gone, but its kernel may answer until the lease
    /// expires, so the first leader waits for that. Indices, and thus epochs, continue
    /// [`RECOVERY_GAP`] after the last one here, so every fencing token of the lost cluster, even
    /// one unknown to this member, is older than any new one. Join tokens are dropped: they name
    /// the lost cluster's CA.
    ///
    /// None, where `survivor` is no member.
    #[must_use]
    pub fn recovered(mut self, survivor: NodeId, cluster: &str) -> Option<Self> {
        let mut member = self.members.remove(&survivor)?;
        member.drained = false;
        member.votes = true;
        member.incarnation = 0;
        self.members = BTreeMap::from([(NodeId(1), member)]);
        for shares in Arc::make_mut(&mut self.shares).values_mut() {
            let own = shares.remove(&survivor).map(|group| (NodeId(1), group));
            for lost in std::mem::replace(shares, own.into_iter().collect()).values() {
                self.leases.remove(lost);
            }
        }
        cluster.clone_into(&mut self.cluster);
        self.applied = self.applied.saturating_add(RECOVERY_GAP);
        let epoch = Epoch(self.applied);
        for lease in self.leases.values_mut() {
            let (since_unix_ms, holder) = (lease.since_unix_ms, Some(LOST));
            *lease = Lease { since_unix_ms, epoch, holder, ..Lease::default() };
        }
        self.retiring.clear();
        self.draft = None;
        self.pins.clear();
        self.tokens.clear();
        Arc::make_mut(&mut self.journal).absent.clear();
        Some(self)
    }
}
