//! Faults that limit a member's CPU or memory, or step its wall clock.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_lab::{LabError, Process};
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, Target, World};
use crate::history::{Effect, Outcome};

pub(super) fn cpu_starved(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let percent = 3 + random.below(22);
    Box::new(ResourceLimit {
        resource: Resource::Cpu { percent },
        target: Target::draw(random, site),
        cgroup: None,
    })
}

pub(super) fn memory_pressure(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let mib = 1 + random.below(16);
    let target = Target::draw(random, site);
    Box::new(ResourceLimit { resource: Resource::Memory { mib }, target, cgroup: None })
}

pub(super) fn clock_jump(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    // The three upper bounds imitate an NTP step, a wrong time zone and an empty clock battery.
    let longest = random.pick(&[10, 12 * 3600, 400 * 24 * 3600]);
    let by = random.between(Duration::from_millis(100), Duration::from_secs(longest));
    let backwards = random.chance(50);
    let target = random.chance(75).then(|| Target::draw(random, site));
    Box::new(ClockJump { by, backwards, target, shifted: Vec::new() })
}

#[derive(Clone, Copy, Debug)]
enum Resource {
    /// The share of one CPU, enforced in periods of 100 ms.
    Cpu { percent: usize },
    /// A limit on further allocations; exceeding it gets a process killed.
    Memory { mib: usize },
}

impl Resource {
    fn controller(self) -> &'static str {
        match self {
            Resource::Cpu { .. } => "cpu",
            Resource::Memory { .. } => "memory",
        }
    }

    /// The file and value that set the limit: for cgroup v1, then for cgroup v2.
    fn limits(self) -> [(&'static str, String); 2] {
        match self {
            Resource::Cpu { percent } => [
                ("cpu.cfs_quota_us", format!("{}", percent * 1000)),
                ("cpu.max", format!("{} 100000", percent * 1000)),
            ],
            Resource::Memory { mib } => [
                ("memory.limit_in_bytes", format!("{}", mib << 20)),
                ("memory.max", format!("{}", mib << 20)),
            ],
        }
    }
}

/// Puts all of a member's processes under a CPU or memory limit.
#[derive(Debug)]
struct ResourceLimit {
    resource: Resource,
    target: Target,
    cgroup: Option<(usize, Cgroup)>,
}

impl Injector for ResourceLimit {
    fn legend(&self) -> String {
        match self.resource {
            Resource::Cpu { percent } => format!("{percent} % of a processor, {:?}", self.target),
            Resource::Memory { mib } => format!("{mib} MiB more at most, {:?}", self.target),
        }
        .to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let member = world.resolve(self.target)?;
        let Ok(daemon) = world.cluster.daemon(member) else {
            return Err(Skipped::because("no targeted process is running"));
        };
        let name = format!("leasehold-jepsen-{}-{}", std::process::id(), daemon.pid());
        let cgroup = Cgroup::make(self.resource, &name)?;
        let caught = daemon.tree().iter().filter(|pid| cgroup.take(**pid)).count();
        self.cgroup = Some((member, cgroup));
        let names = vec![world.name(member)];
        if caught == 0 {
            return Ok(InjectionResult::in_doubt(
                names,
                &"no process could be put under the limit",
            ));
        }
        Ok(InjectionResult::installed(names, Effect::default()))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        if let Some((member, cgroup)) = self.cgroup.take() {
            drop(cgroup);
            // The OOM killer may have killed the daemon.
            world.restart_if_down(member)?;
        }
        Ok(Outcome::Installed)
    }
}

/// A cgroup with a limit. On drop, its processes are moved back out.
#[derive(Debug)]
struct Cgroup {
    outside: PathBuf,
    inside: PathBuf,
}

impl Cgroup {
    fn make(resource: Resource, name: &str) -> Result<Cgroup, String> {
        let [first, second] = resource.limits();
        let mut why = "no cgroup of this controller can be written".to_owned();
        for (root, (file, limit)) in [
            (Path::new("/sys/fs/cgroup").join(resource.controller()), first),
            (PathBuf::from("/sys/fs/cgroup"), second),
        ] {
            if !root.join("cgroup.procs").exists() {
                continue;
            }
            let inside = root.join(name);
            if let Err(error) = fs::create_dir(&inside) {
                why = format!("{}: {error}", inside.display());
                continue;
            }
            let cgroup = Cgroup { outside: root, inside };
            match fs::write(cgroup.inside.join(file), limit) {
                Ok(()) => return Ok(cgroup),
                Err(error) => why = format!("{}: {error}", cgroup.inside.join(file).display()),
            }
        }
        Err(why)
    }

    fn take(&self, pid: i32) -> bool {
        fs::write(self.inside.join("cgroup.procs"), pid.to_string()).is_ok()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let inside = fs::read_to_string(self.inside.join("cgroup.procs")).unwrap_or_default();
        for pid in inside.lines() {
            // Ignore errors: the process may have exited.
            let _ = fs::write(self.outside.join("cgroup.procs"), pid);
        }
        // A dying process can make the removal fail; a leftover empty cgroup is harmless.
        let _ = fs::remove_dir(&self.inside);
    }
}

/// Steps the wall clock of one member or of all members. The heal steps the clock back.
#[derive(Debug)]
struct ClockJump {
    by: Duration,
    backwards: bool,
    /// The member whose clock jumps; `None` for all members.
    target: Option<Target>,
    /// The members whose clocks were shifted, each with its offset in ns.
    shifted: Vec<(usize, i64)>,
}

impl Injector for ClockJump {
    fn legend(&self) -> String {
        let sign = if self.backwards { "-" } else { "+" };
        let whose = self.target.map_or_else(|| "all".to_owned(), |member| format!("{member:?}"));
        let by = self.by.as_millis();
        format!("time of day of {whose} by {sign}{by} ms and back").to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let members = match self.target {
            Some(target) => vec![world.resolve(target)?],
            None => (0..world.site.members).collect(),
        };
        let by = i64::try_from(self.by.as_nanos()).unwrap_or(i64::MAX);
        let by = if self.backwards { -by } else { by };
        for member in &members {
            let Some(clock) = world.cluster.nodes()[*member].wall_clock() else {
                return Err(Skipped::because("the member has no separate wall clock"));
            };
            let daemon = world.cluster.daemon(*member).ok().map(Process::pid);
            // A daemon that is down gets the shifted clock when it starts.
            if daemon.is_some_and(|pid| world.cluster.is_up(*member) && !clock.is_loaded_by(pid)) {
                return Err(Skipped::because(
                    "a daemon has not loaded the library that shifts its clock",
                ));
            }
        }
        let mut done = Ok(());
        for member in members {
            if let Some(clock) = world.cluster.nodes()[member].wall_clock() {
                done = done.and(clock.shift(by));
                self.shifted.push((member, by));
            }
        }
        let members: Vec<usize> = self.shifted.iter().map(|(member, _)| *member).collect();
        Ok(InjectionResult::by(done, world.names(&members)))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        for (member, by) in self.shifted.drain(..) {
            if let Some(clock) = world.cluster.nodes()[member].wall_clock() {
                clock.shift(-by)?;
            }
        }
        Ok(Outcome::Installed)
    }
}
