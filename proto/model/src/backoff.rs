//! Exponential backoff.

use std::time::Duration;

/// Delays that double with each retry, from `first` up to `longest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub first: Duration,
    pub longest: Duration,
}

impl Backoff {
    #[must_use]
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest }
    }

    /// The delay to use after `retries` earlier retries.
    #[must_use]
    pub fn delay(self, retries: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(retries)).min(self.longest)
    }

    /// All delays in order. The sequence never ends.
    pub fn delays(self) -> impl Iterator<Item = Duration> {
        std::iter::successors(Some(0_u32), |retries| Some(retries.saturating_add(1)))
            .map(move |retries| self.delay(retries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_longest_and_stay_there() {
        let backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(50));
        let millis: Vec<_> = backoff.delays().take(7).map(|delay| delay.as_millis()).collect();
        assert_eq!(millis, [2, 4, 8, 16, 32, 50, 50]);
        assert_eq!(backoff.delay(u32::MAX), backoff.longest);
    }
}
