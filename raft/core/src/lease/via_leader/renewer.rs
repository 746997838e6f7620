//! The renewing node's half of the protocol: asks the leader to confirm the [`Holder`]'s leases, and
//! turns the replies into deadlines.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{BootNanos, Epoch, GroupId};

use crate::lease::{Holder, HolderLease, Timing};

/// The limit on unanswered renewals. Beyond it the oldest renewal is dropped, because it would give
/// the earliest deadline.
const IN_FLIGHT_MAX: usize = 8;

/// Call [`poll_renewal`](Self::poll_renewal) after each event of the holder.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Renewer {
    timing: Timing,
    /// The leases requested by each unanswered renewal, keyed by its send time.
    in_flight: BTreeMap<BootNanos, BTreeSet<(GroupId, Epoch)>>,
    last_sent: Option<BootNanos>,
    renew_at: BootNanos,
    /// The highest epoch that the holder had at the last renewal.
    newest: Option<Epoch>,
    /// The holder's [`programmed`](Holder::programmed) index, if that kept a confirmed lease closed.
    withheld_at: Option<u64>,
}

impl Renewer {
    /// The first renewal is due at once.
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        let (in_flight, last_sent, renew_at, newest, withheld_at) = Default::default();
        Self { timing, in_flight, last_sent, renew_at, newest, withheld_at }
    }

    /// The leader replied to the renewal sent at `sent`, and approved the leases in `good`.
    pub fn handle_confirmed(
        &mut self,
        holder: &mut Holder,
        sent: BootNanos,
        good: &[(GroupId, Epoch)],
        now: BootNanos,
    ) {
        // Ignore a reply to a renewal that is not in flight: a duplicate, or one sent before a
        // clock jump.
        let Some(asked) = self.in_flight.remove(&sent) else { return };
        let good: BTreeSet<_> = good.iter().filter(|lease| asked.contains(lease)).collect();
        // Count from the send time, so that a delayed reply does not extend the lease.
        let deadline = self.timing.holder_deadline(sent);
        holder.handle_deadline(deadline, |group, epoch| good.contains(&(group, epoch)), now);
        for HolderLease { group, epoch, open_until, surrendered } in holder.leases() {
            if open_until.is_some() || surrendered || !asked.contains(&(group, epoch)) {
                continue;
            }
            if !good.contains(&(group, epoch)) {
                // Usually the leader has not applied the grant yet.
                self.retry(now);
            } else if epoch.0 > holder.programmed() {
                self.withheld_at = Some(holder.programmed());
            }
        }
    }

    /// The renewal sent at `sent` has failed and will get no reply.
    pub fn handle_failed(&mut self, sent: BootNanos, now: BootNanos) {
        if self.in_flight.remove(&sent).is_some() {
            self.retry(now);
        }
    }

    /// Sets the timing from the applied state. If it changed, renewals in flight are discarded: a
    /// leader may have approved them for a shorter ttl.
    pub fn handle_timing(&mut self, timing: Timing) {
        if std::mem::replace(&mut self.timing, timing) != timing {
            self.in_flight.clear();
            self.renew_now();
        }
    }

    /// Discards the renewals in flight, because they may be older than the clock shows.
    pub fn handle_clock_jump(&mut self) {
        self.in_flight.clear();
        self.renew_now();
    }

    pub fn renew_now(&mut self) {
        self.renew_at = BootNanos::default();
    }

    /// The leases to send to the leader, if a renewal is due. Pass `now` back with the reply. The
    /// list may be empty: the message also carries this node's report.
    pub fn poll_renewal(
        &mut self,
        holder: &Holder,
        now: BootNanos,
    ) -> Option<Vec<(GroupId, Epoch)>> {
        if now < self.poll_timeout(holder) {
            return None;
        }
        let kept = holder.leases().filter(|lease| !lease.surrendered);
        let leases: Vec<_> = kept.map(|lease| (lease.group, lease.epoch)).collect();
        self.in_flight.retain(|sent, _| self.timing.holder_deadline(*sent) > now);
        while self.in_flight.len() >= IN_FLIGHT_MAX {
            self.in_flight.pop_first();
        }
        self.in_flight.insert(now, leases.iter().copied().collect());
        (self.last_sent, self.newest) = (Some(now), newest_epoch(holder));
        self.withheld_at.take_if(|index| *index < holder.programmed());
        let Timing { renew_interval, .. } = self.timing;
        let pause = if leases.is_empty() { self.timing.report_interval() } else { renew_interval };
        self.renew_at = now.after(pause);
        Some(leases)
    }

    /// When the next renewal is due.
    #[must_use]
    pub fn poll_timeout(&self, holder: &Holder) -> BootNanos {
        let can_open = newest_epoch(holder) > self.newest
            || self.withheld_at.is_some_and(|index| index < holder.programmed());
        let due = if can_open { BootNanos::default() } else { self.renew_at };
        // The send time identifies a renewal, so it must be unique.
        self.last_sent.map_or(due, |last| due.max(BootNanos(last.0 + 1)))
    }

    fn retry(&mut self, now: BootNanos) {
        self.renew_at = self.renew_at.min(now.after(self.timing.heartbeat));
    }
}

fn newest_epoch(holder: &Holder) -> Option<Epoch> {
    holder.leases().map(|lease| lease.epoch).max()
}
