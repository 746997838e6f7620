//! Schedules the leader's placement rounds.
//!
//! A round visits every group and director, so it runs only when something has changed or is due.
//! After a round comes a pause that is longer than the round. One round can trigger the next, so
//! with thousands of groups the leader would otherwise have no time for reports.

use std::time::Duration;

use leasehold_model::BootNanos;

/// Placement uses at most `1 / TIME_DIVISOR` of the leader's time.
const TIME_DIVISOR: u32 = 4;
/// A round shorter than this needs no pause after it.
const QUICK: Duration = Duration::from_millis(1);
/// How long a round that is not quick is put off, so that it does not delay a move under way.
const MOVE_WITHIN: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PlacementSchedule {
    due: BootNanos,
    pause_until: BootNanos,
    begun: Option<BootNanos>,
    is_slow: bool,
    /// A round is put off for a move.
    is_put_off: bool,
}

impl PlacementSchedule {
    /// Schedules a round for the end of the current pause, because something has changed.
    pub(super) fn trigger(&mut self) {
        self.due = BootNanos::default();
    }

    /// Like [`trigger`](Self::trigger), for a step of a move. A VIP may be down until the next step.
    pub(super) fn trigger_soon(&mut self, now: BootNanos) {
        let due = if self.is_slow { now.after(MOVE_WITHIN) } else { BootNanos::default() };
        (self.due, self.is_put_off) = (self.due.min(due), true);
    }

    pub(super) fn is_triggered(&self) -> bool {
        self.is_put_off || self.due == BootNanos::default()
    }

    pub(super) fn due(&self) -> BootNanos {
        self.due.max(self.pause_until)
    }

    pub(super) fn is_due(&self, now: BootNanos) -> bool {
        self.due() <= now
    }

    /// Records that a round began at `begun`. The next round is due at `again`, even if nothing
    /// changes.
    pub(super) fn handle_started(&mut self, again: Option<BootNanos>, begun: BootNanos) {
        self.due = again.unwrap_or(BootNanos(u64::MAX));
        (self.begun, self.is_put_off) = (Some(begun), false);
    }

    /// Starts the pause, once the commands of the last round have been executed.
    pub(super) fn handle_finished(&mut self, ended: BootNanos) {
        let Some(begun) = self.begun.take() else { return };
        let took = ended.since(begun);
        self.is_slow = took >= QUICK;
        self.pause_until =
            if self.is_slow { ended.after(took * (TIME_DIVISOR - 1)) } else { ended };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> BootNanos {
        BootNanos(millis * 1_000_000)
    }

    #[test]
    fn a_round_is_due_after_a_change_or_at_its_timer() {
        let mut schedule = PlacementSchedule::default();
        assert!(schedule.is_due(at(10)));
        schedule.handle_started(Some(at(50)), at(10));
        schedule.handle_finished(at(10));
        assert!(!schedule.is_due(at(49)) && schedule.is_due(at(50)));
        schedule.trigger();
        assert!(schedule.is_due(at(11)));
        schedule.handle_started(None, at(11));
        schedule.handle_finished(at(11));
        assert!(!schedule.is_due(at(1_000_000)));
    }

    #[test]
    fn only_a_long_round_waits_for_a_move_and_only_once() {
        let due_after_round_of = |millis: u64| {
            let mut schedule = PlacementSchedule::default();
            schedule.handle_started(None, at(10));
            schedule.handle_finished(at(10 + millis));
            schedule.trigger_soon(at(100));
            schedule.trigger_soon(at(120));
            schedule.due()
        };
        assert_eq!([0, 5].map(due_after_round_of), [at(10), at(150)]);
    }

    #[test]
    fn a_long_round_is_followed_by_a_longer_pause() {
        let mut schedule = PlacementSchedule::default();
        schedule.handle_started(None, at(10));
        schedule.handle_finished(at(15));
        schedule.trigger();
        assert!(!schedule.is_due(at(29)) && schedule.is_due(at(30)));
    }
}
