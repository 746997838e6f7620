//! The fault schedule. Its steps are drawn from a seed, one at a time, until the run ends.

use std::collections::VecDeque;
use std::time::Duration;

use leasehold_random::Random;

use super::{ClusterShape, Injector, Kind};

/// A set of overlapping faults, and the pause before them.
#[derive(Debug)]
pub struct Step {
    pub quiet: Duration,
    pub faults: Vec<Planned>,
}

/// A fault of a step.
#[derive(Debug)]
pub struct Planned {
    pub kind: Kind,
    /// The delay from the start of the step.
    pub after: Duration,
    pub length: Duration,
    pub injector: Box<dyn Injector>,
}

/// Gives the same steps for the same seed, kinds and site.
#[derive(Debug)]
pub struct Generator {
    random: Random,
    kinds: Vec<Kind>,
    site: ClusterShape,
    /// The kinds that are left in the current shuffled round. Rounds make every kind occur
    /// regularly.
    round: VecDeque<Kind>,
}

impl Generator {
    /// `kinds` must not be empty.
    #[must_use]
    pub fn new(seed: u64, kinds: &[Kind], site: ClusterShape) -> Generator {
        let mut kinds = kinds.to_vec();
        kinds.sort_unstable();
        kinds.dedup();
        Generator { random: Random::new(seed), kinds, site, round: VecDeque::new() }
    }

    pub fn step(&mut self) -> Step {
        let first = self.next_kind();
        let mut kinds = vec![first];
        if !first.is_exclusive() {
            // Half of the steps have one fault, 40 % have two, and 10 % have three.
            let extra_faults = match self.random.below(10) {
                0..=4 => 0,
                5..=8 => 1,
                _ => 2,
            };
            let combinable: Vec<Kind> =
                self.kinds.iter().copied().filter(|kind| !kind.is_exclusive()).collect();
            kinds.extend((0..extra_faults).map(|_| self.random.pick(&combinable)));
        }
        let mut faults: Vec<_> = (0..).zip(kinds).map(|(nth, kind)| self.plan(nth, kind)).collect();
        // The arbiter matters only beside another fault, so it joins them more often than by chance.
        let mut of_arbiter = Kind::OF_AN_ARBITER.to_vec();
        of_arbiter.retain(|kind| self.kinds.contains(kind));
        let has_room = !first.is_exclusive()
            && faults.len() < 3
            && !faults.iter().any(|fault| of_arbiter.contains(&fault.kind));
        if has_room && !of_arbiter.is_empty() && self.random.chance(40) {
            let kind = self.random.pick(&of_arbiter);
            faults.push(self.plan(0, kind));
        }
        let ttl = self.site.ttl;
        // Half of the steps start after a short pause, before the cluster has recovered.
        let quiet = if self.random.chance(50) {
            self.random.between(Duration::from_millis(50), ttl)
        } else {
            self.random.between(ttl, ttl + Duration::from_secs(3))
        };
        Step { quiet, faults }
    }

    /// A step that has only a fault of this kind.
    pub fn step_of(&mut self, kind: Kind) -> Step {
        Step { quiet: self.site.ttl, faults: vec![self.plan(0, kind)] }
    }

    fn plan(&mut self, nth: u32, kind: Kind) -> Planned {
        let after = match nth {
            0 => Duration::ZERO,
            // Start while the cluster is still detecting the first fault.
            _ => self.random.between(Duration::ZERO, self.site.ttl * 2),
        };
        let length = kind.length(&mut self.random, &self.site);
        let injector = kind.draw(&mut self.random, &self.site);
        Planned { kind, after, length, injector }
    }

    fn next_kind(&mut self) -> Kind {
        if self.round.is_empty() {
            let mut round = self.kinds.clone();
            self.random.shuffle(&mut round);
            self.round = round.into();
        }
        self.round.pop_front().unwrap_or(Kind::KillDaemon)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITE: ClusterShape =
        ClusterShape { directors: 3, members: 4, instances: 2, ttl: Duration::from_secs(1) };

    fn steps(seed: u64, number: usize) -> Vec<Step> {
        let mut generator = Generator::new(seed, Kind::all(), SITE);
        (0..number).map(|_| generator.step()).collect()
    }

    #[test]
    fn the_same_seed_gives_the_same_schedule_and_another_gives_another() {
        let text = |seed| format!("{:?}", steps(seed, 200));
        assert_eq!(text(42), text(42));
        assert_ne!(text(42), text(43));
    }

    #[test]
    fn each_round_has_every_kind_and_steps_have_one_to_three_faults() {
        let steps = steps(1, Kind::all().len());
        let mut first: Vec<Kind> = steps.iter().map(|step| step.faults[0].kind).collect();
        first.sort_unstable();
        assert_eq!(first, Kind::all());
        let mut sizes: Vec<usize> = steps.iter().map(|step| step.faults.len()).collect();
        sizes.sort_unstable();
        sizes.dedup();
        assert_eq!(sizes, [1, 2, 3]);
    }

    #[test]
    fn an_exclusive_fault_is_never_combined() {
        for step in steps(5, 300) {
            let alone = step.faults.iter().any(|fault| fault.kind.is_exclusive());
            assert!(!alone || step.faults.len() == 1, "{step:?}");
        }
    }

    #[test]
    fn lengths_and_pauses_lie_around_the_ttl() {
        for step in steps(9, 300) {
            assert!(step.quiet >= Duration::from_millis(50) && step.quiet <= SITE.ttl * 4);
            for fault in &step.faults {
                assert!(fault.after <= SITE.ttl * 2);
                assert!(fault.length >= SITE.ttl / 10 && fault.length <= Duration::from_secs(15));
            }
        }
    }
}
