//! Detects a system suspend: only during a suspend does `CLOCK_BOOTTIME` advance more than
//! `CLOCK_MONOTONIC`.
//!
//! The two clocks can't be read at the same instant, and preemption between the readings would look
//! like a suspend. So the boot clock is read between two readings of the monotonic clock. That
//! gives a lower and an upper bound for their difference.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// Smaller differences between the clocks don't count as a suspend.
const SHORTEST: Duration = Duration::from_millis(10);

pub(crate) struct Suspends {
    /// The upper bound of the total suspend time since boot, as measured by the last check.
    at_most: Duration,
}

impl Suspends {
    pub(crate) fn new() -> Self {
        let mut suspends = Self { at_most: Duration::MAX };
        suspends.check();
        suspends
    }

    /// How long the machine was suspended since the last check. `None` if there was no suspend.
    pub(crate) fn check(&mut self) -> Option<Duration> {
        let clocks = [ClockId::CLOCK_MONOTONIC, ClockId::CLOCK_BOOTTIME, ClockId::CLOCK_MONOTONIC];
        self.handle_readings(
            clocks.map(|clock| clock_gettime(clock).map_or(Duration::ZERO, Duration::from)),
        )
    }

    fn handle_readings(&mut self, [before, boot, after]: [Duration; 3]) -> Option<Duration> {
        let slept = boot.saturating_sub(after).saturating_sub(self.at_most);
        self.at_most = boot.saturating_sub(before);
        (slept > SHORTEST).then_some(slept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspend_is_detected_once_and_preemption_is_ignored() {
        let mut suspends = Suspends { at_most: Duration::MAX };
        let mut slept = |ms: [u64; 3]| suspends.handle_readings(ms.map(Duration::from_millis));
        assert_eq!(slept([1000, 1500, 1000]), None, "suspended before the daemon started");
        assert_eq!(slept([2000, 2580, 2080]), None, "preempted before the boot clock");
        assert_eq!(slept([3000, 3500, 3080]), None, "preempted after it");
        assert_eq!(slept([4000, 4500, 4000]), None);
        assert_eq!(slept([5000, 7500, 5000]), Some(Duration::from_secs(2)));
        assert_eq!(slept([6000, 8500, 6000]), None);
    }
}
