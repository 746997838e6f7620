//! The operator's longer acts: shutdowns, wipes, restores, copies, and `recover`.
//!
//! An act is a list of [`Step`]s, drawn from the seed. It begins in a settled cluster. What it leaves
//! behind is kept until the judges can decide. The losers of a fork then do what their `status` says.
//! The heal wipes the other members whose history has ended, and switches all machines on.

mod entries;
mod remedies;
mod spares;
mod steps;

use std::path::Path;
use std::time::Duration;

use leasehold_lab::LabError;
use leasehold_random::Random;

use self::steps::{Act, Step};
use super::{ClusterShape, Injector, World};
use crate::check::YIELDS_WITHIN;

/// More than the 1,000 entries for which a member keeps the digests of its history.
const LONG_FORK_ENTRIES: u64 = 1_100;

/// The whole site is shut down, host by host or nearly at once. Then a bare majority boots.
pub(super) fn shutdown(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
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
    Act::of("a shutdown", steps)
}

/// While one machine is off, a second reboots, and a change is made. Then a third dies, and the
/// first boots.
pub(super) fn off_in_turn(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let [first, second, third, ..] = shuffled(random, site)[..] else {
        return Act::of("machines were off in turn", Vec::new());
    };
    Act::of(
        "machines were off in turn",
        vec![
            Step::Halt(first),
            Step::Halt(second),
            Step::Boot(second),
            Step::Change,
            Step::SwitchOff(third),
            Step::Boot(first),
        ],
    )
}

/// A machine is reinstalled. That of a pair is shut down in good order, since it may have the vote.
pub(super) fn wipe(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let member = random.below(site.members);
    let end = if site.members > 2 && random.chance(50) { Step::SwitchOff } else { Step::Halt };
    Act::of("a wipe", vec![end(member), Step::Wipe(member), Step::Boot(member)])
}

/// The site is shut down for a backup of the last host. After further changes that host is restored,
/// and boots without hearing the others: it is cut off, or they have lost power.
pub(super) fn restore(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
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
        steps.extend([Step::ChangeOn(last), Step::Connect, Step::Contact]);
    } else if random.chance(50) {
        steps.extend([Step::CutOff(last), Step::Boot(last), alone, Step::Connect]);
    } else {
        steps.extend(others.iter().copied().map(Step::SwitchOff));
        steps.extend([Step::Boot(last), alone]);
        steps.extend(others.iter().copied().map(Step::Boot));
    }
    Act::of("a restore", steps)
}

/// A director is recovered, and old members return. They have run all the time, or boot again.
pub(super) fn recover(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (survivor, old) = director_and_others(random, site);
    let recovery = [Step::Recover(survivor), Step::Answer(survivor)];
    let mut steps = Vec::new();
    if site.members == 2 {
        // The old voter must yield.
        let is_dead = random.chance(50);
        steps.extend([Step::GiveVote(old[0]), Step::Fork(old.clone())]);
        steps.push(Step::ChangeOn(old[0]));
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
        steps.extend([Step::ChangeOn(survivor), Step::Connect, Step::Contact]);
    } else {
        // Too few return for a quorum, so they may never answer.
        steps.push(Step::Abandon(old.clone()));
        steps.extend(recovery);
        steps.push(Step::Change);
        steps.extend(old.into_iter().take(majority(site) - 1).map(Step::Boot));
    }
    Act::of("a recovery", steps)
}

/// All members but one director are lost for good. The operator does what its `status` says.
pub(super) fn lost_majority(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (survivor, lost) = director_and_others(random, site);
    let mut steps = Vec::from_iter((site.members == 2).then(|| Step::GiveVote(lost[0])));
    steps.extend([Step::Abandon(lost), Step::RecoverAsAdvised(survivor), Step::Change]);
    Act::of("a lost majority", steps)
}

