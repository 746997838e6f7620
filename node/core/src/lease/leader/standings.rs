//! What the leader tells the [leadership policy](leasehold_raft_core::leadership) about the members.

use leasehold_model::NodeId;
use leasehold_raft_core::leadership::{Standing, Standings};

use super::Leader;
use crate::quorum::votes::wanted_voters;

impl Leader {
    #[must_use]
    pub fn standings(&self) -> Standings {
        if self.term.is_none() {
            return Standings::default();
        }
        let state = &self.state;
        // While votes move, a member that loses its vote or has not got it yet must not lead.
        let wanted = wanted_voters(state, &self.failures.liveness.failed_members());
        let votes = |node| state.voters.iter().chain([&wanted]).all(|set| set.contains(&node));
        let standing = |node: NodeId| Standing {
            is_connected: self.reports.is_connected(node),
            is_ready: votes(node) && self.reports.is_ready(node),
            leases: self.holdings.count(node),
        };
        Standings {
            members: state.members.keys().map(|node| (*node, standing(*node))).collect(),
            is_moving: self.in_flight.any()
                || self.schedule.is_triggered()
                || self.awaits_reports(self.step_began).is_some()
                || self.holdings.handovers().next().is_some()
                // An election would delay the news of its commit, and so its clearance.
                || self.has_uncleared_revocation()
                || state.applied < self.inherited,
        }
    }
}
