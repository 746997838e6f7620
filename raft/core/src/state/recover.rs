//! Recovery after a permanent loss of quorum: builds a new cluster's state from a surviving member.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{Epoch, NodeId};

use super::{Lease, Revocations, State};

/// How far the log index jumps in a recovery. Epochs are log indices, so the jump must pass every
/// entry that the lost cluster may have written without the survivor. 2^32 is fifty days at a
/// thousand entries a second, and still allows four billion recoveries.
pub const RECOVERY_GAP: u64 = 1 << 32;

/// A placeholder for any holder in the lost cluster. No real node has this id.
pub(super) const LOST: NodeId = NodeId(0);

impl State {
    /// The initial state of the new cluster `cluster`. `survivor` becomes node 1, the only member.
    /// Returns `None` if `survivor` is not a member.
    ///
    /// The configuration and its revision are kept. Tokens and client certificates are dropped, because
    /// they name the lost cluster's CA.
    ///
    /// Every lease gets the placeholder holder `LOST`, so the first leader waits for each lease to
    /// expire. The old holder's kernel may answer until then.
    ///
    /// Log indices, and therefore epochs, jump by [`RECOVERY_GAP`]. So every new fencing token is
    /// higher than all tokens of the lost cluster, including tokens that the survivor never saw.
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
            let since_unix_ms = lease.since_unix_ms;
            let holder = Some(LOST);
            *lease = Lease { since_unix_ms, epoch, holder, ..Lease::default() };
        }
        // The lost cluster's revocations name its nodes, whose ids the new cluster reuses.
        if let Some(revocations) = &mut self.revocations {
            let of_leases = [(LOST, self.applied)].into();
            *revocations = Revocations { of_leases, of_rules: self.applied };
        }
        self.voters = vec![[NodeId(1)].into()];
        self.spare_vote = None;
        self.retiring.clear();
        self.stopped.clear();
        self.spare_addresses.clear();
        self.own_real_servers.clear();
        self.draft = None;
        // The lost members may have stored a confirmation.
        self.unconfirmed = None;
        self.pause = None;
        self.recover_migration(survivor, NodeId(1));
        self.pins.clear();
        self.client_check_failures.clear();
        self.client_records = Arc::default();
        self.unfinished = Arc::default();
        self.tokens.clear();
        self.clients = self.clients.map(|_| Arc::default());
        Arc::make_mut(&mut self.journal).absent.clear();
        self.lineage = self.lineage.map(|lineage| Arc::new(lineage.restarted(self.applied)));
        (self.predecessor, self.yielded_to) = (None, None);
        self.forks.iter_mut().for_each(|forks| Arc::make_mut(forks).verdicts.clear());
        self.follow_membership();
        Some(self)
    }

    /// Before a recovery: takes over the configuration of `newer`, another member's state. The
    /// revision keeps its number, unless this log has already used that index.
    pub fn adopt_config(&mut self, newer: &Self) {
        let origin = newer.current_revision().origin;
        let at = origin.map_or(0, |origin| origin.at_unix_ms);
        self.applied = newer.revision.0.max(self.applied + 1);
        self.unconfirmed = None;
        // What `newer` only rehearses must not be served, and what it serves needs groups.
        let has_no_groups = self.leases.is_empty();
        if has_no_groups {
            self.migration = newer.is_rehearsing().then(Arc::default);
            self.reconcile_groups(self.applied, at, &self.config.clone());
        }
        self.apply_config(self.applied, at, &newer.config, origin.map(|origin| &origin.note), None);
        if has_no_groups {
            self.migration.clone_from(&newer.migration);
        }
        if let Some((own, newer)) = self.lineage.as_mut().zip(newer.lineage.as_ref()) {
            Arc::make_mut(own).revisions = newer.revisions;
        }
    }
}
