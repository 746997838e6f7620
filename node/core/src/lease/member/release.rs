//! Sends a release once the lease's addresses have stopped serving.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Cause, Epoch, GroupId};

use super::{KernelCommand, Member, MemberCommand, OpenLease};
use crate::lease::leader::Leases;

/// The longest time that a release waits for the connections. The wait is also limited to half a ttl.
const HANDOVER_MAX: Duration = Duration::from_millis(250);

impl Member {
    /// Delays a planned release until the connections are sent. The VIP is down meanwhile, so the wait
    /// is short and ends by the lease's deadline.
    pub(super) fn expect_handover(&mut self, group: GroupId, lease: OpenLease, now: BootNanos) {
        use Cause::{Balanced, Drained, Moved, Preempted, Stopped};
        let cause = self.cause_of_release((group, lease.epoch));
        if matches!(cause, Moved | Drained | Stopped | Preempted | Balanced)
            && self.balanced.keeps_connections(&self.state, group)
        {
            let until = lease.until.min(now.after(HANDOVER_MAX.min(self.timing().ttl / 2)));
            self.handovers.expect((group, lease.epoch), until);
        }
    }

    /// Releases the leases that were closed by a [`Desired`](super::Desired) up to the serial
    /// `in_effect`.
    pub(super) fn release_closed(&mut self, in_effect: u64, now: BootNanos) {
        let mut closed = self.pending_releases.take(in_effect);
        if let Some(handover) = self.handovers.hold_back(&mut closed) {
            self.kernel(KernelCommand::HandOver(handover));
        }
        closed.extend(self.handovers.finish(now));
        let mut by_cause: BTreeMap<Cause, Leases> = BTreeMap::new();
        for lease in closed {
            by_cause.entry(self.cause_of_release(lease)).or_default().push(lease);
        }
        let release = |(cause, leases)| MemberCommand::Release { leases, cause };
        self.commands.extend(by_cause.into_iter().map(release));
    }

    /// The cause to send with a release. This node's own reason comes first. Without one, the cause
    /// of the requested handover is sent, because the leader may not have applied the handover yet.
    ///
    /// `Yielded` is never copied from a handover, because the leader picks no successor for that
    /// cause.
    fn cause_of_release(&self, (group, epoch): (GroupId, Epoch)) -> Cause {
        let asked = self.state.leases.get(&group).filter(|lease| {
            lease.epoch == epoch && lease.handover.is_some() && lease.cause != Cause::Yielded
        });
        let own = self.causes.get(&(group, epoch)).copied();
        own.or(asked.map(|lease| lease.cause)).unwrap_or(Cause::Stopped)
    }
}
