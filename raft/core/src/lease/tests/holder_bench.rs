//! Drives a holder by the voters' promises, as a member does.

use leasehold_model::{BootNanos, Epoch, GroupId, NodeId};

use super::{A, B, C, timing};
use crate::lease::{Holder, HolderCommand, Promise, RenewalId, Renewer, Timing};
use crate::state::State;

const INCARNATION: u64 = 2;

/// The reply to the renewal that this run of the daemon sent at `sent`.
pub(super) fn promise(sent: BootNanos) -> Promise {
    Promise { renewal: RenewalId { incarnation: INCARNATION, sent }, ..Promise::default() }
}

/// The same reply to an earlier run of the daemon.
pub(super) fn promise_to_earlier_run(sent: BootNanos) -> Promise {
    Promise { renewal: RenewalId { incarnation: INCARNATION - 1, sent }, ..Promise::default() }
}

/// Node `A`, in a cluster whose voters are `A`, `B` and `C`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Bench {
    pub(super) holder: Holder,
    renewer: Renewer,
    state: State,
}

impl Bench {
    pub(super) fn new() -> Self {
        Self {
            holder: Holder::new(timing()),
            renewer: Renewer::new(INCARNATION),
            state: State { voters: vec![[A, B, C].into()], ..State::default() },
        }
    }

    /// Applies the log up to the newest grant of `held`.
    pub(super) fn handle_applied(&mut self, held: &[(GroupId, Epoch)], now: BootNanos) {
        self.state.applied =
            held.iter().map(|(_, epoch)| epoch.0).fold(self.state.applied, Ord::max);
        self.holder.handle_applied(held, now);
        self.extend(now);
    }

    pub(super) fn handle_programmed(&mut self, index: u64, now: BootNanos) {
        self.holder.handle_programmed(index);
        self.extend(now);
    }

    pub(super) fn handle_promise(&mut self, voter: NodeId, promise: Promise, now: BootNanos) {
        self.renewer.handle_promise(voter, &promise, &self.state);
        self.extend(now);
    }

    /// Handles the same promise of two voters.
    pub(super) fn handle_quorum(&mut self, promise: Promise, now: BootNanos) {
        self.handle_promise(A, promise, now);
        self.handle_promise(B, promise, now);
    }

    pub(super) fn handle_timing(&mut self, timing: Timing, now: BootNanos) {
        self.holder.handle_timing(timing);
        self.extend(now);
    }

    pub(super) fn handle_clock_jump(&mut self, now: BootNanos) {
        self.holder.handle_clock_jump();
        self.renewer.handle_clock_jump(now);
        self.extend(now);
    }

    pub(super) fn handle_timeout(&mut self, now: BootNanos) {
        self.holder.handle_timeout(now);
        self.extend(now);
    }

    pub(super) fn drain(&mut self) -> Vec<HolderCommand> {
        std::iter::from_fn(|| self.holder.poll_command()).collect()
    }

    pub(super) fn open_until(&self) -> Option<BootNanos> {
        self.holder.leases().next().unwrap().open_until
    }

    fn extend(&mut self, now: BootNanos) {
        let deadline = self.renewer.deadline(&self.state, self.holder.timing());
        self.holder.handle_deadline(deadline.unwrap_or_default(), |_, _| true, now);
    }
}
