//! Delays a planned release until the next holder has the last changes of the connections.

use std::collections::BTreeMap;

use leasehold_model::{BootNanos, Epoch, GroupId};

use crate::lease::leader::Leases;

/// A request to send the connections of these groups. The groups' fences are already closed.
#[derive(Clone, Debug, Default)]
pub struct Handover {
    /// Increases with each request.
    pub serial: u64,
    /// The groups to send. Groups that still wait from earlier requests are included, because only
    /// the latest request is read.
    groups: BTreeMap<GroupId, Waiting>,
}

impl Handover {
    /// The groups whose releases still wait. `done` is the last completed request.
    pub fn remaining(&self, done: u64, now: BootNanos) -> impl Iterator<Item = GroupId> {
        self.groups
            .iter()
            .filter(move |(_, wait)| !wait.is_over(done, now))
            .map(|(group, _)| *group)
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
    pub(super) fn hold_back(&mut self, closed: &mut Leases) -> Option<Handover> {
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
            Handover { serial: next, groups }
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
            handovers.hold_back(&mut vec![lease]).unwrap()
        });
        assert_eq!(latest.remaining(0, now).count(), 2, "the first request was never read");
        assert_eq!(Vec::from_iter(latest.remaining(1, now)), [second.0]);
        assert_eq!(latest.remaining(0, until).count(), 0);
        handovers.handle_done(1);
        assert_eq!(handovers.finish(now), [first]);
    }
}
