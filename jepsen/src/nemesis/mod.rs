//! The nemesis injects faults. Each fault is a package with a name, a duration, an injection and a
//! heal.
//!
//! A [`Kind`] draws a [`Package`] from a seed: with all its choices made, but for what only the
//! running cluster knows, such as who holds an address. The end of a run undoes all of them.

mod active;
mod disk;
mod displaced;
mod firewall;
mod kernel;
mod late;
mod machine;
mod membership;
mod moved;
mod network;
mod operator;
mod process;
mod schedule;
mod world;

use std::fmt::Debug;
use std::time::Duration;

use clap::ValueEnum;
use leasehold_lab::{LabError, nanos};
use leasehold_random::Random;

use crate::history::{Effect, Outcome};

use self::process::Part;
pub use active::{Active, Noted};
pub use firewall::firewall_silence_max;
pub use schedule::{Generator, Planned, Step};
pub use world::{Subject, Target, World};

/// The time that a daemon has to restore its fence. It checks the fence once a second.
const FENCE_RESTORED_WITHIN: Duration = Duration::from_secs(2);

/// What can be done to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    KillDaemon,
    KillGuard,
    KillBoth,
    KillAll,
    StopDaemon,
    StopGuard,
    StopBoth,
    StopAll,
    Restart,
    CleanStop,
    RollingRestart,
    PartitionHalves,
    PartitionOut,
    PartitionIn,
    PartitionBridge,
    IsolateHolder,
    IsolateLeader,
    FirewallLeader,
    Flapping,
    Loss,
    Delay,
    Duplication,
    LateAnswers,
    RateLimit,
    LossBursts,
    LinkFlap,
    AddressRemoved,
    FenceDetached,
    ProgramAhead,
    DiskFull,
    DiskStall,
    FsyncSlow,
    FsyncFailing,
    ReadFailing,
    TornWrite,
    Reboot,
    ClockJump,
    CpuStarved,
    MemoryPressure,
    Rejoin,
    Demote,
    Move,
    Drain,
    Churn,
    AddressMoved,
}

