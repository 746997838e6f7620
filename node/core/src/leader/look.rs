//! Schedules the leader's placement rounds.
//!
//! A round visits every group and director. It therefore runs only when something has changed or is
//! due, and is followed by a pause longer than the round itself. Otherwise, with thousands of
//! groups, rounds that trigger further rounds would starve renewals.

use std::time::Duration;

use leasehold_model::BootNanos;

/// Placement uses at most `1 / TIME_DIVISOR` of the leader's time.
const SHARE: u32 = 4;
/// A round shorter than this needs no pause after it.
const QUICK: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Look {
    due: BootNanos,
    rested: BootNanos,
    begun: Option<BootNanos>,
}

impl Look {
    /// Schedules a round for the end of the current pause, because something has changed.
    pub(super) fn now(&mut self) {
        self.due = BootNanos::default();
    }

    pub(super) fn due(&self) -> BootNanos {
        self.due.max(self.rested)
    }

    pub(super) fn is_due(&self, now: BootNanos) -> bool {
        self.due() <= now
    }

    /// Records that a round began at `begun`. The next round is due at `again`, even if nothing
    /// changes.
    pub(super) fn made(&mut self, again: Option<BootNanos>, begun: BootNanos) {
        self.due = again.unwrap_or(BootNanos(u64::MAX));
        self.begun = Some(begun);
    }

    /// Starts the pause, once the commands of the last round have been executed.
    pub(super) fn ended(&mut self, ended: BootNanos) {
        let Some(begun) = self.begun.take() else { return };
        let took = ended.since(begun);
        self.rested = if took < QUICK { ended } else { ended.after(took * (SHARE - 1)) };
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
        let mut schedule = Look::default();
        assert!(schedule.is_due(at(10)));
        schedule.made(Some(at(50)), at(10));
        schedule.ended(at(10));
        assert!(!schedule.is_due(at(49)) && schedule.is_due(at(50)));
        schedule.now();
        assert!(schedule.is_due(at(11)));
        schedule.made(None, at(11));
        schedule.ended(at(11));
        assert!(!schedule.is_due(at(1_000_000)));
    }

    #[test]
    fn a_long_round_is_followed_by_a_longer_pause() {
        let mut schedule = Look::default();
        schedule.made(None, at(10));
        schedule.ended(at(15));
        schedule.now();
        assert!(!schedule.is_due(at(29)) && schedule.is_due(at(30)));
    }
}
