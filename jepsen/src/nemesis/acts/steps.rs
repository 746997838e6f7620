//! Carries out the steps of an operator's act, and undoes them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Host, LabError, Lan, Scratch, Signal, Traffic, nanos, now_ns};

use super::remedies::{Advice, take_saved, type_on};
use super::spares::SecondCluster;
use super::{entries, snapshot};
use crate::check::YIELDS_WITHIN;
use crate::history::{Fork, Outcome, WayOut};
use crate::nemesis::{InjectionResult, Injector, Skipped, World, arbiter, pair};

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
    /// Backs up running members, and pauses the clients: a restore will undo what follows.
    Snapshot(Vec<usize>),
    Restore(usize),
    /// Stops the daemon, runs `recover`, and starts the daemon.
    Recover(usize),
    /// Runs the commands that `status` prints without a quorum.
    RecoverAsAdvised(usize),
    /// Runs the command that `status` prints for making the loser of a fork the winner.
    Overrule(usize),
    Copy,
    /// Sets up a drill with the backup of this director.
    Drill(usize),
    ConnectSpares,
    MoveTo(usize),
    /// Moves the VIPs of a pair, and so its vote, to this director.
    GiveVote(usize),
    /// Cuts a member off from all others, on every network. Clients still reach it.
    CutOff(usize),
    /// Parts the members that will lose a fork from the others. The clients call only the others.
    Fork(Vec<usize>),
    /// Switches off the members that `recover` will drop. Changes are made only on the other side.
    /// An arbiter is cut off too, or the survivor would need no `recover`.
    Abandon(Vec<usize>),
    /// Notes that the sides of a fork can hear each other, once the losers' daemons run.
    Contact,
    /// Ends the cuts.
    Connect,
    Pause(Duration),
    /// Waits until a change is acknowledged.
    Change,
    /// Makes a change on the side that will lose a fork.
    ChangeOn(usize),
    /// Adds this many entries to a member's log.
    Entries(usize, u64),
    /// Waits until this director answers for a VIP.
    Answer(usize),
    Settle,
}

