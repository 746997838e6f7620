//! The nemesis injects faults. Each fault has a name, a duration, an injection and a heal.
//!
//! A [`Kind`] draws an [`Injector`] from a seed. The seed fixes all of the injector's random
//! choices. It does not fix what only the running cluster knows, such as which director holds a
//! VIP. All faults are healed at the end of a run.

mod active;
mod acts;
mod address_moved;
mod arbiter;
mod checked_service;
mod client_checks;
mod disk;
mod edits;
mod firewall;
mod kernel;
mod late_answers;
mod length;
mod machine;
mod margin;
mod membership;
mod network;
mod operator;
mod pair;
mod process;
mod program_ahead;
mod real_servers;
mod schedule;
mod single_path;
mod streams;
mod way_out;
mod world;

use std::fmt::Debug;
use std::time::Duration;

use clap::ValueEnum;
use leasehold_lab::{LabError, nanos};
use leasehold_random::Random;

use crate::history::{Effect, Outcome};

use self::margin::FirstFault;
use self::process::Part;
pub use active::{Active, FaultRecord};
pub use firewall::firewall_outage_max;
pub use pair::pair_outage_max;
pub(crate) use real_servers::GATEWAY;
pub use schedule::{Generator, Planned, Step};
pub use single_path::LINK_FRAMES;
pub use world::{Subject, Target, World};

/// The time limit for a daemon to restore its fence. The daemon checks the fence once a second.
const FENCE_RESTORED_WITHIN: Duration = Duration::from_secs(2);

/// The kinds of fault.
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
    SinglePath,
    PairStopVoter,
    PairStopStandby,
    PairKillStandby,
    PairCut,
    Shutdown,
    OffInTurn,
    Wipe,
    Restore,
    Recover,
    Reload,
    Confirmed,
    Unconfirmed,
    Pause,
    LostMajority,
    LongFork,
    Overrule,
    Copy,
    Drill,
    CheckEverywhere,
    CheckClosedStandby,
    MarginDeadService,
    MarginClosedPort,
    MarginFailsTwice,
    ArbiterSlow,
    ArbiterLate,
    ArbiterAway,
    ArbiterWiped,
    ArmedReboot,
    ArmedKill,
    ArmedFreeze,
    ArmedArbiter,
    ArmedApart,
    RealServers,
    Streams,
}

impl Kind {
    /// The faults under which a pair must keep serving.
    pub const OF_A_PAIR: [Kind; 4] =
        [Kind::PairStopVoter, Kind::PairStopStandby, Kind::PairKillStandby, Kind::PairCut];

    /// The further faults under which an armed pair must keep serving.
    pub const OF_AN_ARMED_PAIR: [Kind; 4] =
        [Kind::ArmedReboot, Kind::ArmedKill, Kind::ArmedFreeze, Kind::ArmedArbiter];

    /// The faults that test a promised margin.
    pub const OF_THE_MARGIN: [Kind; 3] =
        [Kind::MarginDeadService, Kind::MarginClosedPort, Kind::MarginFailsTwice];

    const OF_AN_ARBITER: [Kind; 4] =
        [Kind::ArbiterSlow, Kind::ArbiterLate, Kind::ArbiterAway, Kind::ArbiterWiped];

    /// The kinds that apply to a cluster with this many members.
    #[must_use]
    pub fn for_members(members: usize, has_arbiter: bool) -> Vec<Kind> {
        let mut left_out = if members == 2 {
            vec![Kind::PartitionBridge, Kind::OffInTurn, Kind::Streams]
        } else {
            Kind::OF_A_PAIR.to_vec()
        };
        if has_arbiter {
            // The peer of the restored director wins the spare vote, so there is no fork.
            left_out.push(Kind::LongFork);
        } else {
            left_out.extend([Kind::OF_AN_ARMED_PAIR, Kind::OF_AN_ARBITER].concat());
            left_out.push(Kind::ArmedApart);
            if members == 2 {
                left_out.extend(Kind::OF_THE_MARGIN);
            }
        }
        Kind::all().iter().copied().filter(|kind| !left_out.contains(kind)).collect()
    }

