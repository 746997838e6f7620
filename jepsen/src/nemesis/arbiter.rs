//! The faults of a pair's arbiter. None of them makes it name a second winner.

use std::time::Duration;

use leasehold_lab::relay::Relay;
use leasehold_lab::{Host, LabError, Lan, Signal, Traffic};
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Kind, Skipped, Target, World, network, pair};
use crate::history::{Outcome, WayOut};

type Done = Result<(), LabError>;

#[derive(Clone, Copy, Debug)]
pub(super) enum Trouble {
    Slow(Duration),
    /// Its processes are stopped. Calls wait in its kernel, and take effect at the heal.
    Late,
    Killed,
    /// These directors get no frame from it. What they send on open connections still arrives.
    Unheard(&'static [usize]),
    CutOff(&'static [usize]),
    Wiped,
}

pub(super) fn fault(trouble: Trouble) -> Box<dyn Injector> {
    Box::new(ArbiterFault { trouble, relay: None })
}

pub(super) fn slow(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    fault(Trouble::Slow(random.between(site.ttl / 10, site.ttl * 3)))
}

pub(super) fn away(random: &mut Random) -> Box<dyn Injector> {
    let choices: [&'static [usize]; 3] = [&[0], &[1], &[0, 1]];
    let directors = random.pick(&choices);
    fault(random.pick(&[Trouble::Killed, Trouble::Unheard(directors), Trouble::CutOff(directors)]))
}

pub(super) fn any(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    random.pick(&Kind::OF_AN_ARBITER).draw(random, site)
}

/// Cuts an armed pair apart while nobody reaches the arbiter. The heal brings the arbiter back first.
pub(super) fn all_apart() -> Box<dyn Injector> {
    Box::new(AllApart { partition: network::isolate(Target::Member(0)) })
}

/// Changes both directions between the arbiter, if there is any, and `directors`.
pub(super) fn change_cuts(
    directors: &[usize],
    change: impl Fn(&Lan, &[&Host], &[&Host], Traffic) -> Done,
    world: &World,
) -> Done {
    let Ok(arbiter) = world.cluster.arbiter() else { return Ok(()) };
    let hosts = hosts(directors, world);
    change(&world.cluster.lan, &hosts, &[&arbiter.host], Traffic::All)?;
    change(&world.cluster.lan, &[&arbiter.host], &hosts, Traffic::All)
}

fn hosts<'a>(directors: &[usize], world: &'a World) -> Vec<&'a Host> {
    directors.iter().map(|director| world.host(*director)).collect()
}

#[derive(Debug)]
struct ArbiterFault {
    trouble: Trouble,
    relay: Option<Relay>,
}

impl Injector for ArbiterFault {
    fn legend(&self) -> String {
        format!("{:.1?}", self.trouble).to_lowercase()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let arbiter = world.cluster.arbiter().map_err(|error| error.to_string())?;
        if std::mem::replace(&mut world.is_arbiter_faulty, true) {
            return Err(Skipped::because("the arbiter has another fault"));
        }
        let done = match self.trouble {
            Trouble::Slow(delay) => {
                world.cluster.slow_arbiter(delay).map(|relay| self.relay = Some(relay))
            }
            Trouble::Late if arbiter.signal(Signal::SIGSTOP) > 0 => Ok(()),
            Trouble::Late => Err(LabError::Argument("the arbiter does not run".to_owned())),
            Trouble::Killed => arbiter.stop(),
            Trouble::Unheard(directors) => {
                world.cluster.lan.cut(&[&arbiter.host], &hosts(directors, world), Traffic::All)
            }
            Trouble::CutOff(directors) => change_cuts(directors, Lan::cut, world),
            Trouble::Wiped => arbiter.wipe(),
        };
        Ok(InjectionResult::by(done, Vec::new()))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        (world.is_arbiter_faulty, world.arbiter_healed) = (false, Some(std::time::Instant::now()));
        if let Some(relay) = self.relay.take() {
            world.cluster.lan.bypass(relay)?;
        }
        match self.trouble {
            Trouble::Late => {
                world.cluster.arbiter()?.signal(Signal::SIGCONT);
            }
            Trouble::Killed => world.cluster.arbiter()?.start_again()?,
            Trouble::Unheard(directors) | Trouble::CutOff(directors) => {
                change_cuts(directors, Lan::uncut, world)?;
            }
            Trouble::Slow(_) | Trouble::Wiped => {}
        }
        Ok(Outcome::Installed)
    }
}

#[derive(Debug)]
struct AllApart {
    partition: Box<dyn Injector>,
}

impl Injector for AllApart {
    fn legend(&self) -> String {
        "the arbiter returns first".to_owned()
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        pair::wait_until_armed_at_rest(world)?;
        if let Err(error) = change_cuts(&[0, 1], Lan::cut, world) {
            return Ok(InjectionResult::in_doubt(Vec::new(), &error));
        }
        // Going back to one vote takes seconds from here.
        let is_armed = world.cluster.is_armed();
        let mut injected = self.partition.inject(world)?;
        injected.effect.spare_out_of_reach = is_armed;
        Ok(injected)
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let reconnected = change_cuts(&[0, 1], Lan::uncut, world);
        world.wait_for_way_out(WayOut::after("the arbiter's return to a pair that is apart"), &[]);
        reconnected.and(self.partition.heal(world))
    }
}
