//! Delays a release until the connections have been sent to the other directors. Used only with
//! connection sync.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{BootNanos, Epoch, GroupId};
use leasehold_raft_core::state::State;

use crate::lease::leader::Leases;

/// A request to send the connections of these groups. The groups' fences are already closed.
#[derive(Clone, Debug, Default)]
pub struct Handover {
    /// Increases with each request.
    pub serial: u64,
    /// The groups to send. Groups that still wait from earlier requests are included, because only
    /// the latest request is read.
    groups: BTreeMap<GroupId, Waiting>,
    pub state: Arc<State>,
}

impl Handover {
    /// The groups whose connections still need to be sent, each with the deadline for its release.
    /// `done` is the last completed request. Any other group may already have a new holder, whose
    /// connection entries must not be overwritten.
    #[must_use]
    pub fn remaining(&self, done: u64, now: BootNanos) -> BTreeMap<GroupId, BootNanos> {
        let left = self.groups.iter().filter(|(_, wait)| !wait.is_over(done, now));
        left.map(|(group, wait)| (*group, wait.until)).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Handovers {
    serial: u64,
    /// The serial of the last completed request.
    done: u64,
    waiting: BTreeMap<(GroupId, Epoch), Waiting>,
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    until: BootNanos,
    /// The first request that included this lease. `None` while the lease's addresses may still
    /// serve traffic.
    requested_in: Option<u64>,
}

impl Waiting {
    fn is_over(&self, done: u64, now: BootNanos) -> bool {
        self.until <= now || self.requested_in.is_some_and(|asked| asked <= done)
    }
}

impl Handovers {
    /// Delays the release of this lease until its connections are sent, but not beyond `until`.
    pub(super) fn expect(&mut self, lease: (GroupId, Epoch), until: BootNanos) {
        self.waiting.insert(lease, Waiting { until, requested_in: None });
    }

    /// Removes each lease from `closed` that must wait until its connections are sent. `closed` has
    /// the leases whose addresses have stopped serving. Returns a new request if some removed lease
    /// was in no earlier request.
    pub(super) fn hold_back(
        &mut self,
        closed: &mut Leases,
        state: &Arc<State>,
    ) -> Option<Handover> {
        let next = self.serial + 1;
        let mut is_new = false;
        closed.retain(|lease| {
            let Some(waiting) = self.waiting.get_mut(lease) else { return true };
            is_new |= *waiting.requested_in.get_or_insert(next) == next;
            false
        });
        is_new.then(|| {
            self.serial = next;
            let asked = self.waiting.iter().filter(|(_, wait)| wait.requested_in.is_some());
            let groups = asked.map(|((group, _), wait)| (*group, *wait)).collect();
            Handover { serial: next, groups, state: state.clone() }
        })
    }

    pub(super) fn handle_done(&mut self, serial: u64) {
        self.done = serial;
    }

    /// Stops waiting for a lease once its connections are sent or its deadline has passed. Returns
    /// the leases whose delayed release can be sent.
    pub(super) fn finish(&mut self, now: BootNanos) -> Leases {
        let over = self.waiting.extract_if(.., |_, wait| wait.is_over(self.done, now));
        over.filter(|(_, wait)| wait.requested_in.is_some()).map(|(lease, _)| lease).collect()
    }

    pub(super) fn poll_timeout(&self) -> Option<BootNanos> {
        self.waiting.values().map(|wait| wait.until).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_sent_once_though_requests_overlap() {
        let (mut handovers, now, until) = (Handovers::default(), BootNanos(1), BootNanos(9));
        let [first, second] = [1, 2].map(|group| (GroupId(group), Epoch(7)));
        let [_, latest] = [first, second].map(|lease| {
            handovers.expect(lease, until);
            handovers.hold_back(&mut vec![lease], &Arc::default()).unwrap()
        });
        assert_eq!(latest.remaining(0, now).len(), 2, "the first request was never read");
        assert_eq!(latest.remaining(1, now), [(second.0, until)].into());
        assert_eq!(latest.remaining(0, until).len(), 0);
        handovers.handle_done(1);
        assert_eq!(handovers.finish(now), [first]);
    }
}
