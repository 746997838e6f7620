//! With connection sync, a release waits until the other directors were sent the connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{BootNanos, Epoch, GroupId};
use leasehold_raft_core::state::State;

use crate::leader::Leases;

/// The groups whose connections are to be sent. No packet of theirs passes any more.
#[derive(Clone, Debug, Default)]
pub struct Handover {
    /// Rises with each request.
    pub serial: u64,
    /// Those of earlier requests are listed again while they wait: only the latest request is read.
    groups: BTreeMap<GroupId, Waiting>,
    pub state: Arc<State>,
}

impl Handover {
    /// The groups that are left after the request `done`, each with the time at which it is released
    /// anyway. The others may have a new holder, whose entries must not be overwritten.
    #[must_use]
    pub fn left(&self, done: u64, now: BootNanos) -> BTreeMap<GroupId, BootNanos> {
        let left = self.groups.iter().filter(|(_, one)| !one.is_over(done, now));
        left.map(|(group, one)| (*group, one.until)).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Handovers {
    serial: u64,
    /// The last request that was carried out.
    done: u64,
    waiting: BTreeMap<(GroupId, Epoch), Waiting>,
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    until: BootNanos,
    /// The first request that had it. `None` while its addresses may still answer.
    asked: Option<u64>,
}

impl Waiting {
    fn is_over(&self, done: u64, now: BootNanos) -> bool {
        self.until <= now || self.asked.is_some_and(|asked| asked <= done)
    }
}

impl Handovers {
    /// The release of this lease is to wait for its connections, but not beyond `until`.
    pub(super) fn expect(&mut self, lease: (GroupId, Epoch), until: BootNanos) {
        self.waiting.insert(lease, Waiting { until, asked: None });
    }

    /// Takes the leases that have to wait out of `silent`, whose addresses no longer answer.
    /// Returns a request if any of them is new.
    pub(super) fn hold_back(
        &mut self,
        silent: &mut Leases,
        state: &Arc<State>,
    ) -> Option<Handover> {
        let (next, mut is_new) = (self.serial + 1, false);
        silent.retain(|lease| {
            let Some(waiting) = self.waiting.get_mut(lease) else { return true };
            is_new |= *waiting.asked.get_or_insert(next) == next;
            false
        });
        is_new.then(|| {
            self.serial = next;
            let asked = self.waiting.iter().filter(|(_, one)| one.asked.is_some());
            let groups = asked.map(|((group, _), one)| (*group, *one)).collect();
            Handover { serial: next, groups, state: state.clone() }
        })
    }

    pub(super) fn handle_done(&mut self, serial: u64) {
        self.done = serial;
    }

    /// Ends the wait of the leases that were sent, or are out of time. Returns those that were held
    /// back.
    pub(super) fn finish(&mut self, now: BootNanos) -> Leases {
        let over = self.waiting.extract_if(.., |_, one| one.is_over(self.done, now));
        over.filter(|(_, one)| one.asked.is_some()).map(|(lease, _)| lease).collect()
    }

    pub(super) fn poll_timeout(&self) -> Option<BootNanos> {
        self.waiting.values().map(|one| one.until).min()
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
        assert_eq!(latest.left(0, now).len(), 2, "the first request was never read");
        assert_eq!(latest.left(1, now), [(second.0, until)].into());
        assert_eq!(latest.left(0, until).len(), 0);
        handovers.handle_done(1);
        assert_eq!(handovers.finish(now), [first]);
    }
}
