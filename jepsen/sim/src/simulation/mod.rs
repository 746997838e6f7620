//! One simulation run: steps all hosts every millisecond, injects faults, and checks the
//! invariants.

mod acts;
mod alerts;
mod arming;
mod client_checks;
mod cloud;
mod faults;
mod forks;
mod healing;
mod histories;
mod margin;
mod members;
mod migration;
mod placement;
mod remedies;
mod single_faults;
mod spares;
mod third_member;

use std::sync::Arc;

use leasehold_proto::peer::{DaemonDiedRequest, LeaseName};
use leasehold_raft::lease::{Profile, Timing};
use leasehold_random::Random;

use crate::arbiter::Store;
use crate::cloud::Provider;
use crate::host::{Environment, Host};
use crate::keepalived::Routers;
use crate::nemesis::Bounds;
use crate::network::{Call, Moved, Network, Packet, framed};
use crate::panics;
use crate::plant::Plant;
use crate::receiver::Receiver;
use crate::shape::Shape;
use crate::sys;
use crate::trace::Trace;
use crate::world::{Shared, Violation};
pub use acts::Act;
use histories::ForkJudge;
use members::MemberFaults;

const TICK: u64 = 1_000_000;
const SECOND: u64 = 1_000_000_000;
/// Long enough for a cluster to form.
const FORMS_WITHIN: u64 = 60 * SECOND;

/// The settings of one run.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub seed: u64,
    pub shape: Shape,
    /// Whether the operator runs `quorum dynamic`.
    pub is_dynamic: bool,
    pub profile: Profile,
    /// The length of the run, in nanoseconds of simulation time.
    pub span: u64,
    pub plant: Option<Plant>,
    pub tests_placement: bool,
    pub tests_members: bool,
    pub tests_cloud: bool,
    pub tests_alerts: bool,
    pub tests_migration: bool,
    /// The only act of a run that tests members.
    pub act: Option<Act>,
}

impl Settings {
    /// Whether the run has a configuration with client checks, and the acts that make them fail.
    fn checks_clients(&self) -> bool {
        self.tests_members && self.act.map_or(self.seed.is_multiple_of(5), Act::needs_client_checks)
    }
}

/// The result of a run.
pub struct Outcome {
    pub simulated: u64,
    pub violation: Option<Violation>,
    pub hash: String,
    pub messages: u64,
    /// How many kernel changes were followed by a check of the invariants.
    pub judged: u64,
    pub faults: u64,
    /// The longest time from healing the faults until every address was served, in nanoseconds.
    pub longest_heal: u64,
    pub heals: u64,
    pub acknowledged: u64,
    pub(crate) world: Shared,
}

impl Outcome {
    /// Writes the trace to `path`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_trace(&self, path: &std::path::Path) -> std::io::Result<()> {
        self.world.lock().trace.write(path)
    }

    /// How often each kind of event occurred.
    #[must_use]
    pub fn tally(&self) -> Vec<(&'static str, u64)> {
        self.world.lock().tally.iter().map(|(what, times)| (*what, *times)).collect()
    }
}

/// The world has recorded a violation, which ends the run.
struct Violated;

type Checked<T = ()> = Result<T, Violated>;

/// A deferred action on a host. It applies only to the daemon run for which it was scheduled.
enum Later {
    /// The guard of a dead daemon closes the fence and releases the leases.
    Guard { host: usize, leads: bool },
    /// The guard detects that a stopped daemon is hung.
    Hung { host: usize, life: u64 },
}

struct Simulation {
    settings: Settings,
    bounds: Bounds,
    site: Environment,
    hosts: Vec<Host>,
    random: Random,
    now: u64,
    later: Vec<(u64, Later)>,
    judge: ForkJudge,
    members: MemberFaults,
    faults: u64,
    longest_heal: u64,
    heals: u64,
}

/// Runs the simulation on the calling thread, which must be newly created.
///
/// # Panics
/// If the temporary directory for the hosts' snapshots cannot be created.
#[must_use]
pub fn run(settings: Settings) -> Outcome {
    let scratch = tempfile::tempdir().expect("a temporary directory for snapshots");
    sys::set_now(SECOND);
    sys::set_entropy(settings.seed);
    let mut simulation = Simulation::new(settings, scratch.path());
    let (Ok(()) | Err(Violated)) = simulation.run();
    simulation.finish()
}

