//! With connection sync, a release waits until the other directors were sent the connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_model::{BootNanos, Epoch, GroupId};
use leasehold_raft_core::state::State;

use crate::leader::Leases;

/// The groups whose connections are to be sent. No packet of theirs passes any more.
#[derive(Clone, Debug, Default)]
pub struct Handover {
    /// Rises with each request. It has all groups of earlier requests that still wait.
    pub serial: u64,
    /// Each with the time at which it is released anyway.
    pub groups: BTreeMap<GroupId, BootNanos>,
    pub state: Arc<State>,
}

#[derive(Debug, Default)]
pub(super) struct Handovers {
    serial: u64,
    waiting: BTreeMap<(GroupId, Epoch), Waiting>,
}

#[derive(Debug)]
struct Waiting {
    until: BootNanos,
    /// The first request that had it. `None` while its addresses may still answer.
    asked: Option<u64>,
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
            let groups = asked.map(|((group, _), one)| (*group, one.until)).collect();
            Handover { serial: next, groups, state: state.clone() }
        })
    }

    /// Ends the wait of the leases that were sent by a request up to `done`, or are out of time.
    /// Returns those that were held back.
    pub(super) fn finish(&mut self, done: u64, now: BootNanos) -> Leases {
        let is_over = |_: &_, one: &mut Waiting| {
            one.until <= now || one.asked.is_some_and(|asked| asked <= done)
        };
        let over = self.waiting.extract_if(.., is_over);
        over.filter(|(_, one)| one.asked.is_some()).map(|(lease, _)| lease).collect()
    }

    pub(super) fn poll_timeout(&self) -> Option<BootNanos> {
        self.waiting.values().map(|one| one.until).min()
    }
}