impl Kind {
    /// Every kind, in the order of declaration.
    #[must_use]
    pub fn all() -> &'static [Kind] {
        Kind::value_variants()
    }

    /// As the command line has it.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Whether this fault must not overlap with others. An operator changes membership only in a
    /// healthy cluster. Detaching or displacing the fence *and* stopping the processes that would
    /// restore it leaves no guarantee to test. A relay's frames bypass other partitions. An address
    /// moves in time only in a quiet cluster. The silence under a firewall is judged only while no
    /// other fault could explain it.
    #[must_use]
    pub fn stands_alone(self) -> bool {
        match self {
            Kind::Rejoin
            | Kind::Demote
            | Kind::FenceDetached
            | Kind::ProgramAhead
            | Kind::RollingRestart
            | Kind::FirewallLeader
            | Kind::Delay
            | Kind::Duplication
            | Kind::LateAnswers
            | Kind::AddressMoved
            | Kind::RateLimit
            | Kind::LossBursts => true,
            Kind::KillDaemon
            | Kind::KillGuard
            | Kind::KillBoth
            | Kind::KillAll
            | Kind::StopDaemon
            | Kind::StopGuard
            | Kind::StopBoth
            | Kind::StopAll
            | Kind::Restart
            | Kind::CleanStop
            | Kind::PartitionHalves
            | Kind::PartitionOut
            | Kind::PartitionIn
            | Kind::PartitionBridge
            | Kind::IsolateHolder
            | Kind::IsolateLeader
            | Kind::Flapping
            | Kind::Loss
            | Kind::LinkFlap
            | Kind::AddressRemoved
            | Kind::DiskFull
            | Kind::DiskStall
            | Kind::FsyncSlow
            | Kind::FsyncFailing
            | Kind::ReadFailing
            | Kind::TornWrite
            | Kind::Reboot
            | Kind::ClockJump
            | Kind::CpuStarved
            | Kind::MemoryPressure
            | Kind::Move
            | Kind::Drain
            | Kind::Churn => false,
        }
    }

    /// How long it lasts.
    fn length(self, random: &mut Random, site: &Site) -> Duration {
        let ttl = site.ttl;
        let seconds = Duration::from_secs;
        let (least, most) = match self {
            // Around the times at which a lease expires, is granted anew, and a guard times out.
            Kind::StopDaemon | Kind::StopGuard | Kind::StopBoth | Kind::StopAll => {
                (ttl / 5, ttl * 3)
            }
            Kind::KillDaemon
            | Kind::KillGuard
            | Kind::KillBoth
            | Kind::KillAll
            | Kind::Restart
            | Kind::TornWrite
            | Kind::Reboot => (ttl / 10, ttl * 4),
            Kind::PartitionHalves
            | Kind::PartitionOut
            | Kind::PartitionIn
            | Kind::PartitionBridge
            | Kind::IsolateHolder
            | Kind::IsolateLeader => (ttl / 5, ttl * 5),
            // A lease is to run out, and another to be opened, after its holder fell silent.
            Kind::LateAnswers => (ttl * 3, ttl * 5),
            // Longer than the silence that is allowed, or the heal would hide a silence without end.
            Kind::FirewallLeader => {
                let allowed = firewall_silence_max(ttl);
                (allowed + ttl * 3, allowed + ttl * 4)
            }
            // Two changes of the configuration on top.
            Kind::AddressMoved => (ttl * 3 + seconds(1), ttl * 4 + seconds(2)),
            Kind::Flapping | Kind::LinkFlap => (ttl, ttl * 6),
            Kind::Loss
            | Kind::Delay
            | Kind::Duplication
            | Kind::RateLimit
            | Kind::LossBursts
            | Kind::FsyncSlow
            | Kind::CpuStarved => (seconds(1), seconds(6)),
            Kind::DiskFull
            | Kind::DiskStall
            | Kind::FsyncFailing
            | Kind::ReadFailing
            | Kind::MemoryPressure => (ttl / 5, ttl * 4),
            // Until another director has held the VIP for a while.
            Kind::CleanStop => (ttl * 2 + seconds(1), ttl * 4 + seconds(2)),
            Kind::ProgramAhead => {
                (FENCE_RESTORED_WITHIN + ttl * 3, FENCE_RESTORED_WITHIN + ttl * 5)
            }
            Kind::FenceDetached => (FENCE_RESTORED_WITHIN, seconds(3)),
            Kind::AddressRemoved | Kind::Churn | Kind::Move => (seconds(1), seconds(3)),
            Kind::Drain | Kind::Demote | Kind::Rejoin => (seconds(1), seconds(4)),
            Kind::RollingRestart => (seconds(8), seconds(15)),
            Kind::ClockJump => (ttl / 2, ttl * 3),
        };
        random.between(least, most)
    }

    /// Makes all choices that a seed can make.
    fn draw(self, random: &mut Random, site: &Site) -> Box<dyn Package> {
        match self {
            Kind::KillDaemon => process::kill(Part::Daemon, random, site),
            Kind::KillGuard => process::kill(Part::Guard, random, site),
            Kind::KillBoth => process::kill(Part::Both, random, site),
            Kind::KillAll => process::kill_all(),
            Kind::StopDaemon => process::stop(Part::Daemon, random, site),
            Kind::StopGuard => process::stop(Part::Guard, random, site),
            Kind::StopBoth => process::stop(Part::Both, random, site),
            Kind::StopAll => process::stop_all(),
            Kind::Restart => process::restart(random, site),
            Kind::CleanStop => process::clean_stop(random, site),
            Kind::RollingRestart => process::rolling(),
            Kind::PartitionHalves => network::halves(random, site),
            Kind::PartitionOut => network::one_way_out(random, site),
            Kind::PartitionIn => network::one_way_in(random, site),
            Kind::PartitionBridge => network::bridge(random, site),
            Kind::IsolateHolder => network::isolate(Target::Holder(random.below(site.instances))),
            Kind::IsolateLeader => network::isolate(Target::Leader),
            Kind::FirewallLeader => firewall::at_leader(),
            Kind::Flapping => network::flapping(random, site),
            Kind::Loss => network::loss(random, site),
            Kind::Delay => network::slow(0, random, site),
            Kind::Duplication => network::slow(20, random, site),
            Kind::LateAnswers => late::answers(random, site),
            Kind::RateLimit => network::narrow(random, site),
            Kind::LossBursts => network::bursts(random, site),
            Kind::LinkFlap => network::link_flap(random, site),
            Kind::AddressRemoved => kernel::address_removed(random, site),
            Kind::FenceDetached => kernel::fence_detached(random, site),
            Kind::ProgramAhead => displaced::program_ahead(random, site),
            Kind::DiskFull => disk::full(random, site),
            Kind::DiskStall => disk::stall(random, site),
            Kind::FsyncSlow => disk::slow(random, site),
            Kind::FsyncFailing => disk::failing(random, site),
            Kind::ReadFailing => disk::unreadable(random, site),
            Kind::TornWrite => disk::torn(random, site),
            Kind::Reboot => disk::reboot(random, site),
            Kind::ClockJump => machine::clock_jump(random, site),
            Kind::CpuStarved => machine::cpu_starved(random, site),
            Kind::MemoryPressure => machine::memory_pressure(random, site),
            Kind::Rejoin => membership::rejoin(random, site),
            Kind::Demote => membership::demote(random, site),
            Kind::Move => operator::r#move(random, site),
            Kind::Drain => operator::drain(random, site),
            Kind::Churn => operator::churn(random, site),
            Kind::AddressMoved => moved::address(random, site),
        }
    }
}

