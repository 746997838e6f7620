//! Carries out the steps of an operator's act, and undoes them.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Host, LabError, Lan, Scratch, Signal, Traffic, nanos, now_ns, until};

use crate::check::{SERVES_WITHIN, YIELDS_WITHIN};
use crate::history::{Fork, Outcome};
use crate::nemesis::{InjectionResult, Injector, Skipped, World, pair};

type Done = Result<(), LabError>;

/// `TimeoutStopSec` and `RestartSec` of the units.
const STOPS_WITHIN: Duration = Duration::from_secs(30);
const RESTARTS_AFTER: Duration = Duration::from_secs(1);

const SETTLES_WITHIN: Duration = Duration::from_secs(30);

/// How long a fault is kept after a judge's limit, so that probes can prove a violation.
const BEYOND_THE_LIMIT: Duration = Duration::from_secs(3);

/// The numbers are members' indexes.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Sends SIGTERM, and does not wait.
    Terminate(usize),
    /// Stops the daemon in good order, and switches the machine off.
    Halt(usize),
    SwitchOff(usize),
    Boot(usize),
    Wipe(usize),
    BackUp(usize),
    Restore(usize),
    /// Stops the daemon, runs `recover`, and starts the daemon.
    Recover(usize),
    /// Moves the VIPs of a pair, and so its vote, to this director.
    GiveVote(usize),
    /// Cuts a member off from all others, on every network. Clients still reach it.
    CutOff(usize),
    /// Cuts off the members that will lose a fork. Changes are made only on the other side.
    Fork(Vec<usize>),
    /// Switches off the members that `recover` will drop. Changes are made only on the other side.
    Abandon(Vec<usize>),
    /// Notes that the sides of a fork can hear each other, once the losers' daemons run.
    Contact,
    /// Ends the cuts.
    Connect,
    Pause(Duration),
    /// Waits until a change is acknowledged.
    Change,
    /// Waits until this director answers for a VIP.
    Answer(usize),
    Settle,
}

#[derive(Debug, Default)]
pub(super) struct Act {
    steps: Vec<Step>,
    /// The members whose daemons are stopping or down.
    stopped: BTreeSet<usize>,
    cut_off: Vec<usize>,
    /// The members whose history has ended. The heal wipes them.
    outdated: Vec<usize>,
    recovered: Option<usize>,
    fork: Option<Fork>,
    backup: Option<Scratch>,
    /// The first failure. The heal returns it, so that the run can't pass.
    failure: Option<LabError>,
}

impl Injector for Act {
    fn legend(&self) -> String {
        let steps: Vec<String> = self.steps.iter().map(|step| format!("{step:.1?}")).collect();
        steps.join(" ")
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        if self.steps.is_empty() || world.clients.is_none() {
            return Err(Skipped::because("the act does not apply to this cluster"));
        }
        world.settle(SETTLES_WITHIN).map_err(|error| format!("not settled: {error}"))?;
        let done = self.steps.clone().iter().try_for_each(|step| {
            self.take(step, world).map_err(|error| LabError::Argument(format!("{step:?}: {error}")))
        });
        let (down, running): (Vec<_>, Vec<_>) =
            (0..world.site.members).partition(|member| self.stopped.contains(member));
        let nodes = world.names(&self.recovered.map_or(down.clone(), |member| vec![member]));
        let mut injected = InjectionResult::by(done.as_ref().copied(), nodes);
        self.failure = done.err();
        if let Some(fork) = &mut self.fork {
            // A step may have failed before the contact.
            fork.contact_ns = fork.contact_ns.min(now_ns());
        }
        injected.effect.down = world.names(&down);
        injected.effect.running = world.names(&running);
        injected.effect.fork.clone_from(&self.fork);
        // `recover` removes the old fence, and only the daemon attaches a new one.
        injected.effect.unfenced_ns = self.recovered.map_or(0, |_| 1);
        Ok(injected)
    }

    fn every(&self) -> Option<Duration> {
        Some(RESTARTS_AFTER)
    }

    fn tick(&mut self, world: &mut World) {
        for member in everyone_but(&self.outdated, world) {
            self.note(world.restart_if_down(member));
        }
    }

