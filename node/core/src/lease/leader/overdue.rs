//! Detects holders that keep renewing but do not apply the log.
//!
//! Renewals need no disk access. A director whose log is stuck would therefore keep its leases for
//! ever, and never learn that it should hand a lease over or drop an address. A director whose
//! kernel is stuck would keep a lease that it can't open. After a grace period the leader
//! revokes such a lease, as if its holder were unreachable.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Epoch, GroupId, NodeId};
use leasehold_raft_core::state::State;

use crate::lease::holdings::Holdings;

/// For each lease, the time since which its holder has been failing to act on a log entry.
#[derive(Clone, Debug, Default)]
pub(super) struct OverdueHolders(BTreeMap<(GroupId, Epoch), BootNanos>);

impl OverdueHolders {
    /// Records the leases whose holder has not yet acted on a grant, a handover or a retiring
    /// address. `programmed` has each member's last reported log index: the index that the member's
    /// kernel reflects.
    ///
    /// `timer_start` is `None` while a revocation is not cleared. No member may act then, so a new
    /// timer would let one revocation cause the next. Running timers go on.
    pub(super) fn update(
        &mut self,
        state: &State,
        holdings: &Holdings,
        programmed: &BTreeMap<NodeId, u64>,
        timer_start: Option<BootNanos>,
    ) {
        let behind = programmed.iter().flat_map(|(node, index)| holdings.after(*node, *index));
        let asked = holdings.handovers().chain(behind);
        let retiring = state.retiring.iter().map(|item| (item.group, item.epoch));
        let owed: BTreeMap<_, _> = asked
            .chain(retiring)
            .filter_map(|lease| Some((lease, self.since(lease).or(timer_start)?)))
            .collect();
        self.0 = owed;
    }

    /// Since when the lease's holder has been failing to act on the log.
    pub(super) fn since(&self, lease: (GroupId, Epoch)) -> Option<BootNanos> {
        self.0.get(&lease).copied()
    }

    /// The holder and epoch of each lease whose holder has failed to act on the log for `limit`.
    pub(super) fn revocable(
        &self,
        state: &State,
        limit: Duration,
        now: BootNanos,
    ) -> impl Iterator<Item = (NodeId, Epoch)> {
        let overdue = self.0.iter().filter(move |(_, since)| now.since(**since) >= limit);
        overdue.filter_map(|((group, epoch), _)| {
            let lease = state.leases.get(group).filter(|lease| lease.epoch == *epoch)?;
            Some((lease.holder?, *epoch))
        })
    }

    /// False if the lease's holder has failed to act on the log for longer than `limit`.
    pub(super) fn may_renew(
        &self,
        lease: (GroupId, Epoch),
        limit: Duration,
        now: BootNanos,
    ) -> bool {
        self.since(lease).is_none_or(|since| now.since(since) <= limit)
    }
}

#[cfg(test)]
mod tests {
    use leasehold_raft_core::state::Lease;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(4);

    fn at(seconds: u64) -> BootNanos {
        BootNanos(seconds * 1_000_000_000)
    }

    const NAME: (GroupId, Epoch) = (GroupId(1), Epoch(7));

    fn held() -> State {
        let lease = Lease { holder: Some(NodeId(1)), epoch: NAME.1, ..Lease::default() };
        State { leases: [(NAME.0, lease)].into(), ..State::default() }
    }

    fn holdings(state: &State) -> Holdings {
        let mut holdings = Holdings::default();
        holdings.update(state);
        holdings
    }

    fn kept(overdue: &OverdueHolders, now: BootNanos) -> bool {
        overdue.may_renew(NAME, LIMIT, now)
    }

    #[test]
    fn a_holder_that_ignores_a_handover_is_confirmed_for_a_while_only() {
        let mut state = held();
        let programmed = BTreeMap::from([(NodeId(1), 7)]);
        let mut overdue = OverdueHolders::default();
        overdue.update(&state, &holdings(&state), &programmed, Some(at(10)));
        assert!(kept(&overdue, at(1000)), "nothing is asked of it");
        state.leases.get_mut(&NAME.0).expect("inserted above").handover = Some(NodeId(2));
        overdue.update(&state, &holdings(&state), &programmed, Some(at(1000)));
        overdue.update(&state, &holdings(&state), &programmed, Some(at(1003)));
        assert!(kept(&overdue, at(1004)));
        assert!(!kept(&overdue, at(1005)));
        state.leases.get_mut(&NAME.0).expect("inserted above").handover = None;
        overdue.update(&state, &holdings(&state), &programmed, Some(at(1006)));
        assert!(kept(&overdue, at(1006)));
    }

    #[test]
    fn a_holder_whose_kernel_is_behind_its_grant_is_confirmed_for_a_while_only() {
        let state = held();
        let mut overdue = OverdueHolders::default();
        overdue.update(&state, &holdings(&state), &BTreeMap::new(), Some(at(10)));
        assert!(kept(&overdue, at(1000)), "it was not heard of");
        let behind = BTreeMap::from([(NodeId(1), 6), (NodeId(2), 9)]);
        overdue.update(&state, &holdings(&state), &behind, Some(at(1000)));
        overdue.update(&state, &holdings(&state), &behind, Some(at(1003)));
        assert!(kept(&overdue, at(1004)));
        assert!(!kept(&overdue, at(1005)));
        overdue.update(
            &state,
            &holdings(&state),
            &BTreeMap::from([(NodeId(1), 7)]),
            Some(at(1006)),
        );
        assert!(kept(&overdue, at(1006)));
    }
}
