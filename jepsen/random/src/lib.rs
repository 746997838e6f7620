//! The random number generator of all tests. A seed gives the same numbers in every version, so a
//! failed run can be repeated from its seed. Library generators do not guarantee that.

pub mod fuzz;

use std::time::Duration;

/// A SplitMix64 generator. Every seed works, including zero.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Random(u64);

impl Random {
    #[must_use]
    pub fn new(seed: u64) -> Random {
        Random(seed)
    }

    /// A separate stream for each purpose, so that an extra draw in one stream changes no other.
    #[must_use]
    pub fn for_purpose(seed: u64, purpose: u64) -> Random {
        let mut random = Random(seed ^ purpose.wrapping_mul(0xd6e8_feb8_6659_fd93));
        random.word();
        random
    }

    pub fn word(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number in `low..high`, or `low` if that range is empty.
    pub fn in_range(&mut self, low: u64, high: u64) -> u64 {
        // The modulo bias is negligible, because ranges are far smaller than 2^64.
        low + self.word() % high.saturating_sub(low).max(1)
    }

    /// A number in `0..bound`, or zero if `bound` is zero.
    pub fn below(&mut self, bound: usize) -> usize {
        self.in_range(0, bound as u64) as usize
    }

    /// True with a probability of 1 in `cases`.
    pub fn one_in(&mut self, cases: u64) -> bool {
        self.in_range(0, cases) == 0
    }

    /// A duration from `least` to `most` inclusive, in steps of one microsecond.
    pub fn between(&mut self, least: Duration, most: Duration) -> Duration {
        let span = most.saturating_sub(least).as_micros();
        let span = usize::try_from(span).unwrap_or(usize::MAX - 1);
        least + Duration::from_micros(u64::try_from(self.below(span + 1)).unwrap_or(0))
    }

    /// True `percent` times out of a hundred.
    pub fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    /// A random element of `all`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// Puts `all` in a random order.
    pub fn shuffle<T>(&mut self, all: &mut [T]) {
        for last in (1..all.len()).rev() {
            all.swap(last, self.below(last + 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_numbers_and_another_gives_others() {
        let run = |seed| {
            let mut random = Random::new(seed);
            (0..8).map(|_| random.word()).collect::<Vec<_>>()
        };
        assert_eq!(run(7), run(7));
        assert_ne!(run(7), run(8));
        // The published first output of SplitMix64 for seed 0.
        assert_eq!(Random::new(0).word(), 0xe220_a839_7b1d_cdaf);
    }

    #[test]
    fn random_values_cover_their_range_and_stay_within_it() {
        let mut random = Random::new(1);
        let drawn: Vec<usize> = (0..200).map(|_| random.below(4)).collect();
        assert!(
            (0..4).all(|number| drawn.contains(&number)) && drawn.iter().all(|number| *number < 4)
        );
        let (least, most) = (Duration::from_millis(3), Duration::from_millis(5));
        assert!((0..200).all(|_| (least..=most).contains(&random.between(least, most))));
        let mut all = [1, 2, 3, 4, 5];
        random.shuffle(&mut all);
        all.sort_unstable();
        assert_eq!(all, [1, 2, 3, 4, 5]);
    }
}
