//! Gets a leader elected after members were [rolled back](crate::rollback), or says why none is.
//!
//! If no voter has the committed entries, the member with the newest log stands for election even
//! without a vote of its own. Raft allows that, because it still needs a quorum of the voters.

use leasehold_model::NodeId;
use leasehold_raft_core::leadership::Logs;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;

use super::RaftNode;
use crate::clock::boot_now;
use crate::rollback::MissingEntries;

impl RaftNode {
    /// Draws the conclusions from a round of queries. `committed` was known before the round began.
    pub(super) fn handle_logs(&self, logs: Logs, committed: u64) {
        if let Some(last) = logs.last_surviving().filter(|last| *last < committed && !self.is_led())
        {
            self.inner.rollbacks.give_up_after(last);
            tracing::error!(
                "members were rolled back to snapshots, and no disk has the committed entries after \
                 {last}; the cluster goes on without them, so check its latest changes"
            );
        }
        self.inner.discovery.logs.send_replace(logs);
    }

    /// Whether this node must campaign although it has no vote. A voter that still answers renewals
    /// was not rolled back, whatever a copy of it says.
    pub(super) fn must_lead_without_vote(&self) -> bool {
        !self.liveness().borrow().has_quorum
            && self.logs().needs_leader_without_vote(self.node(), self.known_committed())
    }

    pub(super) async fn lacks_committed_entries(&self) -> bool {
        let last = self.engine().raft.data_metrics().borrow_watched().last_log;
        self.inner.rollbacks.is_incomplete(last).await
    }

    /// The logs of the members that answered the last query. Empty while all is well.
    #[must_use]
    pub fn logs(&self) -> Logs {
        self.inner.discovery.logs.borrow().clone()
    }

    /// The highest index that this node or a peer knows to be committed.
    #[must_use]
    pub fn known_committed(&self) -> u64 {
        self.inner.rollbacks.committed().max(self.inner.state.borrow().applied)
    }

    #[must_use]
    pub fn missing_entries(&self) -> Option<MissingEntries> {
        let lack = || self.logs().voters_lack(self.known_committed());
        let unsigned = self.unsigned_witness().map(MissingEntries::Unsigned);
        unsigned.or_else(|| lack().then_some(MissingEntries::NotOnVoters))
    }

    /// Whether this node [has a leader](Self::has_leader) whose entries the directors accept.
    #[must_use]
    pub fn has_working_leader(&self) -> bool {
        self.has_leader() && self.unsigned_witness().is_none()
    }

    /// The witness whose unsigned data keeps this node from applying the log.
    pub(super) fn unsigned_witness(&self) -> Option<NodeId> {
        let witness = self.inner.rollbacks.unsigned(boot_now())?;
        let status = self.status();
        let is_held_up = match witness == self.node() {
            true => status.applied < status.last_log,
            false => status.last_log < Some(self.known_committed()),
        };
        is_held_up.then_some(witness)
    }

    /// On the leader: receives the name of each member that is found to have lost entries.
    #[must_use]
    pub fn rolled_back_members(&self) -> watch::Receiver<String> {
        self.inner.rollbacks.last_found.subscribe()
    }
}
