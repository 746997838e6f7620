//! Takes `status` at its word: if it promises a margin, a member loses its power, and the clients of the
//! [checked service](super::checked_service) must be served. Without a fault, it must make that promise.

use std::time::{Duration, Instant};

use leasehold_lab::{LabError, now_ns, until};
use leasehold_random::Random;

use super::checked_service::{CheckedService, Done, Scenario, injector};
use super::world::ARMED_WITHIN;
use super::{ClusterShape, Injector, Skipped, World, disk};
use crate::history::{Outcome, WayOut};
use crate::workload::document::CHECKED;

/// A view counts as settled once it has made its promise for this long.
const SETTLED_AFTER: Duration = Duration::from_secs(1);

/// The tracked endpoint has failed by then.
const DEATH_NOTICED_WITHIN: Duration = Duration::from_secs(8);

/// It outlasts the minute after which a failed client check stops degrading the cluster.
const CLOSED_PORT_WATCHED_FOR: Duration = Duration::from_secs(70);

#[derive(Clone, Copy, Debug)]
pub(super) enum FirstFault {
    /// The tracked web server dies on the chosen director.
    DeadService,
    /// The holder's firewall refuses the port, and the client check moves the VIP.
    ClosedPort,
    /// The chosen director loses its power and returns. It is also the next to fail.
    PowerLoss,
}

pub(super) fn after(
    fault: FirstFault,
    random: &mut Random,
    site: &ClusterShape,
) -> Box<dyn Injector> {
    let (rank, member) = (random.below(site.directors), random.below(site.members));
    injector(Margin { fault, rank, member }, random, site)
}

#[derive(Debug)]
struct Margin {
    fault: FirstFault,
    /// The chosen director's place by priority.
    rank: usize,
    /// It fails once the first fault is repaired.
    member: usize,
}

impl Scenario for Margin {
    fn check(&self, service: &CheckedService, world: &World) -> Result<(), Skipped> {
        disk::disk(world, self.member, true)?;
        match service.editor.read(0, None) {
            Some((_, document)) if !document.has_ballast() => Ok(()),
            Some(_) => Err(Skipped::because("the ballast's instance is never served")),
            None => Err(Skipped::because("the configuration can't be read")),
        }
    }

    fn play(&mut self, service: &mut CheckedService, world: &mut World) -> Done {
        // No view settles while the configuration keeps changing.
        let clients = service.editor.clients.clone();
        let _paused = clients.pause();
        if !require_promise("no fault", world) {
            return Ok(());
        }
        let director = service.order[self.rank];
        let victim = match self.fault {
            FirstFault::DeadService => {
                service.stop_server(director);
                std::thread::sleep(DEATH_NOTICED_WITHIN);
                fail_holder_if_promised("a dead service", SETTLED_AFTER * 3, service, world)?;
                service.start_server(director, world)?;
                self.member
            }
            FirstFault::ClosedPort => {
                let holder = service.order[0];
                service.close(holder, world)?;
                service.wait_for_move(world)?;
                fail_holder_if_promised("a closed port", CLOSED_PORT_WATCHED_FOR, service, world)?;
                service.open(holder, world)?;
                try_again(holder, service, world)?;
                self.member
            }
            FirstFault::PowerLoss => {
                require_service_without(director, "no fault", service, world)?;
                director
            }
        };
        let after = format!("the repair of {:?}", self.fault);
        if require_promise(&after, world) {
            require_service_without(victim, &after, service, world)?;
        }
        Ok(())
    }
}

/// Runs the commands with which an operator tries an unproven director.
fn try_again(director: usize, service: &CheckedService, world: &World) -> Done {
    let name = world.name(director);
    let run = |words: &[&str]| {
        service.editor.on_any("the director to be tried", |at| world.cluster.cli(at, words).ok())
    };
    run(&["move", CHECKED, "--to", &name])?;
    run(&["unpin", CHECKED]).map(drop)
}

fn fail_holder_if_promised(
    after: &str,
    watched_for: Duration,
    service: &CheckedService,
    world: &mut World,
) -> Done {
    if wait_for_promise(watched_for, world).is_err() {
        return Ok(());
    }
    let holder = world.cluster.wait_for_holder(CHECKED)?;
    require_service_without(holder, after, service, world)
}

fn require_promise(after: &str, world: &mut World) -> bool {
    let from_ns = now_ns();
    let Err(headline) = wait_for_promise(ARMED_WITHIN, world) else { return true };
    world.ways_out.push(WayOut { from_ns, denied_margin: Some(headline), ..WayOut::after(after) });
    false
}

/// The error is the last headline.
fn wait_for_promise(limit: Duration, world: &World) -> Result<(), String> {
    let (mut denied_at, mut headline) = (Instant::now(), String::new());
    let settled = until("a promised margin", limit, || {
        let health = world.status().unwrap_or_default()["health"].take();
        if health["survives"].as_u64() < Some(1) {
            (denied_at, headline) = (Instant::now(), health["headline"].to_string());
        }
        (denied_at.elapsed() >= SETTLED_AFTER).then_some(())
    });
    settled.map_err(|_| headline)
}

/// Keeps `victim` off until the clients are served, or their time is over.
fn require_service_without(
    victim: usize,
    after: &str,
    service: &CheckedService,
    world: &mut World,
) -> Done {
    let mut power_loss = disk::power_loss(victim);
    let outcome = power_loss.inject(world).unwrap_or_else(Into::into).outcome;
    if outcome != Outcome::Installed {
        power_loss.heal(world)?;
        return Err(LabError::Argument(format!("the power was not cut: {outcome:?}")));
    }
    let name = world.name(victim);
    let way_out = WayOut::after(format!("{after}, a promised margin, and the loss of {name}"));
    world.wait_for_way_out(way_out, &[service.vip]);
    power_loss.heal(world)?;
    world.cluster.wait_for_voters()
}
