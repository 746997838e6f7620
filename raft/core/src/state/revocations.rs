//! The entries that take something from a node without its consent. The
//! [lease protocol](crate::lease) explains how they are waited out.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Epoch, GroupId, NodeId};
use serde::{Deserialize, Serialize};

use super::{Command, Outcome, State};

/// The log index of the latest revocation of each kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Revocations {
    /// For each node, the last entry that ended a lease which the node had not released.
    pub of_leases: BTreeMap<NodeId, u64>,
    /// The last entry that changed the rules for every node: the voters, or a shorter ttl.
    pub of_rules: u64,
}

impl Revocations {
    /// The last revocation that concerns `node`.
    #[must_use]
    pub fn of(&self, node: NodeId) -> u64 {
        self.of_leases.get(&node).copied().unwrap_or(0).max(self.of_rules)
    }

    /// The last revocation of any node's lease.
    fn last_of_leases(&self) -> u64 {
        self.of_leases.values().copied().max().unwrap_or(0)
    }

    #[must_use]
    pub fn last(&self) -> u64 {
        self.last_of_leases().max(self.of_rules)
    }
}

impl State {
    /// False only in an empty log, and in a cluster that version 0.1.0 has stored. No lease opens then.
    #[must_use]
    pub fn renews_with_voters(&self) -> bool {
        self.revocations.is_some()
    }

    /// Whether an entry after `index` has revoked a lease.
    #[must_use]
    pub fn revokes_lease_after(&self, index: u64) -> bool {
        self.revocations.as_ref().is_some_and(|all| all.last_of_leases() > index)
    }

    /// The next entry by which the founder of a new cluster sets today's defaults, before its own start.
    #[must_use]
    pub fn next_default(&self) -> Option<Command> {
        let next =
            if self.renews_with_voters() { Command::AutoQuorum } else { Command::RenewWithVoters };
        self.lacks_default_quorum().then_some(next)
    }

    /// Applies Raft's membership entry at `index`.
    pub fn apply_voters(&mut self, index: u64, voters: Vec<BTreeSet<NodeId>>) {
        self.skip(index);
        if self.voters != voters {
            self.voters = voters;
            self.revoke_rules(index);
        }
    }

    /// Whether the voters may change again, or a longer ttl may be forgotten. That is so once no
    /// node can have a deadline from earlier rules. `cleared` is from
    /// [`Renewer::cleared`](crate::lease::Renewer::cleared).
    #[must_use]
    pub fn rules_are_settled(&self, cleared: u64) -> bool {
        self.revocations.as_ref().is_none_or(|revocations| revocations.of_rules <= cleared)
    }

    pub(super) fn renew_with_voters(&mut self, index: u64) -> Outcome {
        if self.renews_with_voters() {
            return Outcome::Stale;
        }
        self.revocations = Some(Revocations { of_rules: index, ..Revocations::default() });
        Outcome::Done
    }

    pub(super) fn revoke_rules(&mut self, index: u64) {
        if let Some(revocations) = &mut self.revocations {
            revocations.of_rules = index;
        }
    }

    /// Records that the entry at `index` ends `epoch` without a release. If the group was removed,
    /// only its retiring addresses still name the holder.
    pub(super) fn revoke_lease(&mut self, index: u64, group: GroupId, epoch: Epoch) {
        let Some(revocations) = &mut self.revocations else { return };
        let current = self.leases.get(&group).filter(|lease| lease.epoch == epoch);
        let retiring =
            || self.retiring.iter().find(|item| (item.group, item.epoch) == (group, epoch));
        if let Some(holder) = current.map_or_else(|| Some(retiring()?.holder), |lease| lease.holder)
        {
            revocations.of_leases.insert(holder, index);
        }
    }
}
