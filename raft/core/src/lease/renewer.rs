//! The renewing node's half of the lease protocol: turns the voters' promises into a deadline, and
//! their waits into the index up to which revocations are cleared.

use std::collections::BTreeMap;

use leasehold_model::{BootNanos, NodeId};

use super::{Clearance, Promise, RenewalId, StandIn, Timing, reached_by_quorum};
use crate::state::State;

/// What one run of a daemon has heard from the voters. Every method that takes a `state` needs the
/// node's newest applied state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Renewer {
    incarnation: u64,
    /// Promises for renewals that were sent before this time do not count.
    counts_from: BootNanos,
    /// For each voter, the send time of the latest renewal whose promise counts.
    promised: BTreeMap<NodeId, BootNanos>,
    /// Each voter's [`Clearance::waited`].
    waited: BTreeMap<NodeId, u64>,
    cleared: u64,
    stand_in: Option<StandIn>,
}

impl Renewer {
    #[must_use]
    pub fn new(incarnation: u64) -> Self {
        Self {
            incarnation,
            counts_from: BootNanos::default(),
            promised: BTreeMap::new(),
            waited: BTreeMap::new(),
            cleared: 0,
            stand_in: None,
        }
    }

    /// Counts this node's own promises and waits for the spare too. Call this only once the arbiter has
    /// named this node.
    pub fn handle_win(&mut self, stand_in: StandIn) {
        self.stand_in = Some(stand_in);
    }

    #[must_use]
    pub fn stand_in(&self) -> Option<StandIn> {
        self.stand_in
    }

    /// Handles a promise by `voter`.
    pub fn handle_promise(&mut self, voter: NodeId, promise: &Promise, state: &State) {
        let RenewalId { incarnation, sent } = promise.renewal;
        if incarnation == self.incarnation
            && sent >= self.counts_from
            && promise.must_know <= state.applied
        {
            let latest = self.promised.entry(voter).or_default();
            *latest = sent.max(*latest);
        }
        self.handle_clearance(voter, promise.clearance, state);
    }

    /// Handles the [`Clearance`] in any message of `node`.
    pub fn handle_clearance(&mut self, node: NodeId, clearance: Clearance, state: &State) {
        let waited = self.waited.entry(node).or_default();
        *waited = clearance.waited.max(*waited);
        let by_quorum = self.by_quorum(state, &self.waited);
        // Beyond the applied index the voters may be others.
        let by_quorum = by_quorum.unwrap_or(0).min(state.applied);
        self.cleared = self.cleared.max(by_quorum).max(clearance.cleared);
    }

    /// Drops all promises, because the clock may have stood still since their renewals were sent.
    pub fn handle_clock_jump(&mut self, now: BootNanos) {
        self.promised.clear();
        self.counts_from = now;
    }

    /// The send time of the latest renewal that a quorum has answered.
    #[must_use]
    pub fn renewed_at(&self, state: &State) -> Option<BootNanos> {
        self.by_quorum(state, &self.promised)
    }

    fn by_quorum<T: Ord + Copy>(&self, state: &State, values: &BTreeMap<NodeId, T>) -> Option<T> {
        let speaker = |voter| self.stand_in.map_or(voter, |won| won.speaker_for(voter));
        reached_by_quorum(&state.voters, |voter| values.get(&speaker(voter)).copied())
    }

    /// Until when this node may answer for the leases that it has in `state`. `timing` must be the
    /// timing of `state`.
    #[must_use]
    pub fn deadline(&self, state: &State, timing: &Timing) -> Option<BootNanos> {
        self.renewed_at(state).map(|sent| timing.holder_deadline(sent))
    }

    /// No node will ever again answer under a deadline that a revocation up to this index ended.
    #[must_use]
    pub fn cleared(&self) -> u64 {
        self.cleared
    }

    /// Whether this node may take new leases and addresses from `state`. If not, a node whose lease
    /// was revoked may still be answering for them.
    #[must_use]
    pub fn may_act_on(&self, state: &State) -> bool {
        !state.revokes_lease_after(self.cleared)
    }
}
