//! When this node last acknowledged each leader.
//!
//! A leader approves a renewal only if a quorum acknowledged the leader after the renewal arrived.
//! So the voters' last acknowledgements of an older leader limit how long that leader's approvals
//! stay valid.
//!
//! For this to be sound, an acknowledgement is recorded *before* Raft may accept the message. Once
//! this node's vote has changed, the record therefore has every acknowledgement of older leaders.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use leasehold_model::BootNanos;

/// How many terms are tracked separately. Older terms are merged into `Inner::floor`.
const TERMS_KEPT: usize = 4;

/// The record of acknowledgements.
#[derive(Debug)]
pub(crate) struct Acks {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// The latest acknowledgement that is not in `terms`. Acknowledgements from before the process
    /// started are unknown, so the start time counts as one.
    floor: BootNanos,
    /// The latest acknowledgement of the leader of each term.
    terms: BTreeMap<u64, BootNanos>,
    /// The term and arrival time of each message that Raft is still handling. Raft may already have
    /// accepted such a message.
    pending: BTreeMap<u64, (u64, BootNanos)>,
    next: u64,
}

impl Acks {
    pub(crate) fn new(started: BootNanos) -> Arc<Self> {
        let inner =
            Inner { floor: started, terms: BTreeMap::new(), pending: BTreeMap::new(), next: 0 };
        Arc::new(Self { inner: Mutex::new(inner) })
    }

    /// Records that a message from the leader of `term` arrived at `at`. Call before passing the
    /// message to Raft.
    pub(crate) fn begin(self: &Arc<Self>, term: u64, at: BootNanos) -> PendingAck {
        let mut inner = self.lock();
        let id = inner.next;
        inner.next += 1;
        inner.pending.insert(id, (term, at));
        drop(inner);
        PendingAck { acks: Arc::clone(self), id }
    }

    /// When this node last acknowledged a leader whose term is lower than `term`.
    pub(crate) fn latest_before(&self, term: u64) -> BootNanos {
        let inner = self.lock();
        let known = inner.terms.range(..term).map(|(_, at)| *at);
        let pending = inner.pending.values().filter(|(of, _)| *of < term).map(|(_, at)| *at);
        known.chain(pending).fold(inner.floor, BootNanos::max)
    }

    /// When the last message from the leader of `term` arrived, if any did.
    pub(crate) fn latest_of(&self, term: u64) -> Option<BootNanos> {
        let inner = self.lock();
        let pending = inner.pending.values().filter(|(of, _)| *of == term).map(|(_, at)| *at);
        pending.chain(inner.terms.get(&term).copied()).max()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Poisoning is harmless: the maps stay consistent even if a critical section panics.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn end(&self, id: u64, acknowledged: bool) {
        let mut inner = self.lock();
        let Some((term, at)) = inner.pending.remove(&id) else { return };
        if !acknowledged {
            return;
        }
        let latest = inner.terms.entry(term).or_insert(at);
        *latest = (*latest).max(at);
        while inner.terms.len() > TERMS_KEPT {
            if let Some((_, at)) = inner.terms.pop_first() {
                inner.floor = inner.floor.max(at);
            }
        }
    }
}

/// A leader's message that Raft is handling. The message counts as acknowledged unless Raft refuses
/// it. Cancelling the call does not undo the acknowledgement.
#[derive(Debug)]
pub(crate) struct PendingAck {
    acks: Arc<Acks>,
    id: u64,
}

impl PendingAck {
    /// Raft rejected the message, so it does not count as an acknowledgement.
    pub(crate) fn refused(self) {
        self.acks.end(self.id, false);
    }
}

impl Drop for PendingAck {
    fn drop(&mut self) {
        self.acks.end(self.id, true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: BootNanos = BootNanos(100);

    #[test]
    fn a_start_counts_as_an_acknowledgement() {
        assert_eq!(Acks::new(START).latest_before(7), START);
    }

    #[test]
    fn only_older_leaders_count() {
        let acks = Acks::new(START);
        drop(acks.begin(3, BootNanos(200)));
        drop(acks.begin(4, BootNanos(300)));
        assert_eq!(acks.latest_before(3), START);
        assert_eq!(acks.latest_before(4), BootNanos(200));
        assert_eq!(acks.latest_before(5), BootNanos(300));
    }

    #[test]
    fn a_message_under_way_counts_and_a_refused_one_does_not() {
        let acks = Acks::new(START);
        let pending = acks.begin(3, BootNanos(200));
        assert_eq!(acks.latest_before(4), BootNanos(200));
        pending.refused();
        assert_eq!(acks.latest_before(4), START);
    }

    #[test]
    fn a_leaders_message_counts_only_for_its_own_term() {
        let acks = Acks::new(START);
        drop(acks.begin(3, BootNanos(200)));
        assert_eq!(acks.latest_of(4), None);
        let pending = acks.begin(4, BootNanos(300));
        assert_eq!(
            (acks.latest_of(3), acks.latest_of(4)),
            (Some(BootNanos(200)), Some(BootNanos(300)))
        );
        drop(pending);
        assert_eq!(acks.latest_of(4), Some(BootNanos(300)));
    }

    #[test]
    fn acknowledgements_that_end_out_of_order_keep_the_latest() {
        let acks = Acks::new(START);
        let first = acks.begin(3, BootNanos(200));
        let second = acks.begin(3, BootNanos(250));
        drop(second);
        drop(first);
        assert_eq!(acks.latest_before(4), BootNanos(250));
    }

    #[test]
    fn merging_old_terms_keeps_the_latest_time() {
        let acks = Acks::new(START);
        drop(acks.begin(1, BootNanos(900)));
        for term in 2..20 {
            drop(acks.begin(term, BootNanos(200 + term)));
        }
        assert_eq!(acks.latest_before(20), BootNanos(900));
    }
}
