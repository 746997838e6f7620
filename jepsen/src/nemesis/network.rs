//! Network faults: partitions, loss, delay, duplication and link flaps.

use std::time::Duration;

use leasehold_lab::relay::{Impairments, Relay};
use leasehold_lab::{End, Host, LabError};
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, Target, World};
use crate::history::{Direction, Effect, Outcome};

pub(super) fn link_flap(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let end = if random.chance(50) { End::Bridge } else { End::Host };
    let target = Target::director(random, site);
    let every = random.between(site.ttl / 10, site.ttl);
    Box::new(LinkFlap { target, end, every, member: None, is_down: false })
}

pub(super) fn loss(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let percent = u8::try_from(5 + random.below(60)).unwrap_or(30);
    Box::new(Loss { target: Target::draw(random, site), percent, member: None })
}

/// A rate-limited link, which drops the frames that overflow its queue.
pub(super) fn narrow(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    // Heartbeats alone saturate the slowest link. Only a large configuration saturates the fastest.
    let bytes_per_s = 4_000 << random.below(8);
    relayed(Impairments { bytes_per_s, ..Impairments::default() }, random, site)
}

/// Bursts of frame loss between long lossless periods.
pub(super) fn bursts(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let burst_permille = u16::try_from(1 + random.below(60)).unwrap_or(30);
    let burst_frames = u16::try_from(2 + random.below(100)).unwrap_or(30);
    relayed(Impairments { burst_permille, burst_frames, ..Impairments::default() }, random, site)
}

fn relayed(manners: Impairments, random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let target = Target::draw(random, site);
    Box::new(Slow { target, manners, seed: random.word(), relays: Vec::new() })
}

/// Delays and reorders frames, and duplicates `repeated_percent` of them.
pub(super) fn slow(
    repeated_percent: u8,
    random: &mut Random,
    site: &ClusterShape,
) -> Box<dyn Injector> {
    let manners = Impairments {
        delay: random.between(Duration::ZERO, site.ttl / 8),
        jitter: random.between(Duration::from_millis(1), site.ttl / 4),
        repeated_percent,
        ..Impairments::default()
    };
    relayed(manners, random, site)
}

pub(super) fn halves(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    partition(Shape::Halves(order(random, site)), None)
}

pub(super) fn bridge(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    partition(Shape::Bridge(order(random, site)), None)
}

pub(super) fn one_way_out(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    partition(Shape::Out(Target::draw(random, site)), None)
}

pub(super) fn one_way_in(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    partition(Shape::In(Target::draw(random, site)), None)
}

pub(super) fn isolate(target: Target) -> Box<dyn Injector> {
    partition(Shape::Alone(target), None)
}

pub(super) fn flapping(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let every = random.between(site.ttl / 10, site.ttl);
    partition(Shape::Alone(Target::draw(random, site)), Some(every))
}

fn partition(shape: Shape, flaps: Option<Duration>) -> Box<dyn Injector> {
    Box::new(Partition { shape, flaps, paths: Vec::new(), is_cut: false })
}

/// All directed paths between the target and its peers.
pub(super) fn paths_of(target: Target, world: &World) -> Result<Vec<(usize, usize)>, String> {
    Shape::Alone(target).paths(world)
}

fn order(random: &mut Random, site: &ClusterShape) -> Vec<usize> {
    let mut order: Vec<usize> = (0..site.members).collect();
    random.shuffle(&mut order);
    order
}

/// The shape of a partition between members. Clients still reach every member.
#[derive(Clone, Debug)]
enum Shape {
    /// Separates the first half of these members from the rest.
    Halves(Vec<usize>),
    /// The target's packets to its peers are dropped.
    Out(Target),
    /// The peers' packets to the target are dropped.
    In(Target),
    /// The first member reaches every member. The rest form two sides that can't reach each other.
    Bridge(Vec<usize>),
    Alone(Target),
}

impl Shape {
    fn paths(&self, world: &World) -> Result<Vec<(usize, usize)>, String> {
        let both = |left: &[usize], right: &[usize]| {
            let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (*a, *b)));
            pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect::<Vec<_>>()
        };
        match self {
            Shape::Halves(order) => {
                let (left, right) = order.split_at(order.len() / 2);
                Ok(both(left, right))
            }
            Shape::Bridge(order) => {
                let sides = &order[1..];
                let (left, right) = sides.split_at(sides.len() / 2);
                Ok(both(left, right))
            }
            Shape::Alone(target) => {
                let member = world.resolve(*target)?;
                Ok(both(&[member], &world.others(member)))
            }
            Shape::Out(target) => {
                let member = world.resolve(*target)?;
                Ok(world.others(member).into_iter().map(|other| (member, other)).collect())
            }
            Shape::In(target) => {
                let member = world.resolve(*target)?;
                Ok(world.others(member).into_iter().map(|other| (other, member)).collect())
            }
        }
    }
}

#[derive(Debug)]
struct Partition {
    shape: Shape,
    /// The interval at which the partition toggles.
    flaps: Option<Duration>,
    paths: Vec<(usize, usize)>,
    is_cut: bool,
}

