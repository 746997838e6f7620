//! One simulation run: steps all hosts every millisecond, injects faults, and checks the
//! invariants.

mod healing;
mod members;
mod placement;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_proto::peer::{DaemonDiedRequest, LeaseName};
use leasehold_raft::lease::{Profile, Timing};
use leasehold_random::Random;
use serde_json::json;

use crate::clock::Clock;
use crate::daemon::OperatorRequest;
use crate::disk::Disk;
use crate::host::{Host, Site};
use crate::nemesis::{Bounds, Fault};
use crate::network::{Link, Network, Packet, framed};
use crate::panics;
use crate::plant::Plant;
use crate::sys;
use crate::trace::Trace;
use crate::world::{Shared, Violation};
use healing::Handicap;
use members::MemberFaults;
use placement::Trial;

const TICK: u64 = 1_000_000;
const SECOND: u64 = 1_000_000_000;
/// Long enough for a cluster to form.
const FORMS_WITHIN: u64 = 60 * SECOND;
/// The most batches that a disk loses with `Plant::FsyncDropped`.
const UNSYNCED_BATCHES_MAX: u64 = 40;

/// The settings of one run.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub seed: u64,
    pub directors: usize,
    pub profile: Profile,
    /// The length of the run, in nanoseconds of simulation time.
    pub span: u64,
    pub plant: Option<Plant>,
    pub tests_placement: bool,
    pub tests_members: bool,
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

enum Phase {
    Forming,
    Chaos { until: u64, next: u64 },
    Healing { since: u64, asked: u64 },
    Placement(Trial),
}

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
    site: Site,
    hosts: Vec<Host>,
    random: Random,
    now: u64,
    phase: Phase,
    later: Vec<(u64, Later)>,
    handicap: Option<Handicap>,
    members: MemberFaults,
    /// The last time at which an address was down during a healing phase.
    last_outage: u64,
    addresses: Vec<IpAddr>,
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
    simulation.run();
    simulation.finish()
}

impl Simulation {
    fn new(settings: Settings, scratch: &std::path::Path) -> Self {
        let hosts = settings.directors;
        let timing = Timing::profile(settings.profile);
        let stream = |purpose| Random::for_purpose(settings.seed, purpose);
        // Start the clocks far apart, so that no two hosts have similar readings.
        let clocks = (1..=hosts as u64).map(|host| Clock::new(host * 1_000 * SECOND)).collect();
        let world = Shared::new(clocks, settings.plant, Trace::new(scratch));
        world.lock().tests_placement = settings.tests_placement;
        let network = Network::new(stream(1), world.clone());
        let ledger = Arc::default();
        let Settings { plant, tests_members, .. } = settings;
        // Every third cluster begins on the previous version, and is upgraded as its daemons restart.
        let old_runs = match plant {
            Some(Plant::NoWaitAfterElection) => u64::MAX,
            Some(_) | None => u64::from(settings.seed.is_multiple_of(3) && !tests_members),
        };
        let site = Site { hosts, timing, old_runs, tests_members, plant, world, network, ledger };
        let pretends = (plant == Some(Plant::FsyncDropped)).then_some(UNSYNCED_BATCHES_MAX);
        let hosts: Vec<Host> = (0..hosts)
            .map(|index| {
                let disk = Disk::new(stream(100 + index as u64), pretends);
                let dir = scratch.join(format!("host-{index}"));
                Host::new(index, site.clone(), disk, dir)
            })
            .collect();
        let drift = i64::from(timing.max_clock_drift_ppm) * 1_000;
        let beyond = if plant == Some(Plant::ClockBeyondBound) { 12 } else { 1 };
        let ttl_ms = u64::try_from(timing.ttl.as_millis()).unwrap_or(u64::MAX);
        // The drift bound limits the difference between two clocks, so each clock gets just under
        // half.
        let bounds = Bounds { hosts: hosts.len(), ttl_ms, rate: drift * beyond * 49 / 100 };
        let addresses = [1, 2, 3, 4, 9].map(|last| IpAddr::from([192, 0, 2, last])).to_vec();
        Self {
            settings,
            bounds,
            site,
            hosts,
            random: stream(2),
            now: 0,
            phase: Phase::Forming,
            later: Vec::new(),
            handicap: None,
            members: MemberFaults::default(),
            last_outage: 0,
            addresses,
            faults: 0,
            longest_heal: 0,
            heals: 0,
        }
    }