impl Simulation {
    fn new(settings: Settings, scratch: &std::path::Path) -> Self {
        let Settings { seed, shape, plant, .. } = settings;
        let hosts = shape.hosts();
        let timing = Timing::profile(settings.profile);
        let stream = |purpose| Random::for_purpose(settings.seed, purpose);
        let world = Shared::new(hosts, settings.plant, Trace::new(scratch));
        world.lock().tests_placement = settings.tests_placement || settings.checks_clients();
        world.lock().cloud = settings.tests_cloud.then(|| Provider::new(stream(3)));
        world.lock().receiver = settings.tests_alerts.then(Receiver::default);
        world.lock().keepalived =
            settings.tests_migration.then(|| Routers::new(shape.directors, stream(5)));
        let has_arbiter = shape.has_arbiter;
        world.lock().arbiter =
            has_arbiter.then(|| Store::new(stream(4), plant == Some(Plant::TwoWinners)));
        let network = Network::new(stream(1), world.clone());
        let ledger = Arc::default();
        // Every fourth cluster begins on an old version, and is upgraded as its daemons restart. A
        // host's first run only joins. That version has no client checks.
        let old_runs = 6 * u64::from(seed.is_multiple_of(4));
        let scratch = scratch.to_owned();
        let (listed, moved) = (0..hosts, Moved::default());
        let site = Environment {
            seed,
            scratch,
            shape,
            listed,
            moved,
            timing,
            old_runs,
            plant,
            world,
            network,
            ledger,
        };
        let hosts: Vec<Host> = (0..hosts).map(|index| Host::new(index, site.clone())).collect();
        let drift = i64::from(timing.max_clock_drift_ppm) * 1_000;
        let beyond = if plant == Some(Plant::ClockBeyondBound) { 12 } else { 1 };
        let ttl_ms = u64::try_from(timing.ttl.as_millis()).unwrap_or(u64::MAX);
        // The drift bound limits the difference between two clocks, so each clock gets just under
        // half.
        let bounds =
            Bounds { hosts: hosts.len(), has_arbiter, ttl_ms, rate: drift * beyond * 49 / 100 };
        Self {
            settings,
            bounds,
            site,
            hosts,
            random: stream(2),
            now: 0,
            later: Vec::new(),
            judge: ForkJudge::default(),
            members: MemberFaults::default(),
            faults: 0,
            longest_heal: 0,
            heals: 0,
        }
    }

    fn run(&mut self) -> Checked {
        for host in &mut self.hosts {
            host.starts_at = Some(self.random.in_range(0, 3 * SECOND));
        }
        if self.settings.tests_members {
            self.inject_with_losses(3, 10)?;
        } else if !self.wait_until(FORMS_WITHIN, |this| this.unsettled().is_none())? {
            return self.fail("the cluster did not form".to_owned());
        }
        if self.settings.tests_placement {
            return self.test_placement();
        }
        if self.settings.tests_cloud {
            return self.test_cloud();
        }
        if self.settings.tests_migration {
            return self.test_migration();
        }
        if self.settings.tests_alerts {
            return self.test_alerts();
        }
        self.heal_and_judge(None)?;
        if self.settings.shape.has_arbiter {
            self.require_arming()?;
            if !self.settings.tests_members {
                return self.test_arbiter();
            }
            // The first arming may have taken the whole span.
            self.perform_any_act()?;
        }
        while self.now < self.settings.span {
            if self.settings.tests_members {
                self.perform_any_act()?;
            } else {
                self.wait(SECOND)?;
                self.inject_for(4, 39)?;
                let handicap = self.draw_handicap();
                self.heal_and_judge(handicap.as_ref())?;
            }
        }
        Ok(())
    }

    /// Advances everything by a millisecond.
    fn tick(&mut self) -> Checked {
        self.now += TICK;
        self.site.world.lock().now = self.now;
        self.deliver();
        self.site.world.lock().step_arbiter();
        self.due();
        for host in 0..self.hosts.len() {
            if !self.hosts[host].is_frozen(self.now) {
                self.hosts[host].step();
            }
            if self.hosts[host].observe() {
                self.compare_states(host);
            }
        }
        self.step_keepalived();
        self.handle_exits();
        if self.now.is_multiple_of(10 * TICK) {
            self.judge_forks()?;
        }
        if self.settings.tests_members && self.now.is_multiple_of(50 * TICK) {
            self.follow_members();
        }
        if self.now.is_multiple_of(SECOND) {
            self.site.network.sweep();
        }
        if self.site.world.lock().violation.is_some() { Err(Violated) } else { Ok(()) }
    }

