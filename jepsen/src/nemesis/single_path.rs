//! Blocks some of the paths that carry a member's renewals. At least one path stays open.

use leasehold_lab::{Host, LabError, Lan, Traffic};
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, Target, World};
use crate::history::Outcome;

/// The frames that carry renewals on the VIPs' links.
pub const LINK_FRAMES: Traffic = Traffic::EtherType(0x88b5);
const UDP: Traffic = Traffic::Udp(7400);
const TCP: Traffic = Traffic::Tcp(7400);

const CHOICES: [(&str, &[Traffic]); 4] = [
    ("UDP", &[UDP]),
    ("UDP and TCP", &[UDP, TCP]),
    ("UDP and link frames", &[UDP, LINK_FRAMES]),
    ("TCP and link frames", &[TCP, LINK_FRAMES]),
];

pub(super) fn blocked(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let (name, traffic) = CHOICES[random.below(CHOICES.len())];
    Box::new(SinglePath { target: Target::draw(random, site), name, traffic, member: None })
}

#[derive(Debug)]
struct SinglePath {
    target: Target,
    name: &'static str,
    traffic: &'static [Traffic],
    member: Option<usize>,
}

/// [`Lan::cut`] or [`Lan::uncut`].
type Change = fn(&Lan, &[&Host], &[&Host], Traffic) -> Result<(), LabError>;

impl SinglePath {
    fn apply(&self, world: &World, member: usize, change: Change) -> Result<(), LabError> {
        let peers: Vec<&Host> =
            world.others(member).into_iter().map(|peer| world.host(peer)).collect();
        let (own, lan) = ([world.host(member)], &world.cluster.lan);
        self.traffic.iter().try_for_each(|traffic| {
            change(lan, &own, &peers, *traffic)?;
            change(lan, &peers, &own, *traffic)
        })
    }
}

impl Injector for SinglePath {
    fn legend(&self) -> String {
        format!("{} blocked at {}", self.name, format!("{:?}", self.target).to_lowercase())
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let member = world.resolve(self.target)?;
        self.member = Some(member);
        Ok(InjectionResult::by(self.apply(world, member, Lan::cut), vec![world.name(member)]))
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let Some(member) = self.member.take() else { return Ok(Outcome::Installed) };
        self.apply(world, member, Lan::uncut).map(|()| Outcome::Installed)
    }
}