    fn before_heal(&mut self, world: &mut World) {
        if let Some(fork) = &self.fork {
            let end_ns = fork.contact_ns + nanos(YIELDS_WITHIN + BEYOND_THE_LIMIT);
            std::thread::sleep(Duration::from_nanos(end_ns.saturating_sub(now_ns())));
        }
        if self.stopped.is_empty() && self.outdated.is_empty() {
            // An outage also counts while a wiped or restored member is catching up.
            self.note(world.settle(SETTLES_WITHIN));
        }
        // A timeout is left to the judge.
        let _ = until("every VIP to reply", SERVES_WITHIN + BEYOND_THE_LIMIT, || {
            self.tick(world);
            world.observer.as_ref()?.wait_for_all(RESTARTS_AFTER).ok()
        });
        for member in self.outdated.clone() {
            if !self.stopped.contains(&member) && !world.cluster.is_up(member) {
                let text = format!("the daemon of {} exited after a fork", world.name(member));
                self.note(Err(LabError::Argument(text)));
            }
            let done = self.take(&Step::SwitchOff(member), world);
            self.note(done);
        }
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let mut steps = vec![Step::Connect];
        steps.extend(self.outdated.drain(..).map(Step::Wipe));
        steps.extend(self.stopped.iter().copied().map(Step::Boot));
        for step in steps {
            let done = self.take(&step, world);
            self.note(done);
        }
        call_only(&everyone_but(&[], world), world);
        // Other faults count on every member's vote.
        self.note(world.settle(SETTLES_WITHIN));
        self.note((0..world.site.members).try_for_each(|member| world.cluster.adopt_pins(member)));
        self.failure.take().map_or(Ok(Outcome::Installed), Err)
    }
}

impl Act {
    pub(super) fn of(steps: Vec<Step>) -> Box<dyn Injector> {
        Box::new(Act { steps, ..Act::default() })
    }

    fn note(&mut self, done: Done) {
        self.failure = self.failure.take().or(done.err());
    }

    fn take(&mut self, step: &Step, world: &mut World) -> Done {
        match *step {
            Step::Terminate(member) => self.terminate(member, world),
            Step::Halt(member) => {
                self.stop(member, world)?;
                world.cluster.switch_off(member)
            }
            Step::SwitchOff(member) => {
                self.hold(member, world);
                world.cluster.switch_off(member)
            }
            Step::Boot(member) => self.boot(member, world),
            Step::Wipe(member) => world.cluster.wipe(member),
            Step::BackUp(member) => {
                let backup = self.backup.insert(Scratch::new()?);
                copy(&world.cluster.nodes()[member].data_dir, backup, world.host(member))
            }
            Step::Restore(member) => {
                let none = || LabError::Argument("no backup was made".to_owned());
                let backup = self.backup.as_ref().ok_or_else(none)?;
                world.cluster.wipe(member)?;
                copy(backup, &world.cluster.nodes()[member].data_dir, world.host(member))
            }
            Step::Recover(member) => self.recover(member, world),
            Step::GiveVote(member) => give_vote(member, world),
            Step::CutOff(member) => {
                self.cut_off.push(member);
                change_cuts(member, Lan::cut, world)
            }
            Step::Fork(ref losers) => {
                let (names, from_ns) = (world.names(losers), now_ns());
                self.fork = Some(Fork { losers: names, from_ns, contact_ns: u64::MAX });
                self.part_with(losers, Step::CutOff, world)
            }
            Step::Abandon(ref old) => self.part_with(old, Step::SwitchOff, world),
            Step::Connect => {
                self.cut_off.drain(..).try_for_each(|member| change_cuts(member, Lan::uncut, world))
            }
            Step::Contact => self.note_contact(world),
            Step::Pause(length) => {
                std::thread::sleep(length);
                Ok(())
            }
            Step::Change => world.wait_for_a_change(),
            Step::Answer(member) => world.observer.as_ref().map_or(Ok(()), |observer| {
                let mac = world.cluster.nodes()[member].port.mac;
                observer.wait_for(world.subjects[0].vip, Some(mac), SOON).map(drop)
            }),
            Step::Settle => world.settle(SETTLES_WITHIN),
        }
    }

    /// Keeps a daemon from being restarted. Returns false if it was already kept.
    fn hold(&mut self, member: usize, world: &mut World) -> bool {
        let is_new = self.stopped.insert(member);
        if is_new {
            world.hold(member);
        }
        is_new
    }

    fn terminate(&mut self, member: usize, world: &mut World) -> Done {
        if self.hold(member, world) {
            world.cluster.daemon(member)?.kill(Signal::SIGTERM)?;
        }
        Ok(())
    }

