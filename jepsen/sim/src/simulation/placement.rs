//! Tests placement. Each trial gives one or all machines a fault, watches the VIPs, and then ends
//! the fault and watches again.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_model::Epoch;
use serde_json::json;

use super::{Checked, SECOND, Simulation, TICK};
use crate::daemon::OperatorRequest;
use crate::plant::Plant;
use crate::world::{MachineFault, MachineState};

/// How long each half of a trial lasts. Nothing may move in its last third.
const WATCHED_FOR: u64 = 18 * SECOND;

/// How long a fault follows the VIPs. That is time for three rounds of the client check.
const FOLLOWS_FOR: u64 = 60 * SECOND;

/// After a failed client check: when the operator moves the instances back, and when the failure
/// is certainly forgotten.
const MOVED_BACK_AFTER: u64 = 2 * SECOND;
const FORGOTTEN_AFTER: u64 = 66 * SECOND;

/// The longest outage after one fault, in ttls.
const OUTAGE_MAX: u64 = 3;

/// What each turn of a slow director adds to an outage.
const SLOW_TURN: u64 = 3 * SECOND;

/// The longest time that a director needs to check a new configuration, in milliseconds.
const CHECKS_TAKE_MAX_MS: u64 = 2_000;

/// The instances VI_1 and VI_2. The index of each is that of its preferred host.
const INSTANCES: usize = 2;

#[derive(Clone, Copy, Debug)]
enum Scenario {
    /// The cluster has just formed.
    Start,
    /// One machine gets a fault.
    One(usize, MachineFault),
    /// A daemon is killed, and its machine can't bind when the daemon starts again.
    Restart(usize),
    /// A configuration change gives all machines the same fault.
    All(MachineFault),
    /// One host is drained for a moment, and then lacks the services of the instances that return.
    Return(usize, MachineFault),
    /// All machines become slow, and one host is drained for a moment.
    AllSlow(usize),
    /// All kernels refuse the services of a new lease, and one host is drained for a moment.
    AllRefuse(usize),
    /// All machines drop their clients, so the fault follows each VIP.
    AllDropClients,
}

#[derive(Clone, Copy, Debug)]
struct Trial {
    scenario: Scenario,
    /// The fault has ended.
    is_healed: bool,
    since: u64,
    seen: [Seen; INSTANCES],
}

/// What happened to one instance in this half of the trial.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    epoch: Option<Epoch>,
    moves: usize,
    last_move: u64,
    last_served: u64,
    longest_outage: u64,
    /// A host has answered for the VIP without its services.
    was_refused: bool,
}

impl Trial {
    fn settling(since: u64) -> Self {
        Self { scenario: Scenario::Start, is_healed: true, since, seen: Default::default() }
    }

    fn drops_clients(&self) -> bool {
        matches!(
            self.scenario,
            Scenario::One(_, MachineFault::DropsClients) | Scenario::AllDropClients
        )
    }

    /// The host that is drained in the first second of the trial.
    fn drained_host(&self) -> Option<usize> {
        match self.scenario {
            _ if self.is_healed => None,
            Scenario::Return(host, _) | Scenario::AllSlow(host) | Scenario::AllRefuse(host) => {
                Some(host)
            }
            Scenario::Start
            | Scenario::One(..)
            | Scenario::Restart(_)
            | Scenario::All(_)
            | Scenario::AllDropClients => None,
        }
    }

    /// How many slow directors an instance may meet in a row.
    fn slow_turns(&self, hosts: usize) -> u64 {
        if matches!(self.scenario, Scenario::AllSlow(_)) {
            return hosts as u64 + 1;
        }
        u64::from(matches!(self.scenario, Scenario::Return(_, MachineFault::ServicesSlow)))
    }

    fn has_rounds(&self) -> bool {
        matches!(self.scenario, Scenario::AllDropClients) && !self.is_healed
    }

    fn length(&self) -> u64 {
        match self.is_healed && self.drops_clients() {
            true => FORGOTTEN_AFTER,
            false if self.has_rounds() => FOLLOWS_FOR,
            false if self.drained_host().is_some() => 2 * WATCHED_FOR,
            false => WATCHED_FOR,
        }
    }