/// All members but one director are restored from snapshots, and win the fork. Nobody ends it while
/// their log grows. The loser hears them from the start, or only afterwards.
pub(super) fn long_fork(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (loser, restored) = director_and_others(random, site);
    let mut steps = vec![Step::Snapshot(restored.clone()), Step::ChangeOn(loser)];
    if site.members == 2 {
        steps.insert(0, Step::GiveVote(restored[0]));
    } else {
        steps.push(Step::MoveTo(loser));
    }
    steps.extend(restored.iter().copied().map(Step::SwitchOff));
    steps.push(Step::Fork(vec![loser]));
    steps.extend(restored.iter().copied().map(Step::Restore));
    steps.extend(restored.iter().copied().map(Step::Boot));
    steps.push(Step::Change);
    // A witness refuses an operator's changes.
    let director = (loser + 1) % site.directors;
    let work = vec![Step::Entries(director, LONG_FORK_ENTRIES)];
    let contact = vec![Step::Connect, Step::Contact, Step::Pause(YIELDS_WITHIN)];
    steps.extend(if random.chance(50) { [contact, work] } else { [work, contact] }.concat());
    steps.push(Step::Pause(YIELDS_WITHIN * 2));
    Act::of("a long fork", steps)
}

/// A director is recovered while the others run. The operator makes the side that loses the winner.
pub(super) fn overrule(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (survivor, old) = director_and_others(random, site);
    let director = (survivor + 1) % site.directors;
    let (mut steps, chosen, overruled) = if site.members == 2 {
        (vec![Step::GiveVote(director), Step::Fork(vec![survivor])], director, survivor)
    } else {
        (vec![Step::Fork(old)], survivor, director)
    };
    steps.extend([Step::Recover(survivor), Step::Answer(survivor), Step::ChangeOn(overruled)]);
    steps.extend([Step::Change, Step::Connect, Step::Overrule(chosen)]);
    Act::of("an overruled fork", steps)
}

/// Production is copied into a test cluster with other addresses and another VIP. Both must serve.
pub(super) fn copy(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (standby, others) = director_and_others(random, site);
    beside_a_reboot("a copy", Step::Copy, standby, &others)
}

/// A recovery is rehearsed on spare hosts, with the backup of a director. The drill must yield.
pub(super) fn drill(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (standby, others) = director_and_others(random, site);
    beside_a_reboot("a drill", Step::Drill(random.below(site.directors)), standby, &others)
}

/// Makes a second cluster, and connects it while it has more running machines than production.
fn beside_a_reboot(
    name: &'static str,
    make: Step,
    standby: usize,
    others: &[usize],
) -> Box<dyn Injector> {
    let mut steps = Vec::from_iter((others.len() == 1).then(|| Step::GiveVote(others[0])));
    steps.extend([make, Step::Halt(standby), Step::ConnectSpares]);
    steps.extend([Step::Pause(YIELDS_WITHIN * 3), Step::Boot(standby)]);
    Act::of(name, steps)
}

/// Copies a running member's data directory as it is at one instant.
fn snapshot(member: usize, to: &Path, world: &World) -> Result<(), LabError> {
    let daemon = world.cluster.daemon(member)?;
    let [from, to] =
        [&world.cluster.nodes()[member].data_dir, to].map(|path| path.display().to_string());
    let copied = daemon
        .freeze_tree()
        .and_then(|()| world.host(member).run("cp", &["-rT", "--preserve=mode", &from, &to]));
    daemon.thaw_tree();
    copied.map(drop)
}

fn director_and_others(random: &mut Random, site: &ClusterShape) -> (usize, Vec<usize>) {
    let director = random.below(site.directors);
    let mut others = shuffled(random, site);
    others.retain(|member| *member != director);
    (director, others)
}

fn shuffled(random: &mut Random, site: &ClusterShape) -> Vec<usize> {
    let mut members: Vec<usize> = (0..site.members).collect();
    random.shuffle(&mut members);
    members
}

fn majority(site: &ClusterShape) -> usize {
    site.members / 2 + 1
}