    /// Every kind, in the order of declaration.
    #[must_use]
    pub fn all() -> &'static [Kind] {
        Kind::value_variants()
    }

    /// The kind's name on the command line.
    #[must_use]
    pub fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Whether this fault must not overlap with others. The reasons are:
    /// - An operator changes membership, or begins one of the longer acts, only in a healthy cluster.
    /// - No guarantee is left to test if the fence is detached or displaced *and* the processes
    ///   that would restore it are stopped.
    /// - Frames that pass through a relay bypass other partitions.
    /// - An address moves between groups in time only if the cluster is healthy.
    /// - The outage under a firewall or in a pair is judged only while no other fault could explain it.
    /// - Several faults at once may break any balanced connection.
    #[must_use]
    pub fn is_exclusive(self) -> bool {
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
            | Kind::LossBursts
            | Kind::PairStopVoter
            | Kind::PairStopStandby
            | Kind::PairKillStandby
            | Kind::PairCut
            | Kind::Shutdown
            | Kind::OffInTurn
            | Kind::Wipe
            | Kind::Restore
            | Kind::Recover
            | Kind::LostMajority
            | Kind::LongFork
            | Kind::Overrule
            | Kind::Copy
            | Kind::Drill
            | Kind::CheckEverywhere
            | Kind::CheckClosedStandby
            | Kind::MarginDeadService
            | Kind::MarginClosedPort
            | Kind::MarginFailsTwice
            | Kind::ArmedReboot
            | Kind::ArmedKill
            | Kind::ArmedFreeze
            | Kind::ArmedArbiter
            | Kind::ArmedApart
            | Kind::RealServers
            | Kind::Streams => true,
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
            | Kind::SinglePath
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
            | Kind::Churn
            | Kind::Reload
            | Kind::Confirmed
            | Kind::Unconfirmed
            | Kind::Pause
            | Kind::ArbiterSlow
            | Kind::ArbiterLate
            | Kind::ArbiterAway
            | Kind::ArbiterWiped => false,
        }
    }

    /// Creates the fault, making all its random choices.
    fn draw(self, random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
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
            Kind::SinglePath => single_path::blocked(random, site),
            Kind::Flapping => network::flapping(random, site),
            Kind::Loss => network::loss(random, site),
            Kind::Delay => network::slow(0, random, site),
            Kind::Duplication => network::slow(20, random, site),
            Kind::LateAnswers => late_answers::answers(random, site),
            Kind::RateLimit => network::narrow(random, site),
            Kind::LossBursts => network::bursts(random, site),
            Kind::LinkFlap => network::link_flap(random, site),
            Kind::AddressRemoved => kernel::address_removed(random, site),
            Kind::FenceDetached => kernel::fence_detached(random, site),
            Kind::ProgramAhead => program_ahead::program_ahead(random, site),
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
            Kind::PairStopVoter => pair::at_rest(pair::Event::StopVoter),
            Kind::PairStopStandby => pair::at_rest(pair::Event::StopStandby),
            Kind::PairKillStandby => pair::at_rest(pair::Event::KillStandby),
            Kind::PairCut => pair::at_rest(pair::Event::Cut),
            Kind::Shutdown => acts::shutdown(random, site),
            Kind::OffInTurn => acts::off_in_turn(random, site),
            Kind::Wipe => acts::wipe(random, site),
            Kind::Restore => acts::restore(random, site),
            Kind::Recover => acts::recover(random, site),
            Kind::LostMajority => acts::lost_majority(random, site),
            Kind::LongFork => acts::long_fork(random, site),
            Kind::Overrule => acts::overrule(random, site),
            Kind::Copy => acts::copy(random, site),
            Kind::Drill => acts::drill(random, site),
            Kind::CheckEverywhere => client_checks::everywhere(random, site),
            Kind::CheckClosedStandby => client_checks::closed_standby(random, site),
            Kind::MarginDeadService => margin::after(FirstFault::DeadService, random, site),
            Kind::MarginClosedPort => margin::after(FirstFault::ClosedPort, random, site),
            Kind::MarginFailsTwice => margin::after(FirstFault::PowerLoss, random, site),
            Kind::Move => operator::r#move(random, site),
            Kind::Drain => operator::drain(random, site),
            Kind::Churn => operator::churn(random, site),
            Kind::Pause => operator::pause(random, site),
            Kind::Reload => edits::reload(random, site),
            Kind::Confirmed => edits::confirmed(random, site),
            Kind::Unconfirmed => edits::unconfirmed(random, site),
            Kind::AddressMoved => address_moved::address(random, site),
            Kind::ArbiterSlow => arbiter::slow(random, site),
            Kind::ArbiterLate => arbiter::fault(arbiter::Trouble::Late),
            Kind::ArbiterAway => arbiter::away(random),
            Kind::ArbiterWiped => arbiter::fault(arbiter::Trouble::Wiped),
            Kind::ArmedReboot => pair::armed(disk::reboot(random, site)),
            Kind::ArmedKill => pair::armed(process::kill(Part::with_daemon(random), random, site)),
            Kind::ArmedFreeze => {
                pair::armed(process::stop(Part::with_daemon(random), random, site))
            }
            Kind::ArmedArbiter => pair::armed(arbiter::any(random, site)),
            Kind::ArmedApart => arbiter::all_apart(),
            Kind::RealServers => real_servers::fail(random),
            Kind::Streams => streams::fail(random),
        }
    }
}

