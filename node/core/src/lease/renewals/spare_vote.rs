//! What an armed director's renewals say about its need for the [spare vote](crate::quorum::spare_vote).

use leasehold_model::{BootNanos, NodeId};
use leasehold_raft_core::lease::{StandIn, spare_among};

use super::Renewals;

impl Renewals {
    /// The arbiter has named this director. Repeated calls change nothing.
    pub fn handle_win(&mut self, spare: NodeId) {
        let stand_in = StandIn { spare, host: self.node };
        self.is_urgent |= self.renewer.stand_in() != Some(stand_in);
        self.renewer.handle_win(stand_in);
    }

    pub(super) fn uses_spare_vote(&self) -> bool {
        self.renewer.stand_in().is_some_and(|won| won.is_in_use(&self.state.voters))
    }

    /// When the peer counts as lost, unless it is heard. A holder decides after half a ttl, and a standby
    /// after a whole ttl, so a cut leaves the VIPs where they are.
    pub(super) fn misses_peer_from(&self) -> Option<BootNanos> {
        spare_among(&self.state.voters)?;
        let peer = self.voters().pop_first()?;
        let ttl = self.timing.ttl;
        let heard = self.detector.last_good(peer).max(self.renewing_since);
        let answered = self.renewer.renewed_at(&self.state).unwrap_or_default();
        let holds = self.latest_grants.contains_key(&self.node);
        // A standby's last answer may be one of its intervals older than the fault.
        let patience = if holds { ttl / 2 } else { ttl + self.timing.standby_interval() };
        Some(answered.max(self.renewing_since).after(patience).min(heard.after(ttl)))
    }
}
