//! Moves an address to another group while the holder of the old group is cut off.
//!
//! The old holder does not learn of the move, and answers for the address until the lease expires.
//! The new holder must wait for that expiry. Without the partition, a missing wait would be visible
//! only briefly, while the two holders apply one entry.

use std::time::{Duration, Instant};

use leasehold_lab::LabError;
use leasehold_random::Random;

use super::{ClusterShape, InjectionResult, Injector, Skipped, Target, World, network};
use crate::history::{Effect, Outcome};
use crate::workload::document::{Change, QueuedChange};

/// How often to poll whether the address has reached the source instance.
const POLL_EVERY: Duration = Duration::from_millis(20);

pub(super) fn address(random: &mut Random, site: &ClusterShape) -> Box<dyn Injector> {
    let from = random.below(site.instances);
    let to = (from + 1) % site.instances.max(1);
    Box::new(Moved { from, to, serve_for: site.ttl, phase: Phase::Begun })
}

/// Puts the wandering VIP in instance `from`, cuts off that instance's holder, then moves the VIP
/// to instance `to`.
#[derive(Debug)]
struct Moved {
    from: usize,
    to: usize,
    /// How long the first holder serves the address before the partition.
    serve_for: Duration,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Begun,
    Ordered(QueuedChange),
    Served(Instant),
    /// The holder was cut off from its peers; `order` is the queued move, or an error.
    CutOff {
        paths: Vec<(usize, usize)>,
        order: Result<QueuedChange, String>,
    },
    /// Why the fault could not be injected.
    Failed(String),
}

impl Moved {
    fn cut_off(&self, world: &mut World) -> Phase {
        let paths = match network::paths_of(Target::Holder(self.from), world) {
            Ok(paths) => paths,
            Err(why) => return Phase::Failed(why),
        };
        let order = world.cut(&paths).map_err(|error| error.to_string()).and_then(|()| {
            let orders = world.orders();
            let order = orders.and_then(|all| all.push(Change::Wander { to: Some(self.to) }));
            order.ok_or_else(|| "the queue of configuration changes is full".to_owned())
        });
        Phase::CutOff { paths, order }
    }
}

impl Injector for Moved {
    fn legend(&self) -> String {
        let (from, to) = (self.from + 1, self.to + 1);
        format!("holder of instance {from} cut off, then its address to instance {to}")
    }

    fn inject(&mut self, world: &mut World) -> Result<InjectionResult, Skipped> {
        let Some(orders) = world.orders() else {
            return Err(Skipped::because("this run does not change the configuration"));
        };
        match orders.push(Change::Wander { to: Some(self.from) }) {
            Some(order) => self.phase = Phase::Ordered(order),
            None => return Err(Skipped::because("the queue of configuration changes is full")),
        }
        Ok(InjectionResult::installed(Vec::new(), Effect::default()))
    }

    fn every(&self) -> Option<Duration> {
        Some(POLL_EVERY)
    }

    fn tick(&mut self, world: &mut World) {
        match &self.phase {
            Phase::Ordered(order) if order.is_done() => {
                self.phase = Phase::Served(Instant::now());
            }
            Phase::Served(since) if since.elapsed() >= self.serve_for => {
                self.phase = self.cut_off(world);
            }
            Phase::Begun
            | Phase::Ordered(_)
            | Phase::Served(_)
            | Phase::CutOff { .. }
            | Phase::Failed(_) => {}
        }
    }

    fn heal(&mut self, world: &mut World) -> Result<Outcome, LabError> {
        let reason = match std::mem::replace(&mut self.phase, Phase::Begun) {
            Phase::CutOff { paths, order } => {
                world.restore_paths(&paths)?;
                match order {
                    Ok(order) if order.is_done() => return Ok(Outcome::Installed),
                    Ok(_) => "the address did not move during the fault".to_owned(),
                    Err(why) => why,
                }
            }
            Phase::Failed(why) => why,
            Phase::Begun | Phase::Ordered(_) | Phase::Served(_) => {
                "the address was not served in time".to_owned()
            }
        };
        Ok(Outcome::Indeterminate { reason })
    }
}
