//! The groups and VIPs that this member leaves to [another history](crate::quorum::forks).

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_model::GroupId;
use leasehold_raft_core::state::{Claims, State};

#[derive(Debug, Default)]
pub(super) struct Contested {
    /// What the statements of other sides have closed. The log may not say so yet.
    pub(super) heard: Arc<Claims>,
    /// Those, and what the log has closed.
    pub(super) claims: Arc<Claims>,
    pub(super) groups: BTreeSet<GroupId>,
}

impl Contested {
    /// Returns whether the claims have changed.
    pub(super) fn update(&mut self, state: &State) -> bool {
        let mut claims = state.closed_claims();
        claims.extend(self.heard.iter());
        self.groups = state.groups_closed_by(&claims);
        let differs = claims != *self.claims;
        if differs {
            self.claims = Arc::new(claims);
        }
        differs
    }
}