    /// The most moves that one instance may make in this half.
    fn moves_max(&self, hosts: usize) -> usize {
        match self.scenario {
            Scenario::Start => usize::MAX,
            Scenario::One(..) | Scenario::Restart(_) => 1,
            // A turn may be ending when the fault does.
            Scenario::AllDropClients if self.is_healed => 2,
            Scenario::AllDropClients => 3 * hosts,
            Scenario::All(_) => 0,
            // Each director may turn out to be slow once, and then gets the instance back.
            Scenario::AllSlow(_) | Scenario::AllRefuse(_) => 2 * hosts + 2,
            // Away, back, away for the fault, and back once a slow director has finished.
            Scenario::Return(..) => 4,
        }
    }

    /// The host that must not hold the instance at the end of this half.
    fn unfit_host(&self, instance: usize) -> Option<usize> {
        match self.scenario {
            _ if self.is_healed => None,
            Scenario::One(host, MachineFault::ScriptFails(script)) => {
                (script == ["vital", "bonus"][instance]).then_some(host)
            }
            Scenario::One(host, _) | Scenario::Restart(host) => Some(host),
            Scenario::Return(host, MachineFault::ServicesRefused) => {
                (host == instance).then_some(host)
            }
            Scenario::Start
            | Scenario::All(_)
            | Scenario::Return(..)
            | Scenario::AllSlow(_)
            | Scenario::AllRefuse(_)
            | Scenario::AllDropClients => None,
        }
    }
}

fn address(instance: usize) -> IpAddr {
    IpAddr::from([192, 0, 2, [1, 2][instance]])
}

impl Simulation {
    pub(super) fn test_placement(&mut self) -> Checked {
        self.ask_leader(OperatorRequest::Configure);
        let mut trial = Trial::settling(self.now);
        while self.now < self.settings.span {
            self.tick()?;
            trial = self.follow_trial(trial);
        }
        Ok(())
    }

    fn follow_trial(&mut self, mut trial: Trial) -> Trial {
        let world = self.site.world.lock();
        for (instance, seen) in trial.seen.iter_mut().enumerate() {
            let group = world.kernels.iter().find_map(|kernel| kernel.vips.get(&address(instance)));
            let epoch = group.and_then(|group| world.opened.get(group)).map(|(epoch, _)| *epoch);
            if std::mem::replace(&mut seen.epoch, epoch).is_some_and(|old| Some(old) != epoch) {
                (seen.moves, seen.last_move) = (seen.moves + 1, self.now);
            }
            for host in world.answerers(address(instance)) {
                seen.last_served = self.now;
                seen.was_refused |=
                    group.is_some_and(|it| world.kernels[host].lacks_services.contains(it));
            }
            let outage = self.now - seen.last_served.max(trial.since);
            seen.longest_outage = seen.longest_outage.max(outage);
        }
        drop(world);
        if let Some(host) = trial.drained_host()
            && self.now == trial.since + SECOND
        {
            self.hosts[host].submit(OperatorRequest::Drain(host, false));
        }
        if trial.is_healed && trial.drops_clients() && self.now == trial.since + MOVED_BACK_AFTER {
            (0..INSTANCES).for_each(|host| self.hosts[host].submit(OperatorRequest::MoveBack));
        }
        if self.now >= trial.since + trial.length() {
            if let Some(why) = (0..INSTANCES).find_map(|instance| self.judge(&trial, instance)) {
                let half = if trial.is_healed { "after" } else { "during" };
                let why = format!("{why} {half} {:?}", trial.scenario);
                self.site.world.lock().report_violation(why);
            }
            trial = self.next_half(&trial);
        }
        trial
    }

    fn judge(&self, trial: &Trial, instance: usize) -> Option<String> {
        let Seen { moves, last_move, longest_outage, was_refused, .. } = trial.seen[instance];
        let holders = self.site.world.lock().answerers(address(instance));
        let is_start = matches!(trial.scenario, Scenario::Start);
        let outage_max =
            OUTAGE_MAX * self.bounds.ttl_ms * TICK + trial.slow_turns(self.hosts.len()) * SLOW_TURN;
        let fault = if was_refused && matches!(trial.scenario, Scenario::Return(..)) {
            "was bound without its services".to_owned()
        } else if moves > trial.moves_max(self.hosts.len()) {
            format!("moved {moves} times")
        } else if trial.has_rounds() && moves < self.hosts.len() {
            "was not tried on every director".to_owned()
        } else if !trial.has_rounds() && last_move + trial.length() / 3 > self.now {
            "did not settle".to_owned()
        } else if !is_start && longest_outage > outage_max {
            format!("was down for {} ms", longest_outage / TICK)
        } else if trial.unfit_host(instance).is_some_and(|host| holders.contains(&host)) {
            "stayed on the faulty host".to_owned()
        } else if trial.is_healed && holders != [instance] {
            format!("is on hosts {holders:?}")
        } else {
            return None;
        };
        Some(format!("VI_{} {fault}", instance + 1))
    }