    /// Runs until `is_done`, for at most `limit`. Returns false if the time ran out.
    fn wait_until(&mut self, limit: u64, mut is_done: impl FnMut(&Self) -> bool) -> Checked<bool> {
        for _ in 0..limit / TICK {
            self.tick()?;
            if is_done(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn wait(&mut self, span: u64) -> Checked {
        self.wait_until(span, |_| false).map(drop)
    }

    /// Calls `action` at random intervals, for `least` to `most` seconds.
    fn repeat_for(&mut self, least: u64, most: u64, action: fn(&mut Self)) -> Checked {
        let until = self.now + self.random.in_range(least * 1_000, most * 1_000 + 1) * TICK;
        while self.now < until {
            action(self);
            let pause = self.random.in_range(20, 1_500) * TICK;
            self.wait(pause.min(until - self.now))?;
        }
        Ok(())
    }

    fn inject_for(&mut self, least: u64, most: u64) -> Checked {
        self.repeat_for(least, most, |this| {
            if this.settings.tests_members {
                return this.inject_among_members();
            }
            let fault = this.bounds.draw(&mut this.random);
            this.inject(fault);
        })
    }

    fn fail(&self, why: String) -> Checked {
        self.site.world.lock().report_violation(why);
        Err(Violated)
    }

    fn ttl(&self) -> u64 {
        self.bounds.ttl_ms * TICK
    }

    fn deliver(&mut self) {
        for packet in self.site.network.arrived(self.now) {
            match packet {
                // The spare machines are there only during an act.
                Packet::Call(Call { to, .. }) | Packet::Datagram { to, .. }
                    if to >= self.hosts.len() => {}
                Packet::Call(call) => {
                    let to = call.to;
                    self.hosts[to].receive(call);
                }
                Packet::Datagram { from, to, bytes } => {
                    self.hosts[to].receive_datagram(from, bytes)
                }
                Packet::Answer { to, id, answer, .. } => {
                    if let Some(waiter) = self.site.network.waiter(to, id) {
                        self.hosts[to.0].activate_clock();
                        // The caller may have given up.
                        drop(waiter.send(answer));
                    }
                }
            }
        }
    }

    /// Starts the daemons that are due to start, and runs the guard actions that are due.
    fn due(&mut self) {
        for index in 0..self.hosts.len() {
            let host = &mut self.hosts[index];
            if host.has_just_joined() {
                host.kill();
                host.starts_at = Some(self.now);
            }
            if host.runs() || host.stays_off || host.starts_at.is_none_or(|at| at > self.now) {
                continue;
            }
            match host.identity() {
                Some(identity) => host.start(identity),
                None => host.start_empty(),
            }
        }
        let now = self.now;
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.later).into_iter().partition(|(at, _)| *at <= now);
        self.later = later;
        for (_, what) in due {
            match what {
                Later::Guard { host, leads } => self.guard(host, leads, true),
                Later::Hung { host, life } => {
                    let hung = self.hosts[host].is_frozen(now) && self.hosts[host].life().1 == life;
                    if hung && self.settings.plant == Some(Plant::GuardKillsNobody) {
                        self.guard(host, false, false);
                    } else if hung {
                        let down = 1_000;
                        self.kill(host, down, true);
                    }
                }
            }
        }
    }

    /// Simulates the guard of a dead daemon: closes the fence, and notifies the peers.
    fn guard(&mut self, host: usize, leads: bool, closes: bool) {
        let released = {
            let mut world = self.site.world.lock();
            let leases = world.leases_of(host);
            if closes {
                world.close_all(host, "guard");
            }
            leases
        };
        let Some(node) = self.hosts[host].node() else { return };
        let names =
            released.iter().map(|(group, epoch)| LeaseName { group: group.0, epoch: epoch.0 });
        let message = DaemonDiedRequest {
            node: node.0,
            released: names.collect(),
            was_leader: leads,
            stand_for_election: leads,
        };
        let body = framed(&message);
        for to in self.hosts[host].site.listed.clone().filter(|to| *to != host) {
            let path = "/leasehold.peer.v1.Lease/DaemonDied";
            self.site.network.notify(self.hosts[host].life(), to, path, body.clone());
        }
    }

    fn kill(&mut self, host: usize, down: u64, guarded: bool) {
        if !self.hosts[host].runs() {
            return;
        }
        self.hosts[host].kill();
        self.hosts[host].starts_at = Some(self.now + down * TICK);
        let mut world = self.site.world.lock();
        let leads = std::mem::take(&mut world.kernels[host].leads);
        if guarded {
            let after = self.random.in_range(3, 30).min(down);
            self.later.push((self.now + after * TICK, Later::Guard { host, leads }));
        }
    }

    /// Reports panics, and schedules the guard and a restart for each daemon that exited by itself.
    fn handle_exits(&mut self) {
        if let Some(why) = panics::take() {
            self.site.world.lock().report_violation(format!("a daemon panicked: {why}"));
        }
        for index in 0..self.hosts.len() {
            if self.hosts[index].ended().is_some() {
                let down = self.random.in_range(300, 2_000);
                self.hosts[index].disk.heal();
                self.kill(index, down, !self.hosts[index].is_stopping());
            }
        }
    }

    fn finish(self) -> Outcome {
        (0..self.hosts.len()).for_each(|host| self.note_view(host));
        let world = self.site.world.lock();
        Outcome {
            simulated: self.now,
            violation: world.violation.clone(),
            hash: world.trace.hash(),
            messages: world.trace.messages(),
            judged: world.events,
            faults: self.faults,
            longest_heal: self.longest_heal,
            heals: self.heals,
            acknowledged: world.tally.get("configured").copied().unwrap_or(0),
            world: self.site.world.clone(),
        }
    }
}