impl Injector for Partition {
    fn legend(&self) -> String {
        match self.flaps {
            None => format!("{:?}", self.shape).to_lowercase(),
            Some(every) => format!("{:?}, on and off every {} ms", self.shape, every.as_millis())
                .to_lowercase(),
        }
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        self.paths = self.shape.paths(world)?;
        let mut members: Vec<usize> = self.paths.iter().map(|(from, _)| *from).collect();
        members.sort_unstable();
        members.dedup();
        let names = world.names(&members);
        self.is_cut = true;
        if let Err(error) = world.cut(&self.paths) {
            return Ok(InjectionResult::in_doubt(names, &error));
        }
        let effect = match self.flaps {
            Some(_) => Effect::default(),
            None => cut(world, &self.paths),
        };
        Ok(InjectionResult::installed(names, effect))
    }

    fn every(&self) -> Option<Duration> {
        self.flaps
    }

    fn tick(&mut self, world: &mut World) {
        // Errors are ignored here. If an error persists, the heal reports it.
        if self.is_cut {
            let _ = world.restore_paths(&self.paths);
        } else {
            let _ = world.cut(&self.paths);
        }
        self.is_cut = !self.is_cut;
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        if std::mem::take(&mut self.is_cut) {
            world.restore_paths(&self.paths)?;
        }
        Ok(Outcome::Installed)
    }
}

fn cut(world: &World, paths: &[(usize, usize)]) -> Effect {
    let direction =
        |(from, to): &(usize, usize)| Direction::new(&world.name(*from), &world.name(*to));
    Effect { cut: paths.iter().map(direction).collect(), ..Effect::default() }
}

/// Drops frames between a member and its peers at random.
#[derive(Debug)]
struct Loss {
    target: Target,
    percent: u8,
    member: Option<usize>,
}

impl Loss {
    fn set(&self, world: &World, member: usize, percent: u8) -> Result<(), LabError> {
        let others = world.others(member);
        let others: Vec<&Host> = others.iter().map(|other| world.host(*other)).collect();
        let host = world.host(member);
        world.cluster.lan.lose(&[host], &others, percent)?;
        world.cluster.lan.lose(&others, &[host], percent)
    }
}

impl Injector for Loss {
    fn legend(&self) -> String {
        format!("{} % of what {:?} sends and gets", self.percent, self.target)
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let member = world.resolve(self.target)?;
        self.member = Some(member);
        Ok(InjectionResult::by(self.set(world, member, self.percent), vec![world.name(member)]))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        if let Some(member) = self.member.take() {
            self.set(world, member, 0)?;
        }
        Ok(Outcome::Installed)
    }
}

/// Delays, reorders, duplicates or drops frames between a member and its peers.
#[derive(Debug)]
struct Slow {
    target: Target,
    manners: Impairments,
    seed: u64,
    relays: Vec<Relay>,
}

impl Injector for Slow {
    fn legend(&self) -> String {
        format!("{}, {:?}", self.manners, self.target)
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let member = world.resolve(self.target)?;
        let others = world.others(member);
        let lan = &world.cluster.lan;
        let peers: Vec<&Host> = others.iter().map(|other| world.host(*other)).collect();
        let host = world.host(member);
        let names = vec![world.name(member)];
        let paths = std::iter::once((host, peers.clone()));
        let paths = paths.chain(peers.iter().map(|peer| (*peer, vec![host])));
        for (nth, (from, to)) in (0_u64..).zip(paths) {
            match lan.relay(from, &to, self.manners, self.seed.wrapping_add(nth)) {
                Ok(relay) => self.relays.push(relay),
                Err(error) => return Ok(InjectionResult::in_doubt(names, &error)),
            }
        }
        // Only traffic between members is affected, not that of clients.
        Ok(InjectionResult::installed(names, Effect::default()))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let passed: u64 = self.relays.iter().map(Relay::passed).sum();
        for relay in self.relays.drain(..) {
            world.cluster.lan.bypass(relay)?;
        }
        Ok(if passed == 0 {
            Outcome::Indeterminate { reason: "no frame passed during the fault".to_owned() }
        } else {
            Outcome::Installed
        })
    }
}

/// Toggles a link, as if its cable were pulled or its interface were set down and up.
#[derive(Debug)]
struct LinkFlap {
    target: Target,
    end: End,
    every: Duration,
    member: Option<usize>,
    is_down: bool,
}

impl LinkFlap {
    fn set(&mut self, world: &World, down: bool) -> Result<(), LabError> {
        let Some(member) = self.member else { return Ok(()) };
        let host = world.host(member);
        self.is_down = down;
        if down {
            world.cluster.lan.link_down(host, self.end)
        } else {
            world.cluster.lan.link_up(host, self.end)
        }
    }
}

impl Injector for LinkFlap {
    fn legend(&self) -> String {
        format!("{:?}'s end, {:?}, every {} ms", self.end, self.target, self.every.as_millis())
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let member = world.resolve(self.target)?;
        self.member = Some(member);
        Ok(InjectionResult::by(self.set(world, true), vec![world.name(member)]))
    }

    fn every(&self) -> Option<Duration> {
        Some(self.every)
    }

    fn tick(&mut self, world: &mut World) {
        // Errors are ignored here. If an error persists, the heal reports it.
        let _ = self.set(world, !self.is_down);
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        if self.is_down {
            self.set(world, false)?;
        }
        Ok(Outcome::Installed)
    }
}