    fn next_half(&mut self, last: &Trial) -> Trial {
        let is_healed = !last.is_healed;
        let scenario = if is_healed { last.scenario } else { self.draw_scenario() };
        (self.faults, self.heals) =
            (self.faults + u64::from(!is_healed), self.heals + u64::from(is_healed));
        let what = json!(format!("{scenario:?}"));
        self.site.world.lock().note(0, if is_healed { "heal" } else { "fault" }, &what);
        let changes = self.site.ledger.lock().map_or(0, |ledger| ledger.acknowledged.len() as u64);
        for index in 0..self.hosts.len() {
            let (fault, from_change) = match scenario {
                Scenario::One(host, fault) | Scenario::Return(host, fault) => {
                    ((host == index).then_some(fault), 0)
                }
                Scenario::Restart(host) => ((host == index).then_some(MachineFault::BindFails), 0),
                Scenario::All(fault) => (Some(fault), changes + 1),
                Scenario::AllSlow(_) => (Some(MachineFault::ServicesSlow), 0),
                Scenario::AllRefuse(_) => (Some(MachineFault::ServicesRefused), 0),
                Scenario::AllDropClients => (Some(MachineFault::DropsClients), 0),
                Scenario::Start => (None, 0),
            };
            let checks_take = Duration::from_millis(self.random.in_range(0, CHECKS_TAKE_MAX_MS));
            let machine = &mut self.site.world.lock().kernels[index].machine;
            let fault = if is_healed { None } else { fault };
            let before = machine.fault;
            *machine = MachineState { fault, from_change, before, checks_take };
        }
        match scenario {
            Scenario::All(_) => self.ask_leader(OperatorRequest::Configure),
            _ if is_healed => {}
            Scenario::Restart(host) => self.kill(host, 1_000, true),
            Scenario::Return(host, _) | Scenario::AllSlow(host) | Scenario::AllRefuse(host) => {
                self.hosts[host].submit(OperatorRequest::Drain(host, true))
            }
            Scenario::One(..) | Scenario::Start | Scenario::AllDropClients => {}
        }
        let seen = last.seen.map(|seen| Seen { epoch: seen.epoch, ..Seen::default() });
        Trial { scenario, is_healed, since: self.now, seen }
    }

    fn draw_scenario(&mut self) -> Scenario {
        // The first three leave every director able to hold, so all directors may have them.
        let faults = [
            MachineFault::ServicesFail,
            MachineFault::ScriptCannotStart,
            MachineFault::ScriptFails("bonus"),
            MachineFault::ScriptFails("vital"),
            MachineFault::LinkDown,
            MachineFault::BindFails,
        ];
        let mut below =
            |count: usize| usize::try_from(self.random.in_range(0, count as u64)).unwrap_or(0);
        let host = below(self.hosts.len());
        // A planted bug gets its own scenario at once, which saves minutes.
        let kind = match self.settings.plant {
            Some(Plant::BindNotTested) => 0,
            Some(Plant::LateServicesAlwaysReported) => 1,
            Some(Plant::ChecksClaimedEarly) => 2,
            Some(Plant::EveryMoveHelps) => 5,
            Some(Plant::BoundWithoutServices) => 6,
            Some(_) | None => below(13),
        };
        match kind {
            0 => Scenario::Restart(host),
            1 => Scenario::AllSlow(host),
            2 | 3 => Scenario::All(faults[below(3)]),
            4 => Scenario::One(host, MachineFault::DropsClients),
            5 => Scenario::AllDropClients,
            6 => Scenario::Return(host % INSTANCES, MachineFault::ServicesRefused),
            7 => Scenario::Return(host % INSTANCES, MachineFault::ServicesSlow),
            8 => Scenario::AllRefuse(host),
            _ => Scenario::One(host, faults[below(faults.len())]),
        }
    }
}