/// What a schedule has to know of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Site {
    /// The number of directors, which come first in the list of members.
    pub directors: usize,
    /// Directors and witness.
    pub members: usize,
    pub instances: usize,
    pub ttl: Duration,
}

/// The result of an attempt to inject a fault.
#[derive(Clone, Debug)]
pub struct Broken {
    pub outcome: Outcome,
    /// The affected nodes.
    pub nodes: Vec<String>,
    /// What is certainly gone until it is healed.
    pub effect: Effect,
}

impl Broken {
    fn installed(nodes: Vec<String>, effect: Effect) -> Broken {
        Broken { outcome: Outcome::Installed, nodes, effect }
    }

    /// Installed if the injection succeeded; in doubt if it failed partway.
    fn by(done: Result<(), impl ToString>, nodes: Vec<String>) -> Broken {
        match done {
            Ok(()) => Broken::installed(nodes, Effect::default()),
            Err(why) => Broken::in_doubt(nodes, &why),
        }
    }

    /// Adds that the fence of its nodes is out of action until their daemons restore it.
    fn unfenced(mut self) -> Broken {
        self.effect.unfenced_ns = nanos(FENCE_RESTORED_WITHIN);
        self
    }

    fn in_doubt(nodes: Vec<String>, why: &impl ToString) -> Broken {
        let outcome = Outcome::Indeterminate { reason: why.to_string() };
        Broken { outcome, nodes, effect: Effect::default() }
    }
}

/// Why nothing was done.
#[derive(Clone, Debug)]
pub struct Skipped(String);

impl Skipped {
    fn because(why: impl Into<String>) -> Skipped {
        Skipped(why.into())
    }
}

impl From<String> for Skipped {
    fn from(why: String) -> Skipped {
        Skipped(why)
    }
}

impl From<Skipped> for Broken {
    fn from(Skipped(reason): Skipped) -> Broken {
        let outcome = Outcome::Skipped { reason };
        Broken { outcome, nodes: Vec::new(), effect: Effect::default() }
    }
}

/// A fault with its choices made.
pub trait Package: Debug {
    /// What a reader of the timeline should know beside the kind.
    fn legend(&self) -> String;

    /// Breaks it.
    ///
    /// # Errors
    /// Where there is nothing to break, or nothing to break it with; nothing was done then.
    fn inject(&mut self, world: &mut World) -> Result<Broken, Skipped>;

    /// How often something is to be done while it lasts.
    fn every(&self) -> Option<Duration> {
        None
    }

    /// Does the fault's periodic work.
    fn tick(&mut self, _world: &mut World) {}

    /// Undoes it. Called once, also where it is not known whether it was done.
    ///
    /// # Errors
    /// Where it can't be undone.
    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError>;
}