/// The cluster's size and ttl, which the schedule depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterShape {
    /// The number of directors, which come first in the list of members.
    pub directors: usize,
    /// The number of directors, plus the witness if there is one.
    pub members: usize,
    pub instances: usize,
    pub ttl: Duration,
}

/// The result of an attempt to inject a fault.
#[derive(Clone, Debug)]
pub struct InjectionResult {
    pub outcome: Outcome,
    /// The affected nodes.
    pub nodes: Vec<String>,
    /// The effect that is certain until the fault is healed.
    pub effect: Effect,
}

impl InjectionResult {
    fn installed(nodes: Vec<String>, effect: Effect) -> InjectionResult {
        InjectionResult { outcome: Outcome::Installed, nodes, effect }
    }

    /// The outcome is `Installed` if the injection succeeded, and in doubt if it failed partway.
    fn by(done: Result<(), impl ToString>, nodes: Vec<String>) -> InjectionResult {
        match done {
            Ok(()) => InjectionResult::installed(nodes, Effect::default()),
            Err(why) => InjectionResult::in_doubt(nodes, &why),
        }
    }

    /// Records that the fence of the affected nodes is disabled until their daemons restore it.
    fn unfenced(mut self) -> InjectionResult {
        self.effect.unfenced_ns = nanos(FENCE_RESTORED_WITHIN);
        self
    }

    fn in_doubt(nodes: Vec<String>, why: &impl ToString) -> InjectionResult {
        let outcome = Outcome::Indeterminate { reason: why.to_string() };
        InjectionResult { outcome, nodes, effect: Effect::default() }
    }
}

/// Why a fault was not injected.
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

impl From<Skipped> for InjectionResult {
    fn from(Skipped(reason): Skipped) -> InjectionResult {
        let outcome = Outcome::Skipped { reason };
        InjectionResult { outcome, nodes: Vec::new(), effect: Effect::default() }
    }
}

/// A fault that is ready to be injected and healed. Its random choices are already made.
pub trait Injector: Debug {
    /// Describes the fault's parameters for the timeline.
    fn legend(&self) -> String;

    /// Injects the fault.
    ///
    /// # Errors
    /// If the fault has no target, or a tool that it needs is missing. Nothing was changed then.
    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped>;

    /// How often `tick` is called while the fault is active; `None` for never.
    fn every(&self) -> Option<Duration> {
        None
    }

    /// Does the fault's periodic work.
    fn tick(&mut self, _world: &mut World) {}

    /// Whether the fault needs more than its time.
    fn is_busy(&self) -> bool {
        false
    }

    /// Called when the time is up. The fault counts as active until this returns.
    fn before_heal(&mut self, _world: &mut World) {}

    /// Heals the fault. Called once, even if the injection is in doubt.
    ///
    /// # Errors
    /// If the fault can't be healed.
    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError>;
}
