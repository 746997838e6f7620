//! A host's simulated clock, which converts between simulation time and the host's time.

const BILLION: i128 = 1_000_000_000;

/// A monotonic clock with its own rate, which can be changed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// A reference point: a simulation time and this clock's reading at that time, in nanoseconds.
    known: (u64, u64),
    /// How much faster this clock runs than simulation time, in parts per billion.
    faster: i64,
}

impl Clock {
    /// A clock that reads `shows` at the start of the simulation.
    pub(crate) fn new(shows: u64) -> Self {
        Self { known: (0, shows), faster: 0 }
    }

    pub(crate) fn at(&self, instant: u64) -> u64 {
        let passed = i128::from(instant.saturating_sub(self.known.0));
        let shown = passed * (BILLION + i128::from(self.faster)) / BILLION;
        self.known.1 + u64::try_from(shown).unwrap_or(0)
    }

    /// The simulation time at which this clock will read `shown`, at its current rate.
    pub(crate) fn when(&self, shown: u64) -> u64 {
        let left = i128::from(shown.saturating_sub(self.known.1));
        let passes = left * BILLION / (BILLION + i128::from(self.faster));
        self.known.0.saturating_add(u64::try_from(passes).unwrap_or(u64::MAX))
    }

    /// Resets the clock to `shows` at simulation time `instant`, as a reboot does.
    pub(crate) fn restart(&mut self, instant: u64, shows: u64) {
        self.known = (instant, shows);
    }

    pub(crate) fn set_rate(&mut self, instant: u64, faster: i64) {
        self.known = (instant, self.at(instant));
        self.faster = faster;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_changes_its_rate_does_not_jump() {
        let mut clock = Clock::new(500);
        clock.set_rate(1_000_000, 10_000_000);
        assert_eq!(clock.at(1_000_000), 1_000_500);
        assert_eq!(clock.at(2_000_000), 2_010_500);
        assert_eq!(clock.when(2_010_500), 2_000_000);
    }
}
