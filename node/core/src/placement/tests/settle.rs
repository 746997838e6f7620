//! Property tests: for any reports, placement makes valid decisions, converges, and does what
//! `explain` has foretold.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngSeed, TestRunner};

use super::generate::any_scenario;
use super::world::LEADER;
use super::*;

/// A change of holder: the group's index, its new holder, and the time.
type Moved = (usize, Option<NodeId>, BootNanos);

impl World {
    /// Advances the records of the client checks, as the leader does before it acts.
    pub(super) fn record_client_checks(&mut self) {
        let (changed, _) = self.with(|_, directors, slots| {
            review_client_records(directors, slots, LEADER, |_| Duration::ZERO)
        });
        for (group, record) in changed {
            self.groups[usize::try_from(group.0).unwrap()].client_record = Some(record);
        }
    }

    /// Does what the log and the holders do with `decisions`.
    pub(super) fn commit(&mut self, decisions: &[Decision]) -> Vec<Moved> {
        let mut moved = Vec::new();
        for decision in decisions {
            let index = usize::try_from(decision.group().0).unwrap();
            let (Decision::Grant { to, cause, .. } | Decision::Handover { to, cause, .. }) =
                *decision;
            let group = &mut self.groups[index];
            group.cause = cause;
            if matches!(decision, Decision::Grant { .. }) {
                moved.push(self.change_holder(index, Some(to)));
            } else {
                group.handover = Some(to);
                if cause == Cause::ClientCheckFailed {
                    group.client_check_failures.extend(group.holder);
                }
            }
        }
        for index in 0..self.groups.len() {
            let group = &self.groups[index];
            if !group.over
                && let Some(holder) = group.handover.and(group.holder)
            {
                let mut load = Load::new();
                for held in self.groups.iter().filter(|group| !group.over && group.owner.is_none())
                {
                    *load.entry(held.handover.or(held.holder).unwrap()).or_default() += 1;
                }
                let next = self.with(|_, all, slots| {
                    successors(all, &slots[index..=index], LEADER, load, holder)
                });
                moved.push(self.change_holder(index, next.into_values().next()));
            }
        }
        moved
    }

    fn change_holder(&mut self, index: usize, to: Option<NodeId>) -> Moved {
        let group = &mut self.groups[index];
        (group.holder, group.over, group.handover) = (to, to.is_none(), None);
        group.epoch.0 += 1;
        group.pin = group.pin.filter(|pin| to.is_none_or(|to| to == *pin));
        group.client_check_failures.retain(|failed| Some(*failed) != to);
        (index, to, self.now)
    }

    /// Runs placement until it rests. Panics after more than a few rounds for each group.
    pub(super) fn run(&mut self) -> Vec<Moved> {
        let mut all = Vec::new();
        for _ in 0..4 * self.groups.len() + 8 {
            let Placement { decisions, wake } = self.place();
            let groups = BTreeSet::from_iter(decisions.iter().map(Decision::group));
            assert_eq!(groups.len(), decisions.len(), "two decisions for one group");
            assert!(wake.is_none_or(|wake| wake > self.now), "woken for nothing");
            let moved = self.commit(&decisions);
            if moved.is_empty() {
                let Some(wake) = wake else { return all };
                self.now = wake;
            }
            all.extend(moved);
            self.record_client_checks();
        }
        panic!("still deciding after {all:?}");
    }

    /// What `explain` says of each group, unless it depends on a failure.
    fn foretell(&mut self) -> Vec<Vec<String>> {
        let now = self.now;
        self.with(|placer, directors, slots| {
            let lines = |slot: &PlacementSlot<'_>| {
                let explanation =
                    placer.explain(directors, slots, LEADER, now, &[slot.group]).unwrap().remove(0);
                assert_eq!(explanation.parts.len(), directors.len());
                assert!(slot.owner.is_some() || explanation.to_string().contains("next: "));
                let is_certain =
                    |line: &String| !line.starts_with("if ") && !line.contains("expires unless");
                explanation.next.into_iter().filter(is_certain).collect()
            };
            slots.iter().map(lines).collect()
        })
    }
}

