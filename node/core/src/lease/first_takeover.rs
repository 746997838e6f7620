//! Finds out which groups the cluster holds, on a director that has yet to serve with it.
//!
//! Such a director may start beside a keepalived that serves the same VIPs. Until the cluster holds a
//! group, the director treats it as if it had `foreign_master = yield`: it does not fence the VIPs,
//! and reports [whether they are in use](crate::host::yielding).

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_model::{BootNanos, GroupId};
use leasehold_raft_core::state::State;
use serde::{Deserialize, Serialize};

use crate::observability::outages::Daemon;
use crate::placement::timers::STALE_LEASE_TTLS;

/// What a director has seen the cluster hold. It outlasts a reboot, but not `close --all`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Served {
    Groups(BTreeSet<GroupId>),
    /// Every group of a configuration. Groups that are added later are fenced at once.
    All,
}

impl Default for Served {
    fn default() -> Self {
        Self::Groups(BTreeSet::new())
    }
}

impl Served {
    /// `None` once no group is left.
    #[must_use]
    pub fn groups(&self) -> Option<BTreeSet<GroupId>> {
        if let Self::Groups(groups) = self { Some(groups.clone()) } else { None }
    }
}

#[derive(Debug)]
pub struct FirstTakeover {
    own: Daemon,
    taken: BTreeSet<GroupId>,
    /// The first applied index with this daemon's start.
    started: Option<u64>,
    leader_since: Option<BootNanos>,
}

impl FirstTakeover {
    #[must_use]
    pub fn new(own: Daemon, taken: BTreeSet<GroupId>) -> Self {
        Self { own, taken, started: None, leader_since: None }
    }

    pub fn handle_leader(&mut self, has_leader: bool, now: BootNanos) {
        self.leader_since =
            self.leader_since.or(Some(now)).filter(|_| has_leader && self.started.is_some());
    }

    /// A holder in the log proves nothing, since the last director to stop can't release its leases.
    /// It counts if its renewals are heard, its grant is new, or a leader lets the lease go on.
    pub fn handle_state(
        &mut self,
        state: &State,
        is_heard: impl Fn(Daemon) -> bool,
        ttl: Duration,
        now: BootNanos,
    ) -> Served {
        if !state.has_start(self.own.0, self.own.1) {
            return Served::Groups(self.taken.clone());
        }
        let started = *self.started.get_or_insert(state.applied);
        let has_lasted =
            self.leader_since.is_some_and(|since| now.since(since) >= ttl * STALE_LEASE_TTLS);
        for (group, lease) in state.leases.iter() {
            let Some(holder) = lease.holder else { continue };
            let renews = || {
                state
                    .members
                    .get(&holder)
                    .is_some_and(|member| is_heard((holder, member.incarnation)))
            };
            if holder == self.own.0 || lease.epoch.0 > started || has_lasted || renews() {
                self.taken.insert(*group);
            }
        }
        let has_all = !state.groups.is_empty()
            && state.groups.values().all(|group| self.taken.contains(group));
        if has_all { Served::All } else { Served::Groups(self.taken.clone()) }
    }

    /// Whether time or a renewal can change the result for the same `state`.
    #[must_use]
    pub fn doubts_holder(&self, state: &State) -> bool {
        self.started.is_some()
            && state
                .leases
                .iter()
                .any(|(group, lease)| lease.holder.is_some() && !self.taken.contains(group))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_model::{Epoch, NodeId};
    use leasehold_raft_core::state::{FORMAT, Lease};

    use super::*;

    const TTL: Duration = Duration::from_secs(1);

    /// ds2 holds the only group.
    fn held_since(epoch: u64) -> State {
        let (members, groups) = (
            crate::fixtures::directors(2, FORMAT),
            Arc::new([("web".to_owned(), GroupId(1))].into()),
        );
        let mut state = State { members, groups, applied: epoch.max(9), ..State::default() };
        let lease = Lease { holder: Some(NodeId(2)), epoch: Epoch(epoch), ..Lease::default() };
        state.leases.insert(GroupId(1), lease);
        state
    }

    #[test]
    fn a_holder_in_the_log_counts_only_with_a_sign_of_life() {
        for sign in ["none", "renewal", "grant", "leader"] {
            let (mut first, start) =
                (FirstTakeover::new((NodeId(1), 1), BTreeSet::new()), BootNanos(0));
            assert_eq!(
                first.handle_state(&held_since(5), |_| false, TTL, start),
                Served::default()
            );
            assert!(first.doubts_holder(&held_since(5)));
            first.handle_leader(sign == "leader", start);
            let (state, later) = (
                held_since(if sign == "grant" { 10 } else { 5 }),
                start.after(TTL * STALE_LEASE_TTLS),
            );
            let served = first.handle_state(&state, |_| sign == "renewal", TTL, later);
            assert_eq!(served == Served::All, sign != "none", "{sign}");
        }
    }

    #[test]
    fn neither_a_replayed_log_nor_an_empty_configuration_counts() {
        let empty = State { members: held_since(5).members, ..State::default() };
        for (incarnation, state) in [(2, held_since(5)), (1, empty)] {
            let mut first = FirstTakeover::new((NodeId(2), incarnation), BTreeSet::new());
            assert_eq!(first.handle_state(&state, |_| true, TTL, BootNanos(0)), Served::default());
        }
    }
}
