//! Disk faults: a full disk, stalled or slow I/O, I/O errors, and power loss.

use std::time::Duration;

use leasehold_lab::LabError;
use leasehold_lab::disk::{Disk, Syncs, Unsynced};
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, Target, World};
use crate::history::{Effect, Outcome};

pub(super) fn full(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    faulty_disk(DiskFault::Full, random, site)
}

pub(super) fn stall(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    faulty_disk(DiskFault::Stalled, random, site)
}

pub(super) fn slow(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let take = random.between(site.ttl / 50, site.ttl);
    faulty_disk(DiskFault::SlowSyncs(take), random, site)
}

pub(super) fn failing(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let syncs = if random.chance(50) { Syncs::Fail } else { Syncs::FailPermanently };
    faulty_disk(DiskFault::FailingSyncs(syncs), random, site)
}

pub(super) fn unreadable(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    faulty_disk(DiskFault::FailingReads, random, site)
}

pub(super) fn torn(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let unsynced = Unsynced::Torn(random.word());
    Box::new(PowerCut {
        unsynced,
        machine: false,
        target: Target::draw(random, site),
        member: None,
    })
}

pub(super) fn reboot(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let torn = random.chance(50).then(|| random.word());
    let unsynced = torn.map_or(Unsynced::Lost, Unsynced::Torn);
    Box::new(PowerCut { unsynced, machine: true, target: Target::draw(random, site), member: None })
}

pub(super) fn power_loss(member: usize) -> Box<dyn Injector> {
    let target = Target::Member(member);
    Box::new(PowerCut { unsynced: Unsynced::Lost, machine: true, target, member: None })
}

fn faulty_disk(fault: DiskFault, random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    Box::new(FaultyDisk { fault, target: Target::draw(random, site), member: None, failed: 0 })
}

#[derive(Clone, Copy, Debug)]
enum DiskFault {
    Full,
    /// Writes and syncs block.
    Stalled,
    SlowSyncs(Duration),
    FailingSyncs(Syncs),
    FailingReads,
}

impl DiskFault {
    /// Injects the disk fault. For failing syncs, returns the count of failed syncs so far.
    fn inject(self, disk: &Disk) -> Result<u64, LabError> {
        match self {
            DiskFault::Full => disk.fill()?,
            DiskFault::Stalled => disk.stall()?,
            DiskFault::SlowSyncs(take) => disk.slow_syncs(take)?,
            DiskFault::FailingSyncs(syncs) => return disk.fail_syncs(syncs),
            DiskFault::FailingReads => disk.fail_reads(true)?,
        }
        Ok(0)
    }

    /// Clears the disk fault. For failing syncs, returns the count of failed syncs so far.
    fn clear(self, disk: &Disk) -> Result<u64, LabError> {
        match self {
            DiskFault::Full => disk.free()?,
            DiskFault::Stalled => disk.thaw()?,
            DiskFault::SlowSyncs(_) => disk.slow_syncs(Duration::ZERO)?,
            DiskFault::FailingSyncs(_) => return disk.fail_syncs(Syncs::Work),
            DiskFault::FailingReads => disk.fail_reads(false)?,
        }
        Ok(0)
    }

    fn needs_a_layer(self) -> bool {
        match self {
            DiskFault::Full | DiskFault::Stalled => false,
            DiskFault::SlowSyncs(_) | DiskFault::FailingSyncs(_) | DiskFault::FailingReads => true,
        }
    }
}

/// A fault of the disk that holds a member's data directory.
#[derive(Debug)]
struct FaultyDisk {
    fault: DiskFault,
    target: Target,
    member: Option<usize>,
    /// The count of failed syncs before the injection.
    failed: u64,
}

impl Injector for FaultyDisk {
    fn legend(&self) -> String {
        format!("{:?}, {:?}", self.fault, self.target).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let member = world.resolve(self.target)?;
        let disk = disk(world, member, self.fault.needs_a_layer())?;
        self.member = Some(member);
        let done = self.fault.inject(disk).map(|failed| self.failed = failed);
        Ok(InjectionResult::by(done, vec![world.name(member)]))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let Some(member) = self.member.take() else { return Ok(Outcome::Installed) };
        let mut failed = 0;
        if let Some(disk) = world.cluster.nodes()[member].disk() {
            failed = self.fault.clear(disk)?;
        }
        // A daemon exits if it can't write its log, so restart it if needed.
        world.restart_if_down(member)?;
        Ok(match self.fault {
            DiskFault::FailingSyncs(_) if failed == self.failed => {
                Outcome::Indeterminate { reason: "nothing was synced during the fault".to_owned() }
            }
            DiskFault::FailingSyncs(_)
            | DiskFault::Full
            | DiskFault::Stalled
            | DiskFault::SlowSyncs(_)
            | DiskFault::FailingReads => Outcome::Installed,
        })
    }
}

/// Kills all of a member's processes during a sync, so that unsynced data is lost or torn. If
/// `machine` is set, the fault simulates a power loss: the kernel also loses its addresses and the
/// fence.
#[derive(Debug)]
struct PowerCut {
    unsynced: Unsynced,
    machine: bool,
    target: Target,
    member: Option<usize>,
}

impl Injector for PowerCut {
    fn legend(&self) -> String {
        let what = match self.unsynced {
            Unsynced::Lost => "lost",
            Unsynced::Torn(_) => "torn",
        };
        format!("what was not synced is {what}, {:?}", self.target).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let member = world.resolve(self.target)?;
        disk(world, member, true)?;
        if !world.cluster.is_up(member) {
            return Err(Skipped::because("no targeted process is running"));
        }
        world.hold(member);
        self.member = Some(member);
        let cut = if self.machine {
            world.cluster.power_off(member, self.unsynced)
        } else {
            world.cluster.crash_disk(member, self.unsynced)
        };
        let names = vec![world.name(member)];
        let mut injected = InjectionResult::by(cut.map(drop), names.clone());
        if injected.outcome == Outcome::Installed {
            injected.effect = Effect { down: names, ..Effect::default() };
        }
        Ok(injected)
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let Some(member) = self.member.take() else { return Ok(Outcome::Installed) };
        if self.machine {
            world.cluster.power_on(member)?;
        }
        world.release(member)?;
        Ok(Outcome::Installed)
    }
}

pub(super) fn disk(world: &World, member: usize, layer: bool) -> Result<&Disk, Skipped> {
    let disk = world.cluster.nodes()[member].disk();
    let disk =
        disk.ok_or_else(|| Skipped::because("data directories have no disk of their own"))?;
    if layer && !disk.is_layer() {
        return Err(Skipped::because("ext4 cannot inject errors; use --disk layer"));
    }
    if disk.is_stalled() {
        return Err(Skipped::because("the disk is already stalled"));
    }
    Ok(disk)
}