#[test]
#[ignore = "slow"]
fn the_generator_gives_every_condition_and_every_cause_of_a_move() {
    let (mut runner, scenarios) = (TestRunner::deterministic(), any_scenario());
    let (mut codes, mut causes) = (BTreeSet::new(), BTreeSet::new());
    for _ in 0..1000 {
        let mut world = scenarios.new_tree(&mut runner).unwrap().current().world();
        world.with(|_, directors, slots| {
            let comparison = Comparison::of(directors, slots);
            let all = slots.iter().flat_map(|slot| comparison.candidacies(slot));
            codes.extend(all.flat_map(|own| own.conditions).map(|found| found.code));
            let reports = directors.iter().filter_map(|director| director.report);
            codes.extend(reports.flat_map(|own| own.conditions.of(None)).map(|found| found.code));
        });
        causes.extend(world.run().into_iter().map(|(index, ..)| world.groups[index].cause));
    }
    assert_eq!(Vec::from_iter(codes), Code::ALL);
    assert_eq!(causes.len(), 10, "all but the death of a daemon: {causes:?}");
}

proptest! {
    // PROPTEST_CASES and PROPTEST_RNG_SEED give other clusters.
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(1), ..<_>::default() })]

    /// With constant reports, placement converges within a few moves per group plus the delays.
    /// After that it makes no further decision, however much time passes.
    #[test]
    #[ignore = "slow"]
    fn placement_converges(scenario in any_scenario()) {
        let mut world = scenario.world();
        world.run();
        world.wait(Duration::from_secs(100_000));
        prop_assert_eq!(world.place(), Placement::default());
    }

    /// A group goes only to an eligible director, and is never handed over to its own holder.
    #[test]
    fn only_the_eligible_are_chosen(scenario in any_scenario()) {
        let mut world = scenario.world();
        world.place();
        world.wait(Duration::from_secs(30));
        let now = world.now;
        world.with(|placer, directors, slots| {
            for decision in placer.place(directors, slots, LEADER, now).decisions {
                let slot = slots.iter().find(|slot| slot.group == decision.group()).unwrap();
                let to = Some(decision.to());
                let own = slots.iter().find(|share| (share.name, share.owner) == (slot.name, to));
                let all = Comparison::of(directors, slots).candidacies(own.unwrap_or(slot));
                let index = directors.iter().position(|director| Some(director.node) == to);
                assert_eq!(all[index.unwrap()].bars().next(), None);
                match decision {
                    Decision::Grant { .. } => assert!(slot.over),
                    Decision::Handover { .. } => {
                        assert!(!slot.over && slot.holder.is_some() && slot.holder != to);
                    }
                }
            }
        });
    }

    /// The text names the director and the time of each group's first move, and no other move.
    #[test]
    #[ignore = "slow"]
    fn what_explain_foretells_happens(scenario in any_scenario(), age_ms in 0..12_000u64) {
        let mut world = scenario.world();
        world.record_client_checks();
        world.place();
        world.wait(Duration::from_millis(age_ms));
        let (start, foretold) = (world.now, world.foretell());
        let moves = world.run();
        for (index, lines) in foretold.iter().enumerate() {
            let owner = world.groups[index].owner;
            let line = lines.iter().find(|line| match owner {
                Some(owner) => line.starts_with(&format!("ds{owner} st")),
                None => line.contains("takes over") || line.contains("moves to"),
            });
            let first = moves.iter().find(|(moved, ..)| *moved == index);
            prop_assert_eq!(line.is_some(), first.is_some(), "{:?}, but {:?}", lines, moves);
            let Some((line, (_, to, at))) = line.zip(first) else { continue };
            let subject = match (owner, to) {
                (Some(owner), Some(_)) => format!("ds{owner} starts"),
                (Some(owner), None) => format!("ds{owner} stops"),
                (None, Some(to)) => format!("ds{to}"),
                (None, None) => "nobody".to_owned(),
            };
            let time = span(u64::try_from(at.since(start).as_millis()).unwrap());
            let is_named = line.trim_start_matches("it moves to ").starts_with(&subject);
            let is_timed = line.contains(&format!("in {time}")) != (*at == start);
            prop_assert!(is_named && is_timed, "{}, but {} in {}", line, subject, time);
        }
    }
}
