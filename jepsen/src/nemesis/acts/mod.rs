//! The operator's longer acts: shutdowns, wipes, restores from a cold backup, and `recover`.
//!
//! An act is a list of [`Step`]s, drawn from the seed. It begins in a settled cluster. What it leaves
//! behind is kept until the judges can decide. The heal then wipes the members whose history has
//! ended, and switches all machines on.

mod steps;

use std::time::Duration;

use leasehold_random::Random;

use self::steps::{Act, Step};
use super::{Injector, Site};
use crate::check::YIELDS_WITHIN;

/// The whole site is shut down, host by host or nearly at once. Then a bare majority boots.
pub(super) fn shutdown(random: &mut Random, site: &Site) -> Box<dyn Injector> {
    let (order, mut steps) = (shuffled(random, site), Vec::new());
    if random.chance(40) {
        for member in &order {
            let pause = random.between(Duration::ZERO, site.ttl / 2);
            steps.extend([Step::Terminate(*member), Step::Pause(pause)]);
        }
    }
    steps.extend(order.iter().copied().map(Step::Halt));
    // The host that stopped last knows most, so it is the most likely to be needed.
    let returning = if random.chance(50) { order } else { shuffled(random, site) };
    steps.extend(returning.into_iter().take(majority(site)).map(Step::Boot));
    Act::of(steps)
}

/// While one machine is off, a second reboots, and a change is made. Then a third dies, and the
/// first boots.
pub(super) fn off_in_turn(random: &mut Random, site: &Site) -> Box<dyn Injector> {
    let [first, second, third, ..] = shuffled(random, site)[..] else { return Act::of(Vec::new()) };
    Act::of(vec![
        Step::Halt(first),
        Step::Halt(second),
        Step::Boot(second),
        Step::Change,
        Step::SwitchOff(third),
        Step::Boot(first),
    ])
}

/// A machine is reinstalled. That of a pair is shut down in good order, since it may have the vote.
pub(super) fn wipe(random: &mut Random, site: &Site) -> Box<dyn Injector> {
    let member = random.below(site.members);
    let end = if site.members > 2 && random.chance(50) { Step::SwitchOff } else { Step::Halt };
    Act::of(vec![end(member), Step::Wipe(member), Step::Boot(member)])
}

/// The site is shut down for a backup of the last host. After further changes that host is restored,
/// and boots without hearing the others: it is cut off, or they have lost power.
pub(super) fn restore(random: &mut Random, site: &Site) -> Box<dyn Injector> {
    let order = shuffled(random, site);
    let (others, last) = (&order[..site.members - 1], order[site.members - 1]);
    let mut steps: Vec<Step> = order.iter().copied().map(Step::Halt).collect();
    steps.push(Step::BackUp(last));
    steps.extend(order.iter().copied().map(Step::Boot));
    steps.extend([Step::Settle, Step::Halt(last), Step::Change, Step::Restore(last)]);
    // Longer than a sole voter waits for a leader.
    let alone = Step::Pause(random.between(Duration::from_secs(5), Duration::from_secs(7)));
    if site.members == 2 {
        // It had the only vote, so nothing can keep it from serving.
        steps.extend([Step::Fork(vec![last]), Step::Boot(last), Step::Answer(last)]);
        steps.extend([Step::Connect, Step::Contact]);
    } else if random.chance(50) {
        steps.extend([Step::CutOff(last), Step::Boot(last), alone, Step::Connect]);
    } else {
        steps.extend(others.iter().copied().map(Step::SwitchOff));
        steps.extend([Step::Boot(last), alone]);
        steps.extend(others.iter().copied().map(Step::Boot));
    }
    Act::of(steps)
}

/// A director is recovered, and old members return. They have run all the time, or boot again.
pub(super) fn recover(random: &mut Random, site: &Site) -> Box<dyn Injector> {
    let survivor = random.below(site.directors);
    let mut old = shuffled(random, site);
    old.retain(|member| *member != survivor);
    let recovery = [Step::Recover(survivor), Step::Answer(survivor)];
    let mut steps = Vec::new();
    if site.members == 2 {
        // The old voter must yield.
        let is_dead = random.chance(50);
        steps.extend([Step::GiveVote(old[0]), Step::Fork(old.clone())]);
        steps.extend(is_dead.then_some(Step::SwitchOff(old[0])));
        steps.extend(recovery);
        steps.push(Step::Change);
        steps.extend(match is_dead {
            false => vec![Step::Connect],
            true if random.chance(50) => vec![Step::Connect, Step::Boot(old[0])],
            true => vec![Step::Boot(old[0]), Step::Answer(old[0]), Step::Connect],
        });
        steps.push(Step::Contact);
        if random.chance(50) {
            // It must stay closed while the winner reboots.
            let pause = || Step::Pause(YIELDS_WITHIN * 2);
            steps.extend([pause(), Step::Halt(survivor), pause(), Step::Boot(survivor)]);
        }
    } else if random.chance(50) {
        // The old cluster has a majority of the machines, so the new cluster must yield.
        steps.push(Step::Fork(vec![survivor]));
        steps.extend(recovery);
        steps.extend([Step::Connect, Step::Contact]);
    } else {
        // Too few return for a quorum, so they may never answer.
        steps.push(Step::Abandon(old.clone()));
        steps.extend(recovery);
        steps.push(Step::Change);
        steps.extend(old.into_iter().take(majority(site) - 1).map(Step::Boot));
    }
    Act::of(steps)
}

fn shuffled(random: &mut Random, site: &Site) -> Vec<usize> {
    let mut members: Vec<usize> = (0..site.members).collect();
    random.shuffle(&mut members);
    members
}

fn majority(site: &Site) -> usize {
    site.members / 2 + 1
}