    fn run(&mut self) {
        if self.settings.tests_members {
            self.start_empty_hosts();
        } else {
            self.site.ledger().nodes.insert(0, NodeId(1));
            self.hosts[0].start(NodeId(1));
        }
        loop {
            self.now += TICK;
            self.site.world.lock().now = self.now;
            self.deliver();
            self.due();
            let heals = self.heals;
            self.follow_phase();
            for host in &mut self.hosts {
                if !host.is_frozen(self.now) {
                    host.step();
                }
            }
            self.handle_exits();
            if self.settings.tests_members && self.now.is_multiple_of(50 * TICK) {
                self.follow_members();
            }
            if self.now.is_multiple_of(SECOND) {
                self.site.network.sweep();
            }
            let over = self.now >= self.settings.span
                && matches!(self.phase, Phase::Chaos { .. } | Phase::Placement(_))
                && (!self.settings.tests_members || self.heals > heals);
            if over || self.site.world.lock().violation.is_some() {
                return;
            }
        }
    }

    fn deliver(&mut self) {
        for packet in self.site.network.arrived(self.now) {
            match packet {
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
            let first = host.life().1 == 0 && !self.settings.tests_members;
            let starts = host.starts_at.is_some_and(|at| at <= self.now) || first;
            match host.node() {
                _ if host.runs() || !starts => {}
                Some(node) => host.start(node),
                None => {
                    if self.settings.tests_members {
                        host.start_empty();
                    }
                }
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
        for to in (0..self.hosts.len()).filter(|to| *to != host) {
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

    fn follow_phase(&mut self) {
        match self.phase {
            Phase::Forming => {
                let formed = self.site.ledger.lock().is_ok_and(|ledger| ledger.formed);
                if formed && self.settings.tests_placement {
                    self.phase = Phase::Placement(Trial::settling(self.now));
                } else if formed {
                    self.phase = Phase::Healing { since: self.now, asked: 0 };
                } else if self.now > FORMS_WITHIN {
                    self.site.world.lock().report_violation("the cluster did not form".to_owned());
                }
            }
            Phase::Chaos { until, next } => {
                if self.now >= until {
                    self.heal();
                    self.draw_handicap();
                    self.phase = Phase::Healing { since: self.now, asked: 0 };
                } else if self.now >= next {
                    if self.settings.tests_members {
                        self.inject_among_members();
                    } else {
                        let fault = self.bounds.draw(&mut self.random);
                        self.inject(fault);
                    }
                    let pause = self.random.in_range(20, 1_500) * TICK;
                    self.phase = Phase::Chaos { until, next: self.now + pause };
                }
            }
            Phase::Healing { since, asked } => self.follow_healing(since, asked),
            Phase::Placement(trial) => self.follow_trial(trial),
        }
    }

    fn inject(&mut self, fault: Fault) {
        self.faults += 1;
        self.site.world.lock().note(0, "fault", &json!(format!("{fault:?}")));
        let hosts = self.hosts.len();
        match fault {
            Fault::KillDaemon { host, down } => self.kill(host, down, true),
            Fault::KillAll { host, down } => self.kill(host, down, false),
            Fault::CutPower { host, down } => self.cut_power(host, down),
            Fault::Stop { host, span, guard_too } => self.stop(host, span, guard_too),
            Fault::Cut { from, to, both } => {
                self.site.network.change(from, to, |link| link.cut = true);
                if both {
                    self.site.network.change(to, from, |link| link.cut = true);
                }
            }
            Fault::Isolate { host, inward, outward } => {
                for other in (0..hosts).filter(|other| *other != host) {
                    self.site.network.change(other, host, |link| link.cut |= inward);
                    self.site.network.change(host, other, |link| link.cut |= outward);
                }
            }
            Fault::Halves { size } => {
                for (from, to) in (0..hosts).flat_map(|from| (0..hosts).map(move |to| (from, to))) {
                    let apart = (from < size) != (to < size);
                    self.site.network.change(from, to, |link| link.cut |= apart);
                }
            }
            Fault::Degrade { from, to, lost, doubled, late } => {
                let delay = (Link::default().delay.0, late);
                self.site.network.change(from, to, |link| {
                    *link = Link { lost, doubled, delay, ..*link };
                });
            }
            Fault::Late { host, late } => {
                for from in (0..self.hosts.len()).filter(|from| *from != host) {
                    let delay = (late / 4 * 3, late);
                    self.site.network.change(from, host, |link| link.delay = delay);
                }
            }
            Fault::HealNetwork => self.site.network.heal(),
            Fault::Rate { host, faster } => {
                let mut world = self.site.world.lock();
                let now = world.now;
                world.kernels[host].clock.set_rate(now, faster);
            }
            Fault::SlowDisk { host, takes } => self.hosts[host].disk.slow((takes / 2, takes)),
            Fault::SlowKernel { host, takes } => {
                self.site.world.lock().kernels[host].binds_in = Duration::from_millis(takes);
            }
            Fault::FailDisk { host } => self.hosts[host].disk.fail(),
            Fault::HealDisk { host } => self.hosts[host].disk.heal(),
            Fault::Transfer => self.ask_leader(OperatorRequest::Transfer),
            Fault::Retime { host, profile } => {
                self.hosts[host].submit(OperatorRequest::Retime(Some(profile)))
            }
            Fault::Configure { host } => self.hosts[host].submit(OperatorRequest::Configure),
            Fault::Drain { host, drained } => {
                self.hosts[(host + 1) % hosts].submit(OperatorRequest::Drain(host, drained));
            }
            Fault::Revoke { group, host } => self.ask_leader(OperatorRequest::Revoke(group, host)),
            Fault::Vote { host, votes } => self.ask_leader(OperatorRequest::Vote(host, votes)),
            Fault::Pin { group, host } => {
                self.hosts[(host + 1) % hosts].submit(OperatorRequest::Pin(group, host));
            }
        }
    }

    fn ask_leader(&self, request: OperatorRequest) {
        self.hosts.iter().filter(|host| host.is_leader()).for_each(|host| host.submit(request));
    }

    fn cut_power(&mut self, host: usize, down: u64) {
        self.kill(host, down, false);
        self.hosts[host].powered_off = true;
        self.hosts[host].starts_at = Some(self.now + down * TICK);
        self.hosts[host].disk.cut_power();
        self.later
            .retain(|(_, what)| !matches!(what, Later::Guard { host: of, .. } if *of == host));
        self.site.world.lock().power_off(host);
    }

    fn stop(&mut self, host: usize, span: u64, guard_too: bool) {
        if !self.hosts[host].runs() || self.hosts[host].is_frozen(self.now) {
            return;
        }
        self.hosts[host].frozen_until = Some(self.now + span * TICK);
        if !guard_too {
            let planted = self.settings.plant == Some(Plant::GuardKillsNobody);
            let ttl = self.bounds.ttl_ms;
            let after = if planted { ttl / 4 } else { ttl };
            let life = self.hosts[host].life().1;
            self.later.push((self.now + after * TICK, Later::Hung { host, life }));
        }
    }

    fn finish(self) -> Outcome {
        let acknowledged = self.site.ledger.lock().map_or(0, |ledger| ledger.acknowledged.len());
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
            acknowledged: acknowledged as u64,
            world: self.site.world.clone(),
        }
    }
}