    fn stop(&mut self, member: usize, world: &mut World) -> Done {
        self.terminate(member, world)?;
        let status = world.cluster.daemon(member)?.wait(STOPS_WITHIN)?;
        let failed = || LabError::Argument(format!("the daemon's stop ended with {status}"));
        status.success().then_some(()).ok_or_else(failed)
    }

    fn boot(&mut self, member: usize, world: &mut World) -> Done {
        if let Some(disk) = world.cluster.nodes()[member].disk() {
            // What the operator wrote has reached the disk.
            disk.settle();
        }
        world.cluster.power_on(member)?;
        self.stopped.remove(&member);
        world.release(member)
    }

    fn note_contact(&mut self, world: &World) -> Done {
        for loser in &self.outdated {
            world.cluster.wait_for("the loser's daemon", |this| this.status(*loser))?;
        }
        if let Some(fork) = &mut self.fork {
            fork.contact_ns = now_ns();
        }
        Ok(())
    }

    fn recover(&mut self, member: usize, world: &mut World) -> Done {
        // The names are typed as the member lists them.
        let status = world.cluster.wait_for("the survivor's status", |this| this.status(member))?;
        let nodes = status["nodes"].as_array().into_iter().flatten();
        let names = nodes.filter_map(|node| node["name"].as_str());
        let lost: Vec<&str> = names.filter(|name| *name != world.name(member)).collect();
        self.stop(member, world)?;
        self.recovered = Some(member);
        let desk = world.cluster.member_cli(member);
        desk.feed(&["recover"], &format!("{}\n", lost.join(" ")))?;
        // The old data is kept beside the new, and would fill the disk in a long run.
        let old_cluster = status["cluster"]["id"].as_str().unwrap_or_default();
        let kept = format!("{}.{old_cluster}", desk.data_dir.display());
        desk.host.run("rm", &["-r", &kept])?;
        world.cluster.adopt_pins(member)?;
        self.boot(member, world)
    }

    /// Takes `step` for each of `outdated`, at an instant when the other members have every change.
    /// No acknowledged change may then be lost.
    fn part_with(
        &mut self,
        outdated: &[usize],
        step: fn(usize) -> Step,
        world: &mut World,
    ) -> Done {
        call_only(&[], world);
        let running = world.answering();
        world.cluster.wait_for("the running members to have the same revision", |this| {
            let revision = |member: &usize| this.status(*member)?["cluster"]["revision"].as_u64();
            let revisions: BTreeSet<u64> = running.iter().map(revision).collect::<Option<_>>()?;
            (revisions.len() == 1).then_some(())
        })?;
        self.outdated = outdated.to_vec();
        outdated.iter().try_for_each(|member| self.take(&step(*member), world))?;
        call_only(&everyone_but(outdated, world), world);
        Ok(())
    }
}

fn everyone_but(members: &[usize], world: &World) -> Vec<usize> {
    (0..world.site.members).filter(|member| !members.contains(member)).collect()
}

fn call_only(members: &[usize], world: &World) {
    if let Some(clients) = &world.clients {
        clients.call_only(members);
    }
}

fn copy(from: &Path, to: &Path, host: &Host) -> Done {
    host.run("cp", &["-aT", &from.display().to_string(), &to.display().to_string()]).map(drop)
}

fn give_vote(director: usize, world: &World) -> Done {
    for subject in &world.subjects {
        world.cluster.cli(director, &["move", &subject.name, "--to", &world.name(director)])?;
    }
    pair::wait_until_at_rest(world).map(drop)
}

/// Changes both directions between `member` and the others, on each network with a VIP.
fn change_cuts(
    member: usize,
    change: impl Fn(&Lan, &[&Host], &[&Host], Traffic) -> Done,
    world: &World,
) -> Done {
    for lan in world.back.iter().chain([&world.cluster.lan]) {
        let attached = |members: Vec<usize>| -> Vec<&Host> {
            let hosts = members.into_iter().map(|member| world.host(member));
            hosts.filter(|host| lan.port(host).is_ok()).collect()
        };
        let (own, others) = (attached(vec![member]), attached(world.others(member)));
        change(lan, &own, &others, Traffic::All)?;
        change(lan, &others, &own, Traffic::All)?;
    }
    Ok(())
}
