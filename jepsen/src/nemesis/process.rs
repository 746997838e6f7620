//! Process faults: kills, SIGSTOP, and clean stops and restarts.

use std::time::Duration;

use leasehold_lab::{LabError, Process, Signal};
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, Target, World};
use crate::history::{Effect, Outcome};

/// How long to wait for a daemon to exit after SIGTERM.
const HANDOVER_WITHIN: Duration = Duration::from_secs(5);

const DEAD_WITHIN: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    Daemon,
    Guard,
    Both,
}

impl Part {
    pub(super) fn with_daemon(random: &mut Random) -> Part {
        random.pick(&[Part::Daemon, Part::Both])
    }

    fn pids(self, daemon: &Process) -> Vec<i32> {
        // For keepalived, the VRRP child process takes the role of the guard. The child has the
        // same command line as its parent.
        let guards = ["guard", "--vrrp"].map(|word| daemon.children_running(word)).concat();
        match self {
            Part::Daemon => vec![daemon.pid()],
            Part::Guard => guards,
            Part::Both => [guards, vec![daemon.pid()]].concat(),
        }
    }

    fn has_daemon(self) -> bool {
        match self {
            Part::Daemon | Part::Both => true,
            Part::Guard => false,
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Targets {
    One(Target),
    Everyone,
}

impl Targets {
    fn resolve(self, world: &World) -> Result<Vec<usize>, String> {
        match self {
            Targets::One(target) => world.resolve(target).map(|member| vec![member]),
            Targets::Everyone => Ok((0..world.site.members).collect()),
        }
    }
}

pub(super) fn kill(part: Part, random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let targets = Targets::One(Target::draw(random, site));
    Box::new(Kill { part, targets, down: Vec::new() })
}

pub(super) fn kill_daemon(target: Target) -> Box<dyn Injector> {
    Box::new(Kill { part: Part::Daemon, targets: Targets::One(target), down: Vec::new() })
}

pub(super) fn kill_both(target: Target) -> Box<dyn Injector> {
    Box::new(Kill { part: Part::Both, targets: Targets::One(target), down: Vec::new() })
}

pub(super) fn kill_all() -> Box<dyn Injector> {
    Box::new(Kill { part: Part::Both, targets: Targets::Everyone, down: Vec::new() })
}

pub(super) fn stop(part: Part, random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let targets = Targets::One(Target::draw(random, site));
    Box::new(Stop { part, targets, stopped: Vec::new() })
}

pub(super) fn stop_both(target: Target) -> Box<dyn Injector> {
    Box::new(Stop { part: Part::Both, targets: Targets::One(target), stopped: Vec::new() })
}

/// Freezes every member, like a hypervisor that pauses all its virtual machines.
pub(super) fn stop_all() -> Box<dyn Injector> {
    Box::new(Stop { part: Part::Both, targets: Targets::Everyone, stopped: Vec::new() })
}

pub(super) fn restart(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    terminate(Target::draw(random, site))
}

/// Stops a holder with SIGTERM. Packets of the open flows then reach a host without a daemon.
pub(super) fn clean_stop(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    terminate(Target::Holder(random.below(site.instances)))
}

pub(super) fn terminate(target: Target) -> Box<dyn Injector> {
    Box::new(Restart { targets: Targets::One(target), down: Vec::new() })
}

pub(super) fn rolling() -> Box<dyn Injector> {
    Box::new(Rolling { next: 0, waiting: 0, down: None })
}

/// Kills processes with SIGKILL.
#[derive(Debug)]
struct Kill {
    part: Part,
    targets: Targets,
    /// The members that are kept down until the heal.
    down: Vec<usize>,
}

impl Injector for Kill {
    fn legend(&self) -> String {
        format!("kill -9 of {:?}, {:?}", self.part, self.targets).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let members = self.targets.resolve(world)?;
        let (mut killed, mut doubt) = (Vec::new(), None);
        for member in &members {
            let Ok(daemon) = world.cluster.daemon(*member) else { continue };
            let pids = self.part.pids(daemon);
            if !daemon.signal_some(&pids, Signal::SIGKILL).is_empty() {
                killed.push(*member);
            }
        }
        if killed.is_empty() {
            return Err(Skipped::because("no targeted process is running"));
        }
        if self.part.has_daemon() {
            for member in &killed {
                world.hold(*member);
                self.down.push(*member);
                let gone =
                    world.cluster.daemon(*member).and_then(|daemon| daemon.wait(DEAD_WITHIN));
                doubt = gone.err().or(doubt);
            }
        }
        let names = world.names(&killed);
        Ok(match doubt {
            Some(error) => InjectionResult::in_doubt(names, &error),
            None => InjectionResult::installed(names, down(&world.names(&self.down))),
        })
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        start_again(std::mem::take(&mut self.down), world)
    }
}

/// Stops processes with SIGSTOP, and resumes them with SIGCONT at the heal.
#[derive(Debug)]
struct Stop {
    part: Part,
    targets: Targets,
    stopped: Vec<(usize, Vec<i32>)>,
}

impl Injector for Stop {
    fn legend(&self) -> String {
        format!("SIGSTOP of {:?}, {:?}", self.part, self.targets).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let members = self.targets.resolve(world)?;
        let (mut names, mut doubt) = (Vec::new(), None);
        for member in members {
            let Ok(daemon) = world.cluster.daemon(member) else { continue };
            let pids = self.part.pids(daemon);
            match daemon.freeze_some(&pids) {
                Ok(pids) if pids.is_empty() => continue,
                Ok(pids) => self.stopped.push((member, pids)),
                Err(error) => {
                    self.stopped.push((member, pids));
                    doubt = Some(error);
                }
            }
            names.push(world.name(member));
            if self.part.has_daemon() {
                world.hold(member);
            }
        }
        world.stopped.extend(self.stopped.iter().flat_map(|(_, pids)| pids));
        match doubt {
            Some(error) => Ok(InjectionResult::in_doubt(names, &error)),
            None if names.is_empty() => Err(Skipped::because("no targeted process is running")),
            None if self.part.has_daemon() => {
                Ok(InjectionResult::installed(names.clone(), down(&names)))
            }
            None => Ok(InjectionResult::installed(names, Effect::default())),
        }
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let mut members = Vec::new();
        for (member, mut pids) in std::mem::take(&mut self.stopped) {
            for pid in &pids {
                if let Some(index) = world.stopped.iter().position(|stopped| stopped == pid) {
                    world.stopped.swap_remove(index);
                }
            }
            // The checkers count a process as down until the last fault that stopped it is healed.
            pids.retain(|pid| !world.stopped.contains(pid));
            if let Ok(daemon) = world.cluster.daemon(member) {
                daemon.signal_some(&pids, Signal::SIGCONT);
            }
            if self.part.has_daemon() {
                members.push(member);
            }
        }
        // A guard may have killed its stopped daemon meanwhile.
        start_again(members, world)
    }
}

/// Stops a daemon with SIGTERM, so that it hands over its leases and the leadership. The heal
/// restarts the daemon.
#[derive(Debug)]
struct Restart {
    targets: Targets,
    down: Vec<usize>,
}

impl Injector for Restart {
    fn legend(&self) -> String {
        format!("SIGTERM, {:?}", self.targets).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let members = self.targets.resolve(world)?;
        for member in members {
            let signalled =
                world.cluster.daemon(member).and_then(|daemon| daemon.kill(Signal::SIGTERM));
            if signalled.is_ok() {
                world.hold(member);
                self.down.push(member);
            }
        }
        if self.down.is_empty() {
            return Err(Skipped::because("no targeted process is running"));
        }
        // The shutdown takes an unknown time, so no effect is certain.
        Ok(InjectionResult::installed(world.names(&self.down), Effect::default()))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        for member in &self.down {
            let ended =
                world.cluster.daemon(*member).and_then(|daemon| daemon.wait(HANDOVER_WITHIN));
            if ended.is_err() {
                // Kill a daemon that does not exit in time, as a service manager would.
                if let Ok(daemon) = world.cluster.daemon(*member) {
                    daemon.signal_some(&[daemon.pid()], Signal::SIGKILL);
                }
            }
        }
        start_again(std::mem::take(&mut self.down), world)
    }
}

/// Restarts the members in turn. Each restart waits until the previous member is up again.
#[derive(Debug)]
struct Rolling {
    next: usize,
    /// How many polls have waited for the restarted member to be up.
    waiting: usize,
    down: Option<usize>,
}

impl Rolling {
    const POLL_EVERY: Duration = Duration::from_millis(100);
    /// After this many polls, the next member is restarted anyway. A real operator would stop
    /// instead.
    const POLLS_MAX: usize = 80;
}

impl Injector for Rolling {
    fn legend(&self) -> String {
        "SIGTERM and start, one member after the other".to_owned()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let all: Vec<usize> = (0..world.site.members).collect();
        Ok(InjectionResult::installed(world.names(&all), Effect::default()))
    }

    fn every(&self) -> Option<Duration> {
        Some(Self::POLL_EVERY)
    }

    fn tick(&mut self, world: &mut World) {
        match self.down {
            Some(member) if world.cluster.is_up(member) => {
                self.waiting += 1;
                // Only the leader knows which members are up.
                let status = world.cluster.leader().and_then(|leader| world.cluster.status(leader));
                let voting = status.is_some_and(|status| {
                    let name = world.name(member);
                    let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
                    nodes.iter().any(|node| node["name"] == *name && node["state"] == "up")
                });
                if voting || self.waiting > Self::POLLS_MAX {
                    self.down = None;
                }
            }
            Some(member) => {
                // A failure shows as a member that stays down.
                let _ = world.restart_if_down(member);
            }
            None if self.next < world.site.members => {
                let member = self.next;
                (self.next, self.waiting) = (member + 1, 0);
                if let Ok(daemon) = world.cluster.daemon(member)
                    && daemon.kill(Signal::SIGTERM).is_ok()
                {
                    let _ = daemon.wait(HANDOVER_WITHIN);
                    self.down = Some(member);
                }
            }
            None => {}
        }
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        (0..world.site.members).try_for_each(|member| world.restart_if_down(member))?;
        let left = world.site.members - self.next;
        Ok(if left == 0 {
            Outcome::Installed
        } else {
            Outcome::Indeterminate { reason: format!("{left} members were not restarted in time") }
        })
    }
}

fn start_again(members: Vec<usize>, world: &mut World) -> Result<Outcome, LabError> {
    for member in members {
        world.release(member)?;
    }
    Ok(Outcome::Installed)
}

fn down(names: &[String]) -> Effect {
    Effect { down: names.to_vec(), ..Effect::default() }
}