#[derive(Debug, Default)]
pub(super) struct Act {
    name: &'static str,
    steps: Vec<Step>,
    /// The members whose daemons are stopping or down.
    stopped: BTreeSet<usize>,
    cut_off: Vec<usize>,
    /// The members whose history has ended. The heal wipes those that have not lost a fork.
    outdated: Vec<usize>,
    recovered: Option<usize>,
    fork: Option<Fork>,
    /// The number of the last document that the losers acknowledged.
    losers_change: Option<u64>,
    backups: BTreeMap<usize, Scratch>,
    /// When the snapshots were begun.
    snapshots_ns: Option<u64>,
    second_cluster: Option<SecondCluster>,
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
        injected.effect.recovered = world.names(self.recovered.as_slice());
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
        // From here on, only the heal starts them.
        let running: Vec<usize> =
            self.outdated.clone().into_iter().filter(|member| self.hold(*member, world)).collect();
        let web_vips = self.second_cluster.as_ref().map_or(&[][..], SecondCluster::web_vips);
        let is_served = world.wait_for_way_out(WayOut::after(self.name), web_vips);
        if is_served && self.stopped.is_empty() {
            // An outage also counts while a wiped or restored member is catching up.
            self.note(world.settle(SETTLES_WITHIN));
        }
        if let Some(second_cluster) = self.second_cluster.take() {
            self.note(second_cluster.remove(world));
            let after = format!("{}, with the spare hosts off", self.name);
            world.wait_for_way_out(WayOut::after(after), &[]);
        }
        for member in running.iter().filter(|member| !world.cluster.is_up(**member)) {
            let text = format!("the daemon of {} exited after a fork", world.name(*member));
            self.note(Err(LabError::Argument(text)));
        }
        if self.fork.is_some() && !running.is_empty() {
            self.give_up_history(&running, world);
        }
        for member in self.outdated.clone() {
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
    pub(super) fn of(name: &'static str, steps: Vec<Step>) -> Box<dyn Injector> {
        Box::new(Act { name, steps, ..Act::default() })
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
                let backup = self.backups.entry(member).or_insert(Scratch::new()?);
                copy(&world.cluster.nodes()[member].data_dir, backup, world.host(member))
            }
            Step::Snapshot(ref members) => self.take_snapshots(members, world),
            Step::Restore(member) => self.restore(member, world),
            Step::Recover(member) => self.recover(member, world, Act::recover_by_hand),
            Step::RecoverAsAdvised(member) => self.recover(member, world, Act::recover_as_advised),
            Step::Overrule(member) => self.overrule(member, world),
            Step::Copy => SecondCluster::copy(world).map(|made| self.second_cluster = Some(made)),
            Step::Drill(director) => {
                SecondCluster::drill(director, world).map(|made| self.second_cluster = Some(made))
            }
            Step::ConnectSpares => self.connect_spares(world),
            Step::MoveTo(member) => move_to(member, world),
            Step::GiveVote(member) => {
                move_to(member, world).and_then(|()| pair::wait_until_at_rest(world).map(drop))
            }
            Step::CutOff(member) => {
                self.cut_off.push(member);
                change_cuts(member, Lan::cut, world)
            }
            Step::Fork(ref losers) => self.begin_fork(losers, world),
            Step::Abandon(ref old) => {
                arbiter::change_cuts(&[0, 1], Lan::cut, world)?;
                self.part_with(old, old.iter().copied().map(Step::SwitchOff), world)
            }
            Step::Connect => {
                arbiter::change_cuts(&[0, 1], Lan::uncut, world)?;
                self.cut_off.drain(..).try_for_each(|member| change_cuts(member, Lan::uncut, world))
            }
            Step::Contact => self.note_contact(world),
            Step::Pause(length) => {
                std::thread::sleep(length);
                Ok(())
            }
            Step::Change => world.wait_for_a_change(),
            Step::ChangeOn(member) => {
                entries::change_on(member, world).map(|value| self.losers_change = Some(value))
            }
            Step::Entries(member, count) => entries::lengthen_log(member, count, world),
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

    pub(super) fn stop(&mut self, member: usize, world: &mut World) -> Done {
        self.terminate(member, world)?;
        let status = world.cluster.daemon(member)?.wait(STOPS_WITHIN)?;
        let failed = || LabError::Argument(format!("the daemon's stop ended with {status}"));
        status.success().then_some(()).ok_or_else(failed)
    }

    pub(super) fn boot(&mut self, member: usize, world: &mut World) -> Done {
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

    fn take_snapshots(&mut self, members: &[usize], world: &World) -> Done {
        call_only(&[], world);
        // A restored member must have every change that a client has seen.
        wait_for_one_revision(world)?;
        self.snapshots_ns = Some(now_ns());
        members.iter().try_for_each(|member| {
            snapshot(*member, self.backups.entry(*member).or_insert(Scratch::new()?), world)
        })
    }

    fn restore(&self, member: usize, world: &World) -> Done {
        let none = || LabError::Argument("no backup was made".to_owned());
        let backup = self.backups.get(&member).ok_or_else(none)?;
        world.cluster.wipe(member)?;
        copy(backup, &world.cluster.nodes()[member].data_dir, world.host(member))
    }

    /// One of the two sides must be a single member.
    fn begin_fork(&mut self, losers: &[usize], world: &mut World) -> Done {
        self.fork = Some(Fork {
            losers: world.names(losers),
            from_ns: self.snapshots_ns.unwrap_or_else(now_ns),
            restored_ns: self.snapshots_ns.map_or(0, |_| now_ns()),
            contact_ns: u64::MAX,
            ..Fork::default()
        });
        let single = if losers.len() == 1 { losers[0] } else { everyone_but(losers, world)[0] };
        self.part_with(losers, [Step::CutOff(single)], world)
    }

    fn connect_spares(&mut self, world: &World) -> Done {
        let from_ns = now_ns();
        let outsiders = SecondCluster::connect(world)?;
        if self.second_cluster.as_ref().is_some_and(|made| made.web_vips().is_empty()) {
            // A drill has production's VIPs.
            self.fork = Some(Fork { outsiders, from_ns, contact_ns: now_ns(), ..Fork::default() });
        }
        Ok(())
    }

    fn recover(
        &mut self,
        member: usize,
        world: &mut World,
        procedure: fn(&mut Act, usize, &mut World) -> Done,
    ) -> Done {
        let status = world.cluster.wait_for("the survivor's status", |this| this.status(member))?;
        self.recovered = Some(member);
        procedure(self, member, world)?;
        // The old data is kept beside the new, and would fill the disk in a long run.
        let old_cluster = status["cluster"]["id"].as_str().unwrap_or_default();
        let kept = format!("{}.{old_cluster}", world.cluster.nodes()[member].data_dir.display());
        world.host(member).run("rm", &["-r", &kept])?;
        world.cluster.adopt_pins(member)
    }

    fn recover_by_hand(&mut self, member: usize, world: &mut World) -> Done {
        self.stop(member, world)?;
        type_on(member, &["recover"], world)?;
        self.boot(member, world)
    }

    fn recover_as_advised(&mut self, member: usize, world: &mut World) -> Done {
        let mut way_out = WayOut::after(self.name);
        if !self.follow(Advice::Recover, member, &mut way_out, world) {
            // The judge has its violation, and the run can go on.
            self.recover_by_hand(member, world)?;
        }
        world.wait_for_way_out(way_out, &[]);
        Ok(())
    }

    fn overrule(&mut self, member: usize, world: &mut World) -> Done {
        let mut way_out = WayOut::after(self.name);
        self.follow(Advice::Overrule, member, &mut way_out, world);
        // The contact begins with the command, and not with the end of the wait.
        self.note_contact(world)?;
        world.wait_for_way_out(way_out, &[]);
        Ok(())
    }

    /// Does on each loser what its `status` says. If that works, the heal only starts its daemon.
    fn give_up_history(&mut self, losers: &[usize], world: &mut World) {
        let after = format!("{}, and the losers' commands", self.name);
        let mut way_out = WayOut { acknowledged: self.losers_change, ..WayOut::after(after) };
        for loser in losers {
            if self.follow(Advice::GiveUp, *loser, &mut way_out, world) {
                self.outdated.retain(|member| member != loser);
            }
            way_out.saved.extend(take_saved(*loser, world));
        }
        world.wait_for_way_out(way_out, &[]);
    }

    /// Takes `steps` at an instant when the other members have every change.
    /// No acknowledged change may then be lost.
    fn part_with(
        &mut self,
        outdated: &[usize],
        steps: impl IntoIterator<Item = Step>,
        world: &mut World,
    ) -> Done {
        call_only(&[], world);
        wait_for_one_revision(world)?;
        self.outdated = outdated.to_vec();
        steps.into_iter().try_for_each(|step| self.take(&step, world))?;
        call_only(&everyone_but(outdated, world), world);
        Ok(())
    }
}

fn wait_for_one_revision(world: &World) -> Done {
    let running = world.answering();
    world.cluster.wait_for("the running members to have the same revision", |this| {
        let revision = |member: &usize| this.status(*member)?["cluster"]["revision"].as_u64();
        let revisions: BTreeSet<u64> = running.iter().map(revision).collect::<Option<_>>()?;
        (revisions.len() == 1).then_some(())
    })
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

fn move_to(director: usize, world: &World) -> Done {
    for subject in &world.subjects {
        world.cluster.cli(director, &["move", &subject.name, "--to", &world.name(director)])?;
    }
    Ok(())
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
